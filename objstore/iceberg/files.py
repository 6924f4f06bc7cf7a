"""The catalog's access to a bucket. It calls the handlers of S3 operations, so every rule of the bucket applies.

Table files are read and written with the caller's permissions. The catalog object is shared by all tables, so the server accesses
it on its own authority, after the caller has been authorized for the table or namespace.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from concurrent.futures import Executor
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.iceberg.errors import BadRequest, Forbidden
from objstore.iceberg.names import uri_of
from objstore.model.buckets.warehouse import BASE, ICEBERG_CATALOG_KEY, base_of
from objstore.model.errors import AccessDenied, NoSuchKey
from objstore.model.instant import Clock
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, Conditions, Identity, ObjectVersion, SystemMetadata
from objstore.observability import audit
from objstore.policy.caller import Caller, account_caller
from objstore.policy.source_ip import peer_of
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway, resource_of
from objstore.s3.authorization.rules import judge
from objstore.s3.inputs import (
    DeleteObjectInput,
    GetObjectInput,
    ListObjectsInput,
    ListQuery,
    NewObject,
    PutObjectInput,
    ReadConditions,
)
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.access.permits import FindEncryption, FindVersion, Permits
from objstore.service.object_data.reading import one_piece
from objstore.service.objects.copying import StoredSource
from objstore.service.objects.operations import ObjectStream
from objstore.service.ports import Call

__all__ = ["BucketFiles", "ObjectServices"]

_CONDITION_HEADERS: Final = frozenset({b"referer", b"user-agent", b"x-amz-request-payer"})
"""The headers of a catalog request that authorization can depend on."""
_JSON: Final = NewObject(system=SystemMetadata("application/json"))


@dataclass(frozen=True, slots=True)
class ObjectServices:
    """The parts of the service layer that the catalog uses."""

    handlers: Mapping[str, Callable[[Call, Any], Awaitable[Any]]]
    find_version: FindVersion
    find_encryption: FindEncryption
    hash_pool: Executor
    clock: Clock
    features: FeatureGate


@dataclass(slots=True)
class BucketFiles:
    """One request's view of a warehouse. With pinned credentials, all reads see the snapshot."""

    services: ObjectServices
    bucket: BucketRecord
    caller: Caller
    scope: MutableMapping[str, Any]
    request_id: str = ""
    is_dropping: bool = False
    """Quotas do not apply to the catalog object then, so that a client can drop tables to free space."""
    catalog_base: str = ""
    """From the last read of the catalog object. Bucket replication needs it in the next version."""

    def __post_init__(self) -> None:
        pin = self.caller.pin
        if pin is not None and pin.bucket == self.bucket.name:
            self.bucket = replace(self.bucket, snapshot=pin.snapshot)

    async def require(self, operation: str, key: str) -> Permits:
        """Authorize an S3 operation on a key, or a listing of a prefix. Raises `Forbidden`."""
        context, services = self._context(operation, key), self.services
        permits = Permits(context, services.find_version, services.find_encryption)
        action, resource = context.operation.action, resource_of(context)
        try:
            await permits.granted_by(judge)
        except (AccessDenied, FactAway, NoSuchKey) as error:
            audit.note_access(action, resource, is_allowed=False)
            hint = error.message if isinstance(error, AccessDenied) else ""
            lack = f"cannot access {self.uri(key)}. {hint}"
            if not hint:
                lack = f"needs the permission {action} for {self.uri(key)}."
            raise Forbidden(f"{self.caller.arn} {lack}") from error
        audit.note_access(action, resource, is_allowed=True)
        return permits

    def may_list(self, prefix: str) -> bool:
        try:
            judge(self._context("ListObjectsV2", prefix))
        except (AccessDenied, FactAway):
            return False
        return True

    def uri(self, key: str) -> str:
        return uri_of(self.bucket.name, key)

    async def read(self, key: str, bytes_max: int, *, as_server: bool = False) -> bytes:
        """`as_server` is for a check whose result must not depend on the caller. The caller must not see the content."""
        call = self._own_call() if as_server else self._call(await self.require("GetObject", key))
        request = GetObjectInput(self.bucket.name, ObjectKey(key.encode()))
        return await self._content(
            await self.services.handlers["get_object"](call, request), bytes_max
        )

    async def write(self, key: str, data: bytes) -> None:
        """Create an object that does not exist yet."""
        call = self._call(await self.require("PutObject", key))
        await self._put(call, ObjectKey(key.encode()), data, Conditions(if_none_match=True))

    async def delete(self, key: str) -> None:
        call = self._call(await self.require("DeleteObject", key))
        request = DeleteObjectInput(self.bucket.name, ObjectKey(key.encode()))
        await self.services.handlers["delete_object"](call, request)

    async def keys(self, prefix: str, after: str) -> list[str]:
        """Return one page of the keys below a prefix."""
        call = self._call(await self.require("ListObjectsV2", prefix))
        query = ListQuery(prefix.encode())
        request = ListObjectsInput(self.bucket.name, query, is_v2=True, after=after.encode())
        page = await self.services.handlers["list_objects"](call, request)
        return [row[0].decode() for row in page.rows]

    async def read_catalog(
        self, known_etag: str | None, bytes_max: int
    ) -> tuple[ObjectVersion, bytes | None]:
        """Return the catalog object, without its content if it still has a known ETag. Raises `NoSuchKey`."""
        conditions = ReadConditions(if_none_match=None if known_etag is None else (known_etag,))
        request = GetObjectInput(self.bucket.name, ICEBERG_CATALOG_KEY, conditions=conditions)
        stream = await self.services.handlers["get_object"](self._own_call(), request)
        content = None if stream.head.is_not_modified else await self._content(stream, bytes_max)
        self.catalog_base = base_of(stream.head.version)
        return stream.head.version, content

    async def write_catalog(self, data: bytes, etag: str | None) -> str:
        """Replace the catalog object if it has this ETag, or create it. Return the new ETag."""
        conditions = Conditions(if_none_match=etag is None, if_match=etag)
        call = self._own_call()
        if self.is_dropping:
            call = replace(call, bucket=replace(self.bucket, quota=None), holds_quota=True)
        new = replace(_JSON, user=((BASE, self.catalog_base),)) if self.catalog_base else _JSON
        return await self._put(call, ICEBERG_CATALOG_KEY, data, conditions, new)

    async def _put(
        self,
        call: Call,
        key: ObjectKey,
        data: bytes,
        conditions: Conditions,
        new: NewObject = _JSON,
    ) -> str:
        body = StoredSource(one_piece(data), len(data), self.services.hash_pool)
        # Object lock asks clients for a checksum. These bytes never crossed a network.
        call = replace(call, body=body, has_content_md5=True)
        request = PutObjectInput(self.bucket.name, key, new, conditions)
        etag: str = (await self.services.handlers["put_object"](call, request)).etag
        return etag

    async def _content(self, stream: ObjectStream, bytes_max: int) -> bytes:
        if stream.head.length > bytes_max:
            if stream.chunks is not None:
                await stream.chunks.aclose()
            uri = self.uri(stream.head.version.key.decode())
            raise BadRequest(f"{uri} is larger than {bytes_max:,} bytes.")
        if stream.chunks is None:
            return bytes(stream.inline or b"")
        async with aclosing(stream.chunks) as chunks:
            return b"".join([bytes(chunk) async for chunk in chunks])

    def _call(self, permits: Permits) -> Call:
        return Call(
            self.caller.identity,
            self.services.clock.now(),
            self.request_id,
            self.bucket,
            permission=permits,
            source_ip=permits.context.peer,
            clock=self.services.clock,
        )

    def _own_call(self) -> Call:
        """The object belongs to the bucket's owner. Events name the caller's access key."""
        bucket, caller = self.bucket, self.caller.identity
        owner = Identity(caller.name, caller.access_key, bucket.owner, bucket.owner_account)
        context = replace(self._context("GetObject", ""), caller=account_caller(owner))
        call = self._call(Permits(context, self.services.find_version))
        return replace(call, identity=owner, is_from_server=True, may_write_reserved=True)

    def _context(self, operation: str, key: str) -> AuthorizationContext:
        scope, is_listing = self.scope, operation == "ListObjectsV2"
        headers = {
            name.decode(): value.decode("latin-1")
            for name, value in scope["headers"]
            if name in _CONDITION_HEADERS
        }
        if operation == "PutObject":
            headers["if-none-match"] = "*"
        row, name = OPERATIONS_BY_NAME[operation], None if is_listing else ObjectKey(key.encode())
        raw = RawRequest(row.method, b"/", b"", (), scope["scheme"], scope.get("tls_version", ""))
        return AuthorizationContext(
            self.caller,
            row,
            self.bucket,
            name,
            S3Request(raw, row.method, self.bucket.name, name, Query((), {}), headers),
            self.services.clock.now(),
            peer=peer_of(scope),
            request_tags=(),
            prefix=key if is_listing else None,
            encryption=None if operation == "PutObject" else {},
        )
