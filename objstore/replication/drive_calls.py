"""The RPC methods of a remote drive.

Each request names the drive incarnation, so that it never reaches a replacement drive. Shard data travels as the raw payload.
Fields are only ever appended, with a default.
"""

from __future__ import annotations

from typing import Final, TypeAlias

import msgspec

from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.rpc.method import BulkMethod
from objstore.storage import DriveUsage, ShardHeader, ShardId, TrashReport
from objstore.storage.drive import Depth, NamePage, ShardLink, ShardRequest

__all__ = [
    "DELETE",
    "LINK",
    "LIST_NAMES",
    "LIST_PAGE",
    "PING",
    "PURGE_TRASH",
    "READ",
    "READ_BATCH",
    "STAT",
    "TRASH_BYTES",
    "USAGE",
    "VERIFY",
    "WRITE",
    "WRITE_BATCH",
    "BatchResults",
    "Links",
    "OfBatch",
    "OfDirectory",
    "OfDrive",
    "OfPage",
    "OfRange",
    "OfShard",
    "OfTrash",
    "Removal",
    "Shards",
]


class OfDrive(msgspec.Struct, frozen=True, array_like=True):
    """A request for a whole drive, and the base class of the other requests."""

    drive: DriveId


class OfShard(OfDrive, frozen=True):
    """A request to stat or verify a shard."""

    shard_id: ShardId


class OfRange(OfDrive, frozen=True):
    """A request to read a range of a shard."""

    shard_id: ShardId
    start: int
    length: int


class OfBatch(OfDrive, frozen=True):
    """A request to read a batch of shards."""

    requests: tuple[ShardRequest, ...]
    depth: Depth


BatchResults: TypeAlias = list[tuple[ShardHeader | None, bool]]
"""For each shard, its header and whether it is missing. The payloads of those with a header follow, if they were requested."""


class Shards(OfDrive, frozen=True):
    """A request to write shards. Their payloads are concatenated in the order of the headers."""

    headers: tuple[ShardHeader, ...]
    are_fresh: bool = False
    """See `NewShard.is_fresh`. Release 0.4.0 ignores this field."""


class Links(OfDrive, frozen=True):
    """A request to link shards."""

    links: tuple[ShardLink, ...]


class Removal(OfDrive, frozen=True):
    """A request to delete shards."""

    shard_ids: tuple[ShardId, ...]
    at_once: bool


class OfTrash(OfDrive, frozen=True):
    """A request to purge the trash."""

    deleted_before: Instant


class OfDirectory(OfDrive, frozen=True):
    """A request to list the names in a directory."""

    directory: int


class OfPage(OfDirectory, frozen=True):
    """A request for a page of the names in a directory."""

    cursor: bytes


_TIMEOUT_S: Final = 30.0
"""Long enough to write a block. Reads turn to other drives sooner."""

PING: Final = BulkMethod[OfDrive, None]("drive.ping", _TIMEOUT_S)
USAGE: Final = BulkMethod[OfDrive, DriveUsage]("drive.usage", _TIMEOUT_S)
WRITE: Final = BulkMethod[Shards, None]("drive.write", _TIMEOUT_S)
LINK: Final = BulkMethod[Links, None]("drive.link", _TIMEOUT_S)
READ: Final = BulkMethod[OfRange, None]("drive.read", _TIMEOUT_S)
WRITE_BATCH: Final = BulkMethod[Shards, None]("drive.write-batch", _TIMEOUT_S)
READ_BATCH: Final = BulkMethod[OfBatch, BatchResults]("drive.read-batch", _TIMEOUT_S)
STAT: Final = BulkMethod[OfShard, ShardHeader]("drive.stat", _TIMEOUT_S)
VERIFY: Final = BulkMethod[OfShard, ShardHeader]("drive.verify", _TIMEOUT_S)
DELETE: Final = BulkMethod[Removal, int]("drive.delete", _TIMEOUT_S)
PURGE_TRASH: Final = BulkMethod[OfTrash, TrashReport]("drive.purge-trash", _TIMEOUT_S)
TRASH_BYTES: Final = BulkMethod[OfDrive, int]("drive.trash-bytes", _TIMEOUT_S)
LIST_PAGE: Final = BulkMethod[OfPage, NamePage]("drive.list-page", _TIMEOUT_S)
LIST_NAMES: Final = BulkMethod[OfDirectory, tuple[str, ...]]("drive.list-names", _TIMEOUT_S)
"""Lists a whole directory in one response, for nodes of release 0.2.0 or earlier. It fails if the names exceed an RPC frame."""
