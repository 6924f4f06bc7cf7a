"""Atomic deletion of the partitions of a spread bucket.

Each attempt has a random ID. The bucket's first partition decides its outcome:

    1. Fence the first partition, then all others. A fence is rejected unless the partition is empty.
    2. Drop the first partition, if it still has this fence. This, or its first batch, is the commit point.
    3. Drop the others.

Any process can cancel an attempt by removing its fence from the first partition. It may remove that fence from other partitions
only afterwards, and an attempt never fences the first partition twice. So at the commit point all are fenced and empty.

A write that meets a fence cancels the attempt (`objstore.service.writes.command_pipeline`). A fence that a crash leaves behind
therefore blocks nothing. Fences do not affect reads or open uploads, so a refused deletion changes nothing that a client can see.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from typing import Any, Final

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.commands import (
    Command,
    DropFencedShard,
    FenceShard,
    PurgeShard,
    UnfenceShard,
)
from objstore.model.errors import BucketNotEmpty, NoSuchBucket, ObjstoreError, OperationAborted
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.model.objects import BucketRecord
from objstore.service.bucket_partitions.purges import purge
from objstore.service.ports import Ids

__all__ = ["SpreadDeletion", "fence_holder"]

_FENCE_TRIES: Final = 3


def fence_holder(error: OperationAborted) -> int | None:
    """Return the deletion whose fence rejected a command, or None if the error has another cause."""
    holder = error.detail.get("deletion")
    return holder if isinstance(holder, int) else None


class SpreadDeletion:
    """The steps of deleting one bucket."""

    def __init__(self, catalog: Catalog, ids: Ids, bucket: BucketRecord, now: Instant) -> None:
        self._catalog = catalog
        self._ids = ids
        self._bucket = bucket
        self._now = now
        self._first, *self._others = partitions_of(bucket.bucket_id, bucket.spread)

    async def require_empty(self) -> None:
        """Raise `BucketNotEmpty` if a read finds content. This refuses most deletions without any write."""
        with suppress(NoSuchBucket):  # An interrupted deletion has to be completed.
            usage = await self._catalog.usage(self._bucket)
            if usage.versions or usage.delete_markers:
                raise BucketNotEmpty(bucket_name=self._bucket.name)

    async def fence(self, *, spares_uploads: bool) -> int:
        """Begin an attempt and return its ID. After any error, that attempt can never commit."""
        deletion = int.from_bytes(self._ids.op()[-7:], "big") + 1
        try:
            # A missing partition means that another attempt has committed.
            with suppress(NoSuchBucket):
                await self._fence(self._first, deletion, spares_uploads=spares_uploads)
                await _all(
                    self._fence(partition, deletion, spares_uploads=spares_uploads)
                    for partition in self._others
                )
        except ObjstoreError:
            await self._clean_up(deletion)
            raise
        return deletion

    async def commit(self, deletion: int, *, in_batches: bool = False) -> None:
        """Drop all partitions. Raises `OperationAborted` if the attempt was cancelled; other errors leave the outcome unknown."""
        drop = PurgeShard if in_batches else DropFencedShard
        try:
            await self._submit(self._first, drop, deletion=deletion)
        except OperationAborted:
            await self._clean_up(deletion)
            raise
        await _all(self._submit(p, drop, deletion=None) for p in self._others)

    async def cancel(self, deletion: int, *partitions: PartitionId) -> None:
        """Cancel an attempt, and remove its fence from some partitions. Raises `NoSuchBucket` if the bucket is deleted."""
        await self._submit(self._first, UnfenceShard, deletion=deletion)
        await _all(self._submit(p, UnfenceShard, deletion=deletion) for p in partitions)

    async def _clean_up(self, deletion: int) -> None:
        with suppress(ObjstoreError):  # The next write removes a fence that stays.
            await self.cancel(deletion, *self._others)

    async def _fence(self, partition: PartitionId, deletion: int, *, spares_uploads: bool) -> None:
        for _ in range(_FENCE_TRIES):
            try:
                await self._submit(
                    partition, FenceShard, deletion=deletion, spares_uploads=spares_uploads
                )
            except OperationAborted as error:
                holder = fence_holder(error)
                if holder is None:
                    raise
                await self.cancel(holder, partition)
            else:
                return
        raise OperationAborted(bucket_name=self._bucket.name)

    async def _submit(self, partition: PartitionId, make: type[Command], **fields: Any) -> None:
        command = make(
            op_id=self._ids.op(), at=self._now, bucket_id=self._bucket.bucket_id, **fields
        )
        try:
            if isinstance(command, PurgeShard):
                await purge(self._catalog, self._ids, partition, command)
            else:
                await self._catalog.submit_to(partition, command)
        except (NoSuchBucket, BucketNotEmpty) as error:
            raise type(error)(**{**error.detail, "bucket_name": self._bucket.name}) from error


async def _all(steps: Iterable[Awaitable[None]]) -> None:
    """Wait for all steps, and raise one of their errors. `NoSuchBucket` must not hide any other."""
    outcomes = await asyncio.gather(*steps, return_exceptions=True)
    errors = [outcome for outcome in outcomes if outcome is not None]
    if errors:
        raise min(errors, key=lambda error: isinstance(error, NoSuchBucket))
