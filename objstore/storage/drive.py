"""The drive interface: the operations of one local or remote drive.

A drive stores shards by ID and guarantees:
    * When `write` returns, all its shards survive a power failure. Before that none is visible.
    * `read` returns bytes that match their checksums, or raises.
    * It serves no request while its identity file is missing, has changed or belongs to another cluster.
    * A deleted shard stays readable until the trash is purged, so a download that began before the delete can finish.

A drive knows nothing of data blocks, erasure coding schemes or placement rings. The implementations are `PosixDrive` (a
directory), the in-memory drive of the tests, and remote drives behind the peer protocol. One conformance suite runs against all
of them.

Cancelling a call stops the wait but not the work: a cancelled write may or may not have happened.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NamedTuple, Protocol, TypeAlias

import msgspec

from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId

__all__ = [
    "Depth",
    "Drive",
    "DriveIdentity",
    "DriveUsage",
    "NamePage",
    "Reading",
    "ShardLink",
    "ShardRequest",
    "TrashReport",
    "is_slow",
]

_BLOCK_BYTES: Final = 4 * MIB

ShardLink: TypeAlias = tuple[ShardId, ShardId]
"""A hard link to create: (ID of an existing shard, ID of the new link).

Both IDs must have the same `origin`, which is the shard ID stored in the header of the file that they share.
"""


class DriveIdentity(msgspec.Struct, frozen=True):
    """The cluster ID and drive ID of a data directory, written when it is formatted."""

    cluster_id: str
    drive_id: DriveId
    created: Instant


class DriveUsage(msgspec.Struct, frozen=True):
    """A drive's space and inodes: total, free and reserved. The reserve is left free for deletes, the catalog and repairs."""

    total_bytes: int
    free_bytes: int
    reserve_bytes: int
    total_files: int
    """Total number of inodes in the drive's filesystem; 0 if it has no limit."""
    free_files: int
    reserve_files: int
    errors_count: int = 0
    """Number of failed system calls and corrupt shards since the drive was opened."""
    has_room_in_trash: bool = False
    """The drive is about to reach its reserve, but the next write can purge enough of the trash."""

    @property
    def needed_bytes(self) -> int:
        """With less space above its reserve, the drive is full: one data block (4 MiB), or the reserve if that is smaller."""
        return min(_BLOCK_BYTES, self.reserve_bytes)

    @property
    def shortage(self) -> str:
        """What the drive lacks for new shards: `space`, `inodes`, or "" if neither. Its reserve does not count as free."""
        if not self.takes_bytes(self.needed_bytes) and not self.has_room_in_trash:
            return "space"
        return "" if self.takes(0) else "inodes"

    def takes(self, size_bytes: int) -> bool:
        """Return whether new shards of this size fit without using the reserved space or inodes."""
        return self.takes_bytes(size_bytes) and (
            self.total_files == 0 or self.free_files > self.reserve_files
        )

    def takes_bytes(self, size_bytes: int) -> bool:
        """Return whether this many bytes fit on the drive without using its free-space reserve. Ignores inodes."""
        return self.free_bytes - size_bytes >= self.reserve_bytes


class TrashReport(msgspec.Struct, frozen=True):
    """The number of shards that a trash purge removed, and the space that this freed."""

    shards_count: int
    size_bytes: int


class NamePage(msgspec.Struct, frozen=True, array_like=True):
    """A part of the listing of a shard directory."""

    names: tuple[str, ...]
    cursor: bytes = b""
    """Continues the listing; empty on the last page."""


class Depth(IntEnum):
    """What a batch does with each shard that it reads."""

    NAME = 0
    """Verify the header, and make the name durable."""
    VERIFY = 1
    """Verify all checksums."""
    PAYLOAD = 2
    """Verify all checksums, and return the payload."""


class ShardRequest(NamedTuple):
    """A shard to read in a batch, with the size that its extent implies."""

    shard_id: ShardId
    payload_bytes: int


class Reading(NamedTuple):
    """What a batch has found for one shard. Without a header, the shard is missing or needs a call of its own."""

    header: ShardHeader | None = None
    payload: Buffer = b""
    is_missing: bool = False


def is_slow(drive: Drive | None) -> bool:
    """Return whether requests should do without a drive if they can. Only a drive that is judged has the attribute."""
    return getattr(drive, "is_slow", False)


class Drive(Protocol):
    """A local or remote drive that stores shards. Every method may raise `DriveUnavailable`."""

    @property
    def drive_id(self) -> DriveId: ...

    async def ping(self) -> None:
        """Check the drive's health. Raises `DriveUnavailable` if it has failed or has lost its identity file."""
        ...

    async def usage(self) -> DriveUsage: ...

    async def write(self, shards: Sequence[NewShard]) -> None:
        """Store shards durably and make them visible. Each directory is synced once per batch.

        A shard shares the file of another one with the same origin and content if the drive finds one. It then needs no space.
        Writing an identical shard again succeeds, and an existing corrupt shard with the same ID is quarantined and replaced.
        Raises `CorruptShard` if an intact but different shard has that ID. Raises `StorageFull`, before storing anything, if the
        batch does not fit. After an error, any shard of the batch may or may not exist.
        """
        ...

    async def write_batch(self, shards: Sequence[NewShard]) -> None:
        """Like `write`, but the shards share their syncs, and an error leaves the complete ones in place.

        Raises `Unsupported` if the drive has no quicker way than concurrent calls of `write`.
        """
        ...

    async def read_batch(self, requests: Sequence[ShardRequest], depth: Depth) -> Sequence[Reading]:
        """Read shards in the order of the disk, and return one result for each request. The trash is not searched.

        Damage is not reported here, but by the call for that shard alone.
        """
        ...

    async def link(self, links: Sequence[ShardLink]) -> None:
        """Durably hard-link existing shards under new IDs, without reading their data. Each directory is synced once per batch.

        Deleting or repairing a shard under one ID never affects its other IDs. The call is idempotent. After an error, any link
        may or may not exist. Raises `ShardMissing` if a source is missing, in the trash or at its limit of links,
        `StorageFull`, or `DriveUnavailable` after an I/O error.
        If the source is the origin itself and is missing, the drive may use a written shard of that origin instead.
        """
        ...

    async def read(self, shard_id: ShardId, *, start: int, length: int) -> Buffer:
        """Return `length` bytes of a shard's payload from offset `start`, verified against their checksums.

        Raises `ShardMissing` if the shard does not exist, `CorruptShard` if its checksums, IDs or length are wrong,
        `UnknownFormat` for a newer format, and `DriveUnavailable` if the drive has not responded after about 30 seconds.
        """
        ...

    def read_cached(self, shard_id: ShardId, *, start: int, length: int) -> Buffer | None:
        """Read a short range of a shard from the page cache, without blocking. Returns None on a miss or on any error.

        The read runs directly on the event loop, because it takes only about as long as passing it to a thread would.
        """
        ...

    async def stat(self, shard_id: ShardId) -> ShardHeader:
        """Return a shard's verified header. A shard in the trash counts as missing. Raises the same errors as `read`."""
        ...

    async def verify(self, shard_id: ShardId) -> ShardHeader:
        """Verify all checksums of a shard, with direct I/O if possible.

        A shard in the trash counts as missing. Raises the same errors as `read`.
        """
        ...

    async def delete(self, shard_ids: Sequence[ShardId], *, at_once: bool = False) -> int:
        """Move shards to the trash and return how many of them existed. Works on a full drive.

        With `at_once`, delete them permanently instead. Use that for shards that were never visible to readers.
        """
        ...

    async def purge_trash(self, deleted_before: Instant) -> TrashReport:
        """Permanently remove the shards that were moved to the trash before the given time.

        A drive may date its trash by the hour. The shards of the hour that contains this time are then left for a later call.
        """
        ...

    async def trash_bytes(self) -> int:
        """Return how many bytes emptying the trash would free. A drive purges its trash early when it runs out of space."""
        ...

    async def list_page(self, directory: int, cursor: bytes = b"") -> NamePage:
        """Return file names of the shard directory with index `directory` (0 to 255), in any order. They need not be shards.

        Pass the cursor of a page to get the next one. A listing has every file that exists from its first page to its last. A
        cursor is valid once and for a few minutes; otherwise the call raises `DriveUnavailable`.
        """
        ...
