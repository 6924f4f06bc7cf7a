"""Interfaces that the services depend on: request bodies, the data store, authorization and ID generation.

They are defined here, with their consumer. `objstore.api`, `objstore.replication` and `permits` implement them.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from typing import Final, Protocol

import msgspec

from objstore.model.changes import Actor, Cause
from objstore.model.checksum import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.instant import Clock, Instant
from objstore.model.names import (
    BucketId,
    DataId,
    DriveId,
    ObjectKey,
    OpId,
    UploadId,
    VersionId,
    make_stamped_id,
)
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import BucketRecord, Extent, Identity, ObjectVersion, Tags
from objstore.policy.author import Author
from objstore.s3.configurations import LOGGED

__all__ = [
    "BodyDigests",
    "BodySource",
    "Buffer",
    "Call",
    "DataSource",
    "DataStore",
    "Ids",
    "ImpliedRequest",
    "Permission",
]

Buffer = bytes | bytearray | memoryview

_POOL_BYTES: Final = 4096
_CAUSES: Final = {"CopyObject": Cause.COPY, "PostObject": Cause.POST}
_NO_FLOOR: Final = Instant(0)


class BodyDigests(msgspec.Struct, frozen=True, gc=False):
    """What is known of a body after its last byte: size in bytes and raw digests."""

    size: int
    md5: bytes
    values: Mapping[ChecksumAlgorithm, bytes]

    def full_object(self, algorithm: ChecksumAlgorithm) -> Checksum:
        """Return a digest of the whole body as a checksum record."""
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
        """Ask for one more digest; only before the first read."""
        ...

    async def read(self, size: int) -> Buffer:
        """Return exactly `size` bytes, fewer at the end of the body, none after it.

        Raises `IncompleteBody`, `SignatureDoesNotMatch`, `EntityTooLarge` and the like. The buffer belongs to the caller.
        """
        ...

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return how many bytes came, fewer than fit only at the end of the body.

        Errors as `read`. What was filled is still read by digests, and must not change, until `finish` returns.
        """
        ...

    async def finish(self) -> BodyDigests:
        """Read what is left (nothing may be), compare every digest and signature the client sent, return the digests.

        Raises `BadDigest`, `PayloadHashMismatch`, `IncompleteBody`, `MalformedTrailer`.
        """
        ...


class DataSource(Protocol):
    """The bytes of a body without its digests, as the data store reads them."""

    @property
    def size(self) -> int | None:
        """Number of payload bytes if it is known."""
        ...

    async def read_into(self, buffer: memoryview) -> int:
        """See `BodySource.read_into`."""
        ...


class DataStore(Protocol):
    """Storage of object data on the drives, implemented by `objstore.replication`."""

    async def write(
        self, data_id: DataId, part: int, source: DataSource, *, is_reduced: bool = False
    ) -> Extent:
        """Store what is left of the source durably; nothing stays behind when it raises.

        What is reduced takes fewer bytes and survives one loss only. The extent may have another name.
        """
        ...

    def read(self, extent: Extent, start: int, length: int) -> AsyncGenerator[Buffer, None]:
        """Yield verified bytes; raises `UnreadableData` before the first byte, or in the middle."""
        ...

    async def read_at_once(self, extent: Extent, start: int, length: int) -> Buffer | None:
        """Return a short range, verified, or None where it takes several pieces; errors as `read`."""
        ...

    def lives(self) -> Mapping[DriveId, DriveId]:
        """Return which drive is in each place now, as far as it can be reached."""
        ...

    def report_replaced(self, extent: Extent, before: Mapping[DriveId, DriveId]) -> None:
        """Have an extent repaired that the catalogue has now, where drives with parts of it were replaced since `before`."""
        ...

    async def discard(self, extent: Extent) -> None:
        """Give the shards up: they were never referenced."""
        ...

    async def remove(self, extent: Extent) -> Sequence[object]:
        """Move the shards to the trash, where running downloads still find them; return the drives not reached."""
        ...


class Ids:
    """Source of fresh ids; `entropy(n)` returns n random bytes.

    Randomness is fetched for many ids at once, because each call of the system gives the interpreter lock away; no byte of
    it is used twice. Used from one thread; a process that forks must not go on with it in both.

    The times in names of data never go back, not below `floor` either: what a sweep fenced is refused (see its module).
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
        """Return an id for a mutation."""
        return OpId(self._take(16))

    def bucket(self) -> BucketId:
        """Return an id for a bucket; a name that is used again gets another one."""
        return BucketId(self._take(16))

    def version(self) -> VersionId:
        """Return a version id: 32 URL-safe characters, as S3's are."""
        return VersionId(self._take(16).hex())

    def data(self, now: Instant) -> DataId:
        """Return a name for the bytes of one write."""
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
        """Judge reading the source of a copy."""
        ...

    def to_use(self, version: ObjectVersion | None) -> None:
        """Authorize the version that was just looked up. An overwrite since authorization may have other tags or another ACL."""
        ...

    def may_read_tags(self, version: ObjectVersion) -> bool:
        """Tell whether the caller may see the tags of the object that it reads or copies."""
        ...

    def may_on_listed(self, action: str, version: ObjectVersion, *, is_named: bool) -> bool:
        """Tell whether a lower-case action is allowed on an object in a listing; `is_named` in a listing of versions."""
        ...

    async def to_copy_tags(self, source: ObjectVersion) -> None:
        """Authorize reading the tags of a copy's source and writing them to its target."""
        ...

    async def as_writer(self, bucket: BucketRecord, key: bytes) -> Author | None:
        """Return the caller if it may put this object, which can be in another bucket than the request's."""
        ...

    def to_change_policy(self, bucket: BucketRecord) -> None:
        """Judge changing the policy of the bucket, were it this one."""
        ...


class Call(msgspec.Struct, frozen=True):
    """The circumstances of one request: who, when, on which bucket, with which body."""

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

    def actor(self) -> Actor | None:
        """Return the author of a command that is about to be submitted, or None if the bucket does not record it."""
        for name, _ in self.bucket.configurations:
            if name in LOGGED:
                at = self.now if self.clock is None else self.clock.now()
                cause = _CAUSES.get(self.operation)
                return Actor(self.identity.access_key, self.source_ip, self.request_id, at, cause)
        return None
