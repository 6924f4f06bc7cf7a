"""Shard verification and repair.

Shards are verified on the node that holds them, so only results cross the network. A fault counts as damage only if the
partition's leader still has the same extent afterwards: a delete or a move changes the record before it touches the shards.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import structlog

from objstore.integrity.extent_check import shard_places
from objstore.integrity.scrub.calls import Subject
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.pruning import current_extent
from objstore.integrity.scrub.report import Report
from objstore.integrity.scrub.state import PassRecord
from objstore.integrity.scrub.throttle import Throttle
from objstore.jobs.healing.reference_lookup import look_up
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.metadata.state_machine.records import RepairItem
from objstore.model.errors import (
    Corrupt,
    CorruptRecord,
    DriveUnavailable,
    ObjstoreError,
    UnknownFormat,
    UnreadableData,
)
from objstore.model.limits import MIB
from objstore.model.names import BucketId, DriveId, ObjectKey, PartitionId, UploadId, VersionId
from objstore.model.objects import Extent
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.erasure_coding import shard_bytes
from objstore.runtime.tasks import gather
from objstore.storage import ShardId
from objstore.storage.drive import ShardRequest
from objstore.storage.format import PREFIX_BYTES

__all__ = ["ShardScrub"]

_STEP_BYTES: Final = 8 * MIB
_STEP_SHARDS: Final = 128
"""A step ends when one drive has reached either limit. Each drive reads its part as one batch, with one thread."""
_TIMEOUT_S: Final = 120.0

_log = structlog.get_logger("objstore.scrub")


class _Shard(NamedTuple):
    extent: Extent
    shard_id: ShardId
    slot: DriveId | None
    """None if the record lists the shard as missing. The repair queue then has it."""

    @property
    def payload_bytes(self) -> int:
        extent = self.extent
        block_bytes = min(extent.block_size, extent.size - self.shard_id.block * extent.block_size)
        return shard_bytes(extent.scheme, block_bytes)


class _Faults:
    """The shards of one extent that are not intact."""

    def __init__(self) -> None:
        self.damaged: dict[_Shard, Corrupt] = {}
        self.degraded: set[int] = set()
        """Blocks with a shard that the record lists as missing. That is known, so it is repaired but not counted as found."""
        self.is_partial = False
        """Some shards could not be read because their drive is offline."""

    def blocks(self) -> list[int]:
        """Return the blocks that need a repair."""
        return sorted({*self.degraded, *(shard.shard_id.block for shard in self.damaged)})


class ShardScrub:
    """The shard work of one pass."""

    def __init__(
        self, parts: ScrubParts, record: PassRecord, report: Report, throttle: Throttle
    ) -> None:
        self._parts = parts
        self._record = record
        self._report = report
        self._throttle = throttle
        self._batches = DriveBatches()

    async def scrub(self, extents: Sequence[tuple[PartitionId, Subject, Extent]]) -> None:
        """Verify every shard of the extents, and repair or report those that are damaged."""
        faults = await self._verify([extent for *_, extent in extents])
        for partition, subject, extent in extents:
            try:
                await self._settle(partition, subject, extent, faults[extent])
            except ObjstoreError as error:
                self._record.skip(f"damaged shards were not repaired: {error.message}")

    async def _settle(
        self, partition: PartitionId, subject: Subject, extent: Extent, faults: _Faults
    ) -> None:
        # An extent can be moved or repaired meanwhile. Then the result for the new record counts.
        for _ in range(3):
            if not faults.blocks():
                if not faults.is_partial:
                    await self._report.note_intact(subject, extent)
                return
            current = await self._current(partition, subject, extent)
            is_gone = current is None or current.data_id != extent.data_id
            if is_gone and (retired := await self._retired(partition, subject, extent)):
                subject, current = Subject.of(retired), retired.extent
            if current is None:
                return
            if current != extent:
                extent, faults = current, (await self._verify([current]))[current]
            elif await self._repair(partition, subject, extent, faults):
                return
        self._record.skip("an object was being moved while it was verified")

    async def _repair(
        self, partition: PartitionId, subject: Subject, extent: Extent, faults: _Faults
    ) -> bool:
        """Return False if the record has changed meanwhile."""
        record, lost, lost_count = self._record, "", 0
        is_counted = self._report.is_counted(subject) and self._report.is_listed(subject, extent)
        for block in faults.blocks():
            damaged = {s: e for s, e in faults.damaged.items() if s.shard_id.block == block}
            for shard, error in damaged.items():
                _log.warning(
                    "scrub_found", shard=shard.shard_id.name, drive=shard.slot, cause=error.message
                )
            try:
                extent = await self._parts.repairer.repair_now(
                    partition, self._item(subject, extent), block
                )
            except UnreadableData as error:
                if await self._current(partition, subject, extent) != extent:
                    return False
                first = next(iter(damaged.values()), error)
                lost = lost or f"block {block}: {error.message} ({first.message})"
                lost_count += len(damaged)
            except ObjstoreError as error:
                record.skip(f"damaged shards were not repaired: {error.message}")
            else:
                await self._confirm(extent, block, [shard.shard_id for shard in damaged])
            record.found += len(damaged)
            await self._throttle.step(min(extent.size, extent.block_size) // extent.scheme.k)
        if lost:
            cause = f"part {subject.part}, {lost}" if subject.upload_id else lost
            is_listed = await self._report.add(partition, subject, cause, data_id=extent.data_id)
            if is_counted or not is_listed:
                record.found -= lost_count
        else:
            await self._report.note_intact(subject, extent)
        return True

    async def _retired(
        self, partition: PartitionId, subject: Subject, extent: Extent
    ) -> Reference | None:
        """Return the hidden row in which a restore window or a snapshot keeps a version that was just removed."""
        if not subject.key:
            return None
        old = Reference(extent, BucketId(subject.bucket_id), ObjectKey(subject.key))
        return await look_up(self._parts.catalog, partition, old)

    async def _confirm(self, extent: Extent, block: int, repaired: Sequence[ShardId]) -> None:
        """Read the repaired shards back from where the record now has them."""
        for shard in self._shards(extent, block):
            if shard.slot is None:
                self._record.skip("a missing shard could not be written; the repair job will retry")
            elif shard.shard_id in repaired:
                if await self._read(shard) is None:
                    self._record.repaired += 1
                else:
                    self._record.skip("a repaired shard could not be read back")

    async def _current(
        self, partition: PartitionId, subject: Subject, scanned: Extent
    ) -> Extent | None:
        bucket = await self._report.bucket(subject.bucket_id)
        try:
            return await current_extent(self._parts, partition, bucket, subject)
        except CorruptRecord:
            # Another row of the key is damaged, which also blocks deletes and moves.
            return scanned

    def _item(self, subject: Subject, extent: Extent) -> RepairItem:
        return RepairItem(
            self._parts.clock.now(),
            BucketId(subject.bucket_id),
            ObjectKey(subject.key),
            VersionId(subject.version_id) if subject.version_id else None,
            UploadId(subject.upload_id) if subject.upload_id else None,
            extent,
        )

    async def _verify(self, extents: Sequence[Extent]) -> dict[Extent, _Faults]:
        faults = {extent: _Faults() for extent in extents}
        for version in {extent.ring_version for extent in extents}:
            await self._parts.locations.catch_up(version)
        for step, drive_bytes in self._steps(extents):
            await gather(self._check(shard, faults[shard.extent]) for shard in step)
            await self._throttle.step(drive_bytes)
        return faults

    def _steps(self, extents: Sequence[Extent]) -> Iterator[tuple[list[_Shard], int]]:
        """Yield the shards of each step, and the most bytes that one drive reads."""
        step: list[_Shard] = []
        sizes: Counter[DriveId | None] = Counter()
        counts: Counter[DriveId | None] = Counter()
        for extent in extents:
            for block in range(extent.blocks_count):
                for shard in self._shards(extent, block):
                    step.append(shard)
                    sizes[shard.slot] += PREFIX_BYTES + shard.payload_bytes
                    counts[shard.slot] += 1
                most_bytes = max(sizes.values())
                if most_bytes >= _STEP_BYTES or max(counts.values()) >= _STEP_SHARDS:
                    yield step, most_bytes
                    step, sizes, counts = [], Counter(), Counter()
        if step:
            yield step, max(sizes.values())

    def _shards(self, extent: Extent, block: int) -> list[_Shard]:
        places = shard_places(self._parts.locations, extent, block)
        return [_Shard(extent, place.shard, place.slot) for place in places]

    async def _check(self, shard: _Shard, found: _Faults) -> None:
        if shard.slot is None:
            found.degraded.add(shard.shard_id.block)
        elif (error := await self._read(shard)) is None:
            return
        elif isinstance(error, Corrupt) and not isinstance(error, UnknownFormat):
            found.damaged[shard] = error
        else:
            found.is_partial = True
            self._record.skip(f"shards on drive {shard.slot} were not read: {error.message}")

    async def _read(self, shard: _Shard) -> ObjstoreError | None:
        drive = None if shard.slot is None else self._parts.drives.get(shard.slot)
        if drive is None:
            return DriveUnavailable("the drive is offline")
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                await self._batches.verify(drive, ShardRequest(shard.shard_id, shard.payload_bytes))
        except TimeoutError:
            return DriveUnavailable("the drive does not respond")
        except ObjstoreError as error:
            return error
        return None
