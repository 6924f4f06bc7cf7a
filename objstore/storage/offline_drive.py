"""A stand-in for a drive that is offline. Its operations fail with an error that says why the drive is offline."""

from __future__ import annotations

from collections.abc import Sequence

from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.storage.drive import (
    Depth,
    DriveUsage,
    NamePage,
    Reading,
    ShardLink,
    ShardRequest,
    TrashReport,
)
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId

__all__ = ["OfflineDrive"]


class OfflineDrive:
    """A stand-in for an offline `Drive`. `read_cached` returns None, and every other operation raises `DriveUnavailable`."""

    def __init__(self, drive_id: DriveId, cause: str) -> None:
        self.drive_id = drive_id
        self._cause = cause

    async def ping(self) -> None:
        raise self._error()

    async def usage(self) -> DriveUsage:
        raise self._error()

    async def write(self, shards: Sequence[NewShard]) -> None:  # noqa: ARG002 - required by the interface
        raise self._error()

    async def write_batch(self, shards: Sequence[NewShard]) -> None:  # noqa: ARG002
        raise self._error()

    async def read_batch(self, requests: Sequence[ShardRequest], depth: Depth) -> list[Reading]:  # noqa: ARG002
        raise self._error()

    async def link(self, links: Sequence[ShardLink]) -> None:  # noqa: ARG002
        raise self._error()

    async def read(self, shard_id: ShardId, *, start: int, length: int) -> Buffer:  # noqa: ARG002
        raise self._error()

    def read_cached(self, shard_id: ShardId, *, start: int, length: int) -> Buffer | None:  # noqa: ARG002
        return None

    async def stat(self, shard_id: ShardId) -> ShardHeader:  # noqa: ARG002 - required by the interface
        raise self._error()

    async def verify(self, shard_id: ShardId) -> ShardHeader:  # noqa: ARG002
        raise self._error()

    async def delete(self, shard_ids: Sequence[ShardId], *, at_once: bool = False) -> int:  # noqa: ARG002
        raise self._error()

    async def purge_trash(self, deleted_before: Instant) -> TrashReport:  # noqa: ARG002
        raise self._error()

    async def trash_bytes(self) -> int:
        raise self._error()

    async def list_page(self, directory: int, cursor: bytes = b"") -> NamePage:  # noqa: ARG002
        raise self._error()

    def _error(self) -> DriveUnavailable:
        return DriveUnavailable(self._cause, drive=self.drive_id)
