"""Creation, listing and deletion of the snapshots of a bucket. Only the catalog stores them.

A snapshot of a spread bucket is one consistent cut. Every partition first takes its cut and holds its writes, and none resumes
before all have done so. A write that was acknowledged after a cut therefore ended after all cuts, and no later write is in the
snapshot. A write that is held too long cancels the snapshot in its partition (`objstore.service.writes.command_pipeline`).

A snapshot exists if it is ready in all partitions. One that is ready in any partition has been in all of them. If it is missing
from one, it was cancelled or partly deleted, and `list` deletes the rest. No step depends on a clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, Final

import xxhash
from msgspec.structs import replace

from objstore.cluster.control.store import ControlStore
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.commands import (
    BeginSnapshot,
    Command,
    CommandResult,
    CommitSnapshot,
    DropSnapshot,
    SnapshotDropped,
)
from objstore.model.buckets.snapshots import (
    IDS_PER_MS,
    Snapshot,
    SnapshotRow,
    SnapshotState,
    check_snapshot_name,
    parse_snapshot_id,
)
from objstore.model.errors import (
    NoSuchSnapshot,
    ObjstoreError,
    OperationAborted,
    SlowDown,
    SnapshotAlreadyExists,
    Unavailable,
)
from objstore.model.instant import Clock
from objstore.model.names import PartitionId
from objstore.model.objects import BucketRecord
from objstore.runtime.tasks import shielded
from objstore.service.object_data.ingest import is_rejection
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry, configuration_prefix
from objstore.service.writes.command_pipeline import CommandPipeline, is_abandoned

__all__ = ["SnapshotRegistry", "items_prefix", "view_of"]

RELEASE_S: Final = 2.0
"""How long a request frees the data of a deleted snapshot. The snapshot job frees the rest."""
_ATTEMPTS_MAX: Final = 16
_ROLLBACK_S: Final = 5.0
_UNNAMED: Final = "~"
"""Starts the stored name of an unnamed snapshot with a client token, so that the catalog rejects its retries too."""

_Survey = dict[int, dict[PartitionId, SnapshotRow]]
"""The rows of each snapshot by partition."""


def view_of(bucket: BucketRecord, snapshot_id: int) -> BucketRecord:
    """Return a record with which catalog reads see a snapshot, or the live bucket for the ID 0."""
    return replace(bucket, snapshot=snapshot_id)


def items_prefix(bucket: BucketRecord) -> str:
    """Return the prefix of the control-store items whose change sends the snapshot job to a bucket."""
    return f"{configuration_prefix(bucket)}snapshots/"


class SnapshotRegistry:
    """The snapshots of all buckets. Its callers authorize the request."""

    def __init__(
        self,
        buckets: BucketRegistry,
        control: ControlStore,
        catalog: CommandPipeline,
        ids: Ids,
        clock: Clock,
    ) -> None:
        self._buckets = buckets
        self._control = control
        self._catalog = catalog
        self._ids = ids
        self._clock = clock

    async def create(
        self, bucket: BucketRecord, name: str = "", *, is_scheduled: bool = False, token: str = ""
    ) -> int:
        """Take a snapshot and return its ID. Raises `SnapshotAlreadyExists`, `TooManySnapshots` or `UpgradeIncomplete`.

        A retry with the same name and client `token` returns the first ID, whose last digits are a hash of the token.
        """
        if name and not is_scheduled:
            check_snapshot_name(name)
        if not bucket.has_snapshots:
            bucket = await self._buckets.update(bucket, has_snapshots=True)
        newest = max(await self._settled(bucket), default=0)
        digest = xxhash.xxh3_64_intdigest(token.encode(errors="replace") or self._ids.op())
        digits, stored_name = digest % IDS_PER_MS, name or (token and f"{_UNNAMED}{digest:x}")
        for _ in range(_ATTEMPTS_MAX):
            created_ms = max(self._clock.now(), newest // IDS_PER_MS + 1)
            newest = created_ms * IDS_PER_MS + digits
            try:
                await self._take(bucket, newest, stored_name)
            except NoSuchSnapshot:
                continue  # A write has cancelled it.
            except SnapshotAlreadyExists:
                named = [one.id for one in await self.list(bucket) if token and one.name == name]
                if first := [one for one in named if one % IDS_PER_MS == digits]:
                    return first[-1]
                raise
            except OperationAborted as error:
                if "newer_snapshot" not in error.detail:
                    raise
                newest = int(error.detail["newer_snapshot"])
            else:
                return newest
        raise SlowDown("other snapshots or slow partitions have interrupted every attempt")

    async def list(self, bucket: BucketRecord) -> Sequence[Snapshot]:
        """Return the snapshots, oldest first. This completes or rolls back interrupted changes."""
        if not bucket.has_snapshots:
            return ()
        survey = await self._settled(bucket)
        return [
            _summed([*rows.values()])
            for _, rows in sorted(survey.items())
            if _count(rows, SnapshotState.READY) == bucket.spread
        ]

    async def find(self, bucket: BucketRecord, name_or_id: str) -> Snapshot:
        """Raises `NoSuchSnapshot`."""
        snapshot_id = parse_snapshot_id(name_or_id)
        for snapshot in await self.list(bucket):
            if snapshot.id == snapshot_id or (name_or_id and snapshot.name == name_or_id):
                return snapshot
        raise NoSuchSnapshot(bucket_name=bucket.name, snapshot=name_or_id[:128])

    async def delete(self, bucket: BucketRecord, snapshot_id: int) -> None:
        """Make a snapshot unreadable, and begin to free its data. An unknown ID is ignored."""
        await self._submit_each(bucket, _partitions(bucket), DropSnapshot, snapshot=snapshot_id)
        with suppress(Unavailable):
            if await self.release(bucket, RELEASE_S):
                await self._control.put(f"{items_prefix(bucket)}deleted", b"")

    async def release(self, bucket: BucketRecord, seconds: float) -> bool:
        """Free the data of deleted snapshots for about this long. Return whether some is left."""
        deadline_s = monotonic() + seconds
        for snapshot_id, rows in sorted((await self._settled(bucket)).items()):
            left = [p for p, row in rows.items() if row.state == SnapshotState.DELETING]
            while left:
                if monotonic() > deadline_s:
                    return True
                results = await self._submit_each(bucket, left, DropSnapshot, snapshot=snapshot_id)
                is_left = [result == SnapshotDropped(is_gone=False) for result in results]
                left = [p for p, has_more in zip(left, is_left, strict=True) if has_more]
        return False

    async def _take(self, bucket: BucketRecord, snapshot_id: int, name: str) -> None:
        """Begin in the first partition alone, so that concurrent snapshots wait there instead of blocking each other."""
        first, *others = partitions = _partitions(bucket)
        fields = {"snapshot": snapshot_id, "name": name, "holds_writes": bool(others)}
        has_begun = False
        try:
            await self._submit_each(bucket, [first], BeginSnapshot, **fields)
            has_begun = True
            if others:
                await self._submit_each(bucket, others, BeginSnapshot, **fields)
                await self._submit_each(bucket, partitions, CommitSnapshot, snapshot=snapshot_id)
        except (ObjstoreError, asyncio.CancelledError) as error:
            if has_begun or not is_rejection(error):
                drop = self._submit_each(bucket, partitions, DropSnapshot, snapshot=snapshot_id)
                with suppress(ObjstoreError):
                    await shielded(drop, timeout_s=_ROLLBACK_S)
            raise

    async def _settled(self, bucket: BucketRecord) -> _Survey:
        """Read the snapshots, after making their partitions agree."""
        survey = await self._survey(bucket)
        split = [
            snapshot_id
            for snapshot_id, rows in survey.items()
            if 0 < _count(rows, SnapshotState.READY) < bucket.spread
        ]
        abandoned = [
            snapshot_id
            for snapshot_id, rows in survey.items()
            if _count(rows, SnapshotState.HOLDING)
            and is_abandoned(snapshot_id, self._clock.now())
            and snapshot_id not in split
        ]
        if not (split or abandoned):
            return survey
        # The first read may have reached a partition before the snapshot did. This one cannot.
        survey = await self._survey(bucket)
        for snapshot_id in split:
            await self._finish(bucket, snapshot_id, survey.get(snapshot_id, {}))
        for snapshot_id in abandoned:
            fields = {"snapshot": snapshot_id, "only_if_holding": True}
            await self._submit_each(bucket, _partitions(bucket), DropSnapshot, **fields)
        return await self._survey(bucket)

    async def _finish(
        self, bucket: BucketRecord, snapshot_id: int, rows: dict[PartitionId, SnapshotRow]
    ) -> None:
        """Complete the creation or the deletion of a snapshot that was ready in some partitions."""
        if len(rows) == bucket.spread and not _count(rows, SnapshotState.DELETING):
            held = [p for p, row in rows.items() if row.state == SnapshotState.HOLDING]
            with suppress(NoSuchSnapshot):
                await self._submit_each(bucket, held, CommitSnapshot, snapshot=snapshot_id)
                return
        await self._submit_each(bucket, [*rows], DropSnapshot, snapshot=snapshot_id)

    async def _survey(self, bucket: BucketRecord) -> _Survey:
        survey: _Survey = {}
        for partition, row in await self._catalog.snapshots(bucket):
            survey.setdefault(row.id, {})[partition] = row
        return survey

    async def _submit_each(
        self,
        bucket: BucketRecord,
        partitions: Sequence[PartitionId],
        make: type[Command],
        **fields: Any,
    ) -> Sequence[CommandResult]:
        """Wait for all partitions, and then raise the first error."""
        header: dict[str, Any] = {"at": self._clock.now(), "bucket_id": bucket.bucket_id}
        pending = (
            self._catalog.submit_unblocked(
                bucket, p, make(op_id=self._ids.op(), **header, **fields)
            )
            for p in partitions
        )
        results = []
        for outcome in await asyncio.gather(*pending, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            results.append(outcome)
        return results


def _partitions(bucket: BucketRecord) -> Sequence[PartitionId]:
    return partitions_of(bucket.bucket_id, bucket.spread)


def _count(rows: dict[PartitionId, SnapshotRow], state: SnapshotState) -> int:
    return sum(row.state == state for row in rows.values())


def _summed(rows: Sequence[SnapshotRow]) -> Snapshot:
    sizes = [row.size_bytes for row in rows if row.size_bytes is not None]
    return Snapshot(
        rows[0].id,
        "" if rows[0].name.startswith(_UNNAMED) else rows[0].name,
        objects=sum(row.objects for row in rows),
        size_bytes=sum(sizes) if len(sizes) == len(rows) else None,
        retained_bytes=sum(row.retained_bytes for row in rows),
    )
