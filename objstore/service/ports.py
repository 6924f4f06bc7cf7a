"""Interfaces that the services depend on: request bodies, authorization and ID generation.

They are defined here, with their consumer. `objstore.api` and `permits` implement them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, Protocol, TypeAlias

import msgspec

from objstore.model.changes import Actor, Cause
from objstore.model.charges import SourceAddress
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock, Instant
from objstore.model.names import (
    BucketId,
    DataId,
    ObjectKey,
    OpId,
    UploadId,
    VersionId,
    make_stamped_id,
)
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import BucketRecord, Identity, ObjectVersion, Tags
from objstore.policy.author import Author
from objstore.policy.source_ip import VIA
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.configurations import LOGGED
from objstore.s3.configurations.kind import Configuration
from objstore.s3.request import S3Request

__all__ = [
    "BodyDigests",
    "BodySource",
    "Buffer",
    "Call",
    "Handler",
    "Ids",
    "ImpliedRequest",
    "Permission",
    "SetConfiguration",
]

Buffer = bytes | bytearray | memoryview

_POOL_BYTES: Final = 4096
_CAUSES: Final = {"CopyObject": Cause.COPY, "PostObject": Cause.POST}
_NO_FLOOR: Final = Instant(0)


class BodyDigests(msgspec.Struct, frozen=True, gc=False):
    """The size in bytes and the raw digests of a complete body."""

    size: int
    md5: bytes
    values: Mapping[ChecksumAlgorithm, bytes]

    def full_object(self, algorithm: ChecksumAlgorithm) -> Checksum:
        return Checksum(algorithm, ChecksumType.FULL_OBJECT, self.values[algorithm])


class BodySource(Protocol):
    """A request body that is read once, sequentially."""

    @property
    def size(self) -> int | None:
        """Number of payload bytes if it was announced."""
        ...

    @property
    def claimed(self) -> ChecksumAlgorithm | None:
        """Algorithm of the checksum that the client sends or will send in a trailer."""
        ...

    def require(self, algorithm: ChecksumAlgorithm) -> None:
        """Also compute this checksum. Call before the first read."""
        ...

    async def read(self, size: int) -> Buffer:
        """Return exactly `size` bytes, fewer at the end of the body, none after it.

        Raises `IncompleteBody`, `SignatureDoesNotMatch`, `EntityTooLarge` and the like. The buffer belongs to the caller.
        """
        ...

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return the number of bytes read, which is smaller than the buffer only at the end of the body.

        Raises the same errors as `read`. The buffer must not change until `finish` or `release_buffers` returns, because it
        may still be being hashed.
        """
        ...

    async def release_buffers(self) -> None:
        """Wait until all bytes that have been read are hashed."""
        ...

    async def finish(self) -> BodyDigests:
        """Check that the body has ended, verify the client's digests and signatures, and return the digests.

        Raises `BadDigest`, `PayloadHashMismatch`, `IncompleteBody` or `MalformedTrailer`.
        """
        ...


class Ids:
    """Generates random IDs. `entropy(n)` returns n random bytes.

    Random bytes are fetched in bulk, because each system call releases the GIL. No byte is used twice. An instance is not
    thread-safe, and after a fork only one of the two processes may use it.

    Timestamps in data IDs never decrease and are never below `floor`, because data IDs older than the sweep's fence are
    rejected.
    """

    __slots__ = ("_entropy", "_newest", "_pool", "_position")

    def __init__(self, entropy: Callable[[int], bytes], *, floor: Instant = _NO_FLOOR) -> None:
        self._entropy = entropy
        self._newest = floor
        self._pool = b""
        self._position = 0

    def _take(self, size: int) -> bytes:
        end = self._position + size
        if end > len(self._pool):
            self._pool = self._entropy(_POOL_BYTES)
            end = size
        self._position = end
        return self._pool[end - size : end]

    def op(self) -> OpId:
        return OpId(self._take(16))

    def bucket(self) -> BucketId:
        """A bucket that is recreated under the same name gets a new ID."""
        return BucketId(self._take(16))

    def version(self) -> VersionId:
        """Return a version id: 32 URL-safe characters, as S3's are."""
        return VersionId(self._take(16).hex())

    def data(self, now: Instant) -> DataId:
        """Return a timestamped ID for the data of one write."""
        self._newest = max(self._newest, now)
        return DataId(make_stamped_id(self._newest, self._take(10)))

    def upload(self, now: Instant) -> UploadId:
        """Return an unguessable upload id that sorts by initiation."""
        return UploadId(self.data(now).hex())


class ImpliedRequest(msgspec.Struct, frozen=True):
    """An ordinary request that would have one of the effects of a merge, on the same key."""

    operation: str
    """Empty for the merge's own request, as if it had asked for `lock`."""
    version_id: VersionId | None = None
    needs: str = ""
    """A lower-case action that must be allowed. Otherwise it is enough that no Deny applies."""
    tags: Tags = ()
    lock: ObjectLock | None = None


class Permission(Protocol):
    """Authorization checks beyond the request's target, which is authorized before the service is called.

    A failed check raises `AccessDenied`.
    """

    @property
    def context(self) -> AuthorizationContext:
        """The caller and the condition keys of the request."""
        ...

    async def renew(self, request: S3Request | None = None) -> None:
        """Authorize the request again with the current keys and policies: after a long wait, or in another reading."""
        ...

    async def to_touch(
        self, key: ObjectKey, version_id: str | None, etag: str | None
    ) -> Permission:
        """Authorize the operation on one of the keys that a document names (s3 rule 7.4.7), and return that key's checks."""
        ...

    def to_commit(self, actions: tuple[str, ...], bucket_id: BucketId, key: ObjectKey) -> None:
        """Raise `InvariantError` unless the request was authorized for this key, as an operation with one of the actions."""
        ...

    async def to_imply(self, request: ImpliedRequest) -> None:
        """Authorize an effect of a merge."""
        ...

    async def may_imply(self, request: ImpliedRequest) -> bool:
        """Return whether `to_imply` would pass, without recording a denial."""
        ...

    async def to_run(
        self, operation: str, key: ObjectKey, version_id: str | None, headers: Mapping[str, str]
    ) -> Permission:
        """Authorize an entry of a batch like the single request with these headers, and return that request's checks."""
        ...

    async def to_copy(
        self, bucket: BucketRecord, key: ObjectKey, version_id: VersionId | None
    ) -> None:
        """Authorize reading the source of a copy."""
        ...

    def to_use(self, version: ObjectVersion | None) -> None:
        """Authorize the version that was just looked up. An overwrite since authorization may have other tags or another ACL."""
        ...

    def may_read_tags(self, version: ObjectVersion) -> bool:
        """Return whether the caller may see the tags of the object that it reads or copies."""
        ...

    async def for_listed(self, key: ObjectKey) -> Permission:
        """Return the permission on which to call `may_on_listed` for one key of a listing."""
        ...

    def may_on_listed(self, action: str, version: ObjectVersion, *, is_named: bool) -> bool:
        """Return whether a lower-case action is allowed on a listed object. `is_named` is set for a version listing."""
        ...

    async def to_copy_tags(self, source: ObjectVersion) -> None:
        """Authorize reading the tags of a copy's source and writing them to its target."""
        ...

    async def to_write_like(self, source: ObjectVersion, reading: Permission) -> None:
        """Authorize a PutObject to the request's target with the attributes of `source`, whose read `reading` has authorized."""
        ...

    async def as_writer(self, bucket: BucketRecord, key: bytes) -> Author | None:
        """Return the caller if it may put this object, which can be in another bucket than the request's."""
        ...

    def to_change_policy(self, bucket: BucketRecord) -> None:
        """Authorize a policy change under the proposed `bucket` record, which detects a lockout."""
        ...


class Call(msgspec.Struct, frozen=True):
    """The context of one request: caller, time, bucket and body."""

    identity: Identity
    now: Instant
    request_id: str = ""
    bucket: BucketRecord = None  # type: ignore[assignment]  # set for all but service-level operations
    body: BodySource = None  # type: ignore[assignment]  # set where the operation takes a stream
    permission: Permission = None  # type: ignore[assignment]  # set for every request
    bucket_url: str = ""
    """Address of the bucket as the client reaches it, for `Location`."""
    has_content_md5: bool = False
    is_from_console: bool = False
    operation: str = ""
    source_ip: str = ""
    clock: Clock | None = None
    is_from_server: bool = False
    """Whether the server writes on its own authority. Such a call has no `permission`."""
    holds_quota: bool = False
    """Whether the write is already counted against the account's quota."""
    may_write_reserved: bool = False
    """Whether the call may change the catalog object of an Iceberg warehouse."""
    restores: SourceAddress | None = None
    """The version of the same key whose bytes the call writes again. Quotas count the two together."""
    report_entry: Callable[[ObjstoreError], None] | None = None
    """Logs the error of one entry of a batch, whose request succeeds. None unless the call comes from an S3 request."""

    def actor(self, *, is_logged: bool = False) -> Actor | None:
        """Return the author of a command that is about to be submitted, or None if the bucket does not record it."""
        for name, _ in self.bucket.configurations:
            is_logged = is_logged or name in LOGGED
        if not is_logged:
            return None
        at = self.now if self.clock is None else self.clock.now()
        cause = _CAUSES.get(self.operation)
        return Actor(
            self.identity.access_key, self.source_ip.removeprefix(VIA), self.request_id, at, cause
        )


Handler: TypeAlias = Callable[[Call, Any], Awaitable[Any]]
"""The handler of an S3 operation."""
SetConfiguration: TypeAlias = Callable[[Call, Configuration], Awaitable[Any]]
"""The generic Put and Delete of bucket configurations."""
