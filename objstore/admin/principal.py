"""The principal of an admin API or console request, authorized by the same rules and condition keys as an S3 request."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import urlencode

import msgspec
from starlette.requests import HTTPConnection
from starlette.types import Scope

from objstore.admin.connection import last_header
from objstore.admin.errors import ConsoleError
from objstore.iam.call import IamCall, Origin
from objstore.iam.parameters import Parameters
from objstore.model.errors import AccessDenied, NoSuchKey
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.s3.authorization.access import decision_on
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway
from objstore.s3.authorization.rules import judge
from objstore.s3.request import RawRequest
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.s3.routing.target import parse_target
from objstore.service.access.permits import FindEncryption, FindVersion, Permits
from objstore.service.registry import BucketRegistry

__all__ = ["AdminPrincipal", "client_headers", "denial", "find_bucket"]


@dataclass(frozen=True, slots=True)
class AdminPrincipal:
    """An authenticated caller, with the request that supplies the condition keys."""

    caller: Caller
    now: Instant
    scope: Scope
    region: str = ""
    """Of the server."""
    cookie_token: str = field(default="", repr=False)
    """The session token of a console session with temporary credentials."""

    @property
    def session_token(self) -> str:
        """The token of the caller's temporary credentials, from the console session or the signed request."""
        request = HTTPConnection(self.scope)
        return (
            self.cookie_token
            or last_header(request, "x-amz-security-token")
            or request.query_params.get("X-Amz-Security-Token", "")
        )

    def __post_init__(self) -> None:
        audit.note_caller(self.caller)
        if self.caller.pin is not None:
            message = "Credentials that are pinned to a snapshot cannot use the admin API."
            raise ConsoleError(403, "AccessDenied", message)

    def to_iam(self, document: Mapping[str, str] | None = None) -> IamCall:
        """Return the request as IAM sees it, with its parameters."""
        origin = Origin.of(self.scope, self.region)
        return IamCall(self.caller, Parameters(document or {}), self.now, origin)

    def may(self, action: str, bucket: BucketRecord | str) -> bool:
        """Tell whether an S3 action is allowed on a bucket, or on the name of a bucket that does not exist."""
        try:
            return decision_on(
                self.context(_operation_of(action), bucket), action.lower()
            ).is_allowed
        except FactAway:
            return False

    async def may_on_object(
        self,
        action: str,
        bucket: BucketRecord,
        key: bytes,
        find_version: FindVersion,
        version_id: str | None = None,
        find_encryption: FindEncryption | None = None,
    ) -> bool:
        """Tell whether an S3 action is allowed on an object. The facts that a policy depends on are looked up."""
        context = self.context(_operation_of(action, "GetObject"), bucket)
        context = msgspec.structs.replace(context, key=key, version_id=version_id, encryption=None)
        permits = Permits(context, find_version, find_encryption)
        try:
            await permits.to_perform(action.lower())
        except (AccessDenied, FactAway, NoSuchKey):
            return False
        return True

    def require(
        self, operation: str, bucket: BucketRecord, *, query: Mapping[str, str] | None = None
    ) -> None:
        """Raise `ConsoleError` unless an S3 operation on a bucket would be allowed."""
        audit.note_access(OPERATIONS_BY_NAME[operation].action, f"arn:aws:s3:::{bucket.name}")
        try:
            judge(self.context(operation, bucket, query))
        except (AccessDenied, FactAway) as error:
            if isinstance(error, AccessDenied) and bucket.snapshot and error.message:
                raise ConsoleError(403, "AccessDenied", error.message) from error
            raise denial(OPERATIONS_BY_NAME[operation].action) from error

    def context(
        self, operation: str, bucket: BucketRecord | str, query: Mapping[str, str] | None = None
    ) -> AuthorizationContext:
        raw = RawRequest(
            method="GET",
            raw_path=b"/",
            raw_query=urlencode(query or {}).encode(),
            headers=[(b"host", b"localhost"), *client_headers(self.scope)],
            scheme=self.scope["scheme"],
            tls_version=self.scope.get("tls_version", ""),
        )
        record, name = (None, bucket) if isinstance(bucket, str) else (bucket, bucket.name)
        return AuthorizationContext(
            self.caller,
            OPERATIONS_BY_NAME[operation],
            record,
            None,
            msgspec.structs.replace(parse_target(raw), bucket=name),
            self.now,
            peer=Origin.of(self.scope, self.region).peer,
            request_tags=(),
            location="",
            region=self.region,
        )

    async def bucket_for(
        self, registry: BucketRegistry, name: str, *operations: str
    ) -> BucketRecord:
        """Return a bucket on which the caller may perform these S3 operations. Raises `ConsoleError`."""
        bucket = await find_bucket(registry, name)
        for operation in operations:
            self.require(operation, bucket)
        return bucket


async def find_bucket(registry: BucketRegistry, name: str) -> BucketRecord:
    """Return the bucket on which a request is to be authorized. Raises `ConsoleError` if it does not exist."""
    bucket = await registry.find(name)
    if bucket is None:
        raise ConsoleError(404, "NoSuchBucket", "The bucket does not exist.")
    return bucket


def client_headers(scope: Scope) -> list[tuple[bytes, bytes]]:
    """Return the headers that policies can ask about in any request."""
    return [pair for pair in scope["headers"] if pair[0] in {b"referer", b"user-agent"}]


def denial(action: str) -> ConsoleError:
    """Return the response for a missing permission."""
    return ConsoleError(
        403, "AccessDenied", f"Access denied: you need the {action} permission.", action=action
    )


def _operation_of(action: str, default: str = "HeadBucket") -> str:
    """Return the S3 operation that an action is named after, such as PutObject for `s3:PutObject`."""
    name = "ListBuckets" if action == "s3:ListAllMyBuckets" else action.partition(":")[2]
    return name if name in OPERATIONS_BY_NAME else default
