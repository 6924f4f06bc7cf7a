"""Delivery of the objects that the server writes for a bucket: access logs and inventory reports.

Every delivery is authorized as the AWS service principal, against the present policy of the destination. An explicit Deny stops
it. Without an Allow, both buckets must have the same owner and the author of the configuration must still have permission to
write there. The object then takes the path of PutObject, with its encryption, lock, versioning and quota rules.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from objstore.iam.state.directory import Directory
from objstore.model.encryption import EncryptionRequest
from objstore.model.errors import AccessDenied, NoSuchBucket, ObjstoreError
from objstore.model.instant import Clock, Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Identity, SystemMetadata
from objstore.policy.author import Author, author_of
from objstore.policy.caller import Caller
from objstore.policy.statement import EVERYONE, Principal, Reach
from objstore.s3.authorization.access import about, decision_on, require
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway
from objstore.s3.errors import error_code
from objstore.s3.inputs import NewObject, PutObjectInput
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.reading import one_piece
from objstore.service.objects.copying import StoredSource
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry

__all__ = [
    "INVENTORY_SERVICE",
    "LOGGING_SERVICE",
    "Delivery",
    "DeliveryAuthorizer",
    "Route",
    "cause_of",
    "present_caller",
]

LOGGING_SERVICE: Final = "logging.s3.amazonaws.com"
INVENTORY_SERVICE: Final = "s3.amazonaws.com"


class Route(Struct, frozen=True):
    """The source and the destination of a delivery."""

    service: str
    source: BucketRecord
    destination: str
    author: Author | None
    account_id: str | None = None
    """The account that must own the destination."""
    sse: EncryptionRequest | None = None


class Delivery:
    """Writes objects through the handler of PutObject."""

    def __init__(
        self,
        registry: BucketRegistry,
        authorizer: DeliveryAuthorizer,
        put_object: Callable[[Call, PutObjectInput], Awaitable[Any]],
        clock: Clock,
        hash_pool: Executor,
    ) -> None:
        self._registry = registry
        self._authorizer = authorizer
        self._put_object = put_object
        self._clock = clock
        self._hash_pool = hash_pool

    async def destination(self, route: Route, key: str) -> BucketRecord:
        """Return the destination bucket if a key may be delivered to it."""
        bucket = await self._registry.find(route.destination)
        if bucket is None:
            raise NoSuchBucket(f"The destination bucket {route.destination} does not exist.")
        await self._authorizer.authorize(route, bucket, key, self._clock.now())
        return bucket

    async def deliver(self, route: Route, key: str, data: bytes, content_type: str) -> None:
        bucket = await self.destination(route, key)
        body = StoredSource(one_piece(data), len(data), self._hash_pool)
        identity = _identity(route.service, bucket)
        # Object lock asks clients for a checksum. These bytes never crossed a network.
        call = Call(
            identity,
            self._clock.now(),
            bucket=bucket,
            body=body,
            has_content_md5=True,
            is_from_server=True,
        )
        new = NewObject(system=SystemMetadata(content_type), sse=route.sse)
        await self._put_object(call, PutObjectInput(bucket.name, ObjectKey(key.encode()), new))


class DeliveryAuthorizer:
    """Checks a route against the present policies, when its configuration is saved and before each delivery."""

    def __init__(self, directory: Directory, keys: DataKeys) -> None:
        self._keys = keys
        self._directory = directory

    async def authorize(self, route: Route, bucket: BucketRecord, key: str, now: Instant) -> None:
        """Raise `AccessDenied`, with the next step, unless the route may write a key to its destination."""
        name, is_same_owner = bucket.name, bucket.owner == route.source.owner
        if route.service == LOGGING_SERVICE and not is_same_owner:
            raise AccessDenied(f"The bucket {name} belongs to another account than the source.")
        if route.account_id not in {None, bucket.owner_account}:
            raise AccessDenied(f"The bucket {name} does not belong to {route.account_id}.")
        encryption = await self._keys.condition_headers(bucket, route.sse)
        context = about(_context(route, bucket, key, now), bucket, None)
        context = replace(context, encryption=encryption)
        decision = decision_on(context, "s3:putobject")
        if decision.is_allowed:
            return
        if decision.statement is not None:
            raise AccessDenied(f"The policy of {name} denies s3:PutObject to {route.service}.")
        cause = ""
        if route.author is not None and is_same_owner:
            if (caller := present_caller(self._directory, route.author)) is not None:
                with suppress(AccessDenied, FactAway):
                    require(replace(context, caller=caller), "s3:putobject")
                    return
            cause = f": {route.author.name}, who saved the configuration, may not write there"
        raise AccessDenied(
            f"Delivery to {name} is not permitted{cause}. Allow s3:PutObject to the service {route.service} in its bucket "
            "policy. Within one account, you can instead save the configuration as a user who may write there."
        )


def present_caller(directory: Directory, author: Author) -> Caller | None:
    """Return an author with its present policies, or None if it has been deleted or disabled."""
    if author.service_account:
        caller = directory.caller_of(author.service_account)
        # A deleted service account's access key can be given to another owner.
        is_same = caller and replace(author_of(caller), name=author.name) == author
        return caller if is_same else None
    if not author.entity_id:
        return directory.fixed_account(author.name) or directory.account_caller(author.name)
    session = author.name.partition("/")[2]
    if (entity := directory.entity_with(author.entity_id)) is None:
        ldap_user = directory.ldap.caller(author.entity_id)
        return ldap_user or directory.oidc.caller(author.entity_id, session)
    if session:
        return directory.role_caller(author.account, entity.name, session)
    return directory.user_caller(author.account, entity.name) if entity.has_active_key else None


def cause_of(error: Exception) -> str:
    """Describe a failure for the owner of a bucket. As in S3 responses, internal details are left to the server's log."""
    if isinstance(error, TimeoutError):
        return "The destination did not respond in time."
    if not isinstance(error, ObjstoreError):
        return "InternalError: see the server's log."
    row = error_code(error)
    return f"{row.code}: {row.message if row.is_internal else error.message or row.message}"


def _identity(service: str, bucket: BucketRecord) -> Identity:
    """Return an identity whose objects belong to the owner of the bucket."""
    return Identity(service, service, bucket.owner, bucket.owner_account)


def _context(route: Route, bucket: BucketRecord, key: str, now: Instant) -> AuthorizationContext:
    """Describe a delivery with the condition keys that the bucket policies in AWS's documentation use."""
    facts = {
        "aws:sourcearn": (f"arn:aws:s3:::{route.source.name}",),
        "aws:sourceaccount": (route.source.owner_account,),
        "aws:principalisawsservice": ("true",),
    }
    principal = Principal("", {EVERYONE: Reach.EVERYONE, route.service: Reach.ITSELF})
    caller = Caller(identity=_identity(route.service, bucket), principal=principal, facts=facts)
    headers = {"x-amz-acl": "bucket-owner-full-control"}
    raw, name = RawRequest("PUT", b"/", b"", (), "https", "1.3"), ObjectKey(key.encode())
    request = S3Request(raw, "PUT", bucket.name, name, Query((), {}), headers)
    return AuthorizationContext(caller, OPERATIONS_BY_NAME["PutObject"], bucket, name, request, now)
