"""The walks of a pass over the shards, in the order of the disks.

A walk reads all references, sorts them (`jobs/healing/sorted_extents.py`), and verifies their shards. Its checkpoint is a
position in that order, so after a restart, a pause or an election it reads the references again and continues from there. If they
do not fit into one plan, the checkpoint moves only after each plan.

A copy or a rename can add a name behind the first walk while its source is deleted, so a second one verifies the new links.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import apsw

from objstore.integrity.scrub.calls import RowPosition, Subject
from objstore.integrity.scrub.nodes import Nodes
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.report import Report
from objstore.integrity.scrub.shards import ShardScrub
from objstore.integrity.scrub.state import Cursor, PassRecord, Walk
from objstore.integrity.scrub.throttle import Throttle
from objstore.jobs.healing.partition_walk import PartitionWalk, WalkReader
from objstore.jobs.healing.sorted_extents import Entry, SortedExtents, disk_key
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.reference_scan import ScannedCatalog
from objstore.metadata.sqlite.reference_scan_by_key import Reference, ReferencePosition
from objstore.metadata.sqlite.reference_scan_by_page import ScanRequest, ScanStep
from objstore.model.errors import CorruptRecord, ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.model.objects import Extent
from objstore.model.restore_window import RESERVED
from objstore.service.object_data.lost_data import is_linked_since

__all__ = ["ShardWalk", "is_object"]

_SLICE_BYTES_MAX: Final = 32 * MIB
_SLICE_EXTENTS_MAX: Final = 512
"""The position advances by whole slices, so a slice holds only a few seconds of work, or one extent."""


def is_object(subject: Subject) -> bool:
    """Return whether the owner of an extent counts among the objects of a pass."""
    return not subject.upload_id and not subject.key.startswith(RESERVED)


class _DamagedCatalog:
    """Reports SQLite's errors as those of one partition, because the scrub must expect damaged files."""

    def __init__(self, catalog: ScannedCatalog) -> None:
        self._catalog = catalog

    async def scan(self, request: ScanRequest) -> ScanStep:
        with _as_damage():
            return await self._catalog.scan(request)

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        with _as_damage():
            return await self._catalog.readable(partition, after, limit=limit)


@contextmanager
def _as_damage() -> Iterator[None]:
    try:
        yield
    except (apsw.Error, ValueError, TypeError) as error:
        raise CorruptRecord(f"a catalog row cannot be read: {error}") from error


class ShardWalk:
    """The shard work of one pass. `save` stores its record."""

    def __init__(
        self,
        parts: ScrubParts,
        nodes: Nodes,
        record: PassRecord,
        report: Report,
        throttle: Throttle,
        save: Callable[[], Awaitable[None]],
    ) -> None:
        self._parts = parts
        self._nodes = nodes
        self._record = record
        self._report = report
        self._throttle = throttle
        self._save = save
        self._shards = ShardScrub(parts, record, report, throttle)
        self._slice_bytes = min(_SLICE_BYTES_MAX, parts.settings.scrub_rate_bytes)

    async def run(self, walk: Walk) -> None:
        """Run a walk to its end, unless the pass is beyond it."""
        record = self._record
        if record.cursor.walk != walk:
            return
        left = record.shards_left = record.shards_left or await self._start()
        while left.pending:
            reader = WalkReader(_DamagedCatalog(self._parts.catalog), left)
            with SortedExtents(self._parts.scratch_drives) as plan:
                await self._collect(reader, plan)
                for partition in reader.walk.failed:
                    await self._verify_by_rows(partition)
                await self._verify(plan, is_whole=not reader.walk.pending)
            left = record.shards_left = PartitionWalk(reader.walk.pending)
            left.by_key()
        record.cursor, record.shards_left, record.verified_until = Cursor(walk + 1), None, b""

    async def name_parts(self) -> None:
        """Find the keys of the lost parts. Only the rows of their owners have them."""
        for partition, bucket_id in self._report.buckets_with_lost_parts():
            try:
                survey = await self._nodes.survey(bucket_id)
                async for found in self._nodes.slices(survey, partition, RowPosition(bucket_id)):
                    await self._report.name_parts(found.multipart)
                    await self._throttle.step()
            except ObjstoreError as error:
                self._record.skip(f"the objects of damaged parts were not found: {error.message}")

    async def _start(self) -> PartitionWalk:
        if not self._record.bucket_id:
            return PartitionWalk.start()
        bucket = await self._report.bucket(self._record.bucket_id)
        partitions = () if bucket is None else partitions_of(bucket.bucket_id, bucket.spread)
        return PartitionWalk(dict.fromkeys(partitions, ()))

    def _is_due(self, bucket_id: bytes | None, extent: Extent) -> bool:
        record = self._record
        return (
            record.bucket_id in {b"", bucket_id}
            and (record.cursor.walk == Walk.SHARDS or is_linked_since(extent, record.started))
            and disk_key(extent) > record.verified_until
        )

    async def _collect(self, reader: WalkReader, plan: SortedExtents) -> None:
        while reader.walk.pending and not plan.is_full:
            count = len(reader.walk.pending)
            references = await reader.read()
            for partition, reference in references:
                if self._is_due(reference.bucket_id, reference.extent):
                    plan.add(partition, reference)
            await plan.make_room()
            if references or len(reader.walk.pending) == count:  # Most partitions are empty.
                await self._throttle.step()

    async def _verify(self, plan: SortedExtents, *, is_whole: bool) -> None:
        while entries := await plan.take(_SLICE_EXTENTS_MAX):
            for piece in self._slices(one for one in entries if not one.is_repeated):
                found = self._record.found
                await self._scrub(piece)
                if is_whole:
                    self._record.verified_until = disk_key(piece[-1][2])
                if self._record.found != found:
                    await self._save()

    def _slices(
        self, entries: Iterable[Entry]
    ) -> Iterator[list[tuple[PartitionId, Subject, Extent]]]:
        piece, size_bytes = [], 0
        for entry in entries:
            piece.append((entry.partition, Subject.of(entry.reference), entry.reference.extent))
            size_bytes += entry.reference.extent.size
            if size_bytes >= self._slice_bytes:
                yield piece
                piece, size_bytes = [], 0
        if piece:
            yield piece

    async def _scrub(self, extents: Sequence[tuple[PartitionId, Subject, Extent]]) -> None:
        record = self._record
        await self._shards.scrub(extents)
        if record.cursor.walk == Walk.SHARDS:
            record.size_bytes += sum(extent.size for *_, extent in extents)
            objects = sum(is_object(subject) for _, subject, _ in extents)
            record.objects_waiting = max(0, record.objects_waiting - objects)

    async def _verify_by_rows(self, partition: PartitionId) -> None:
        """Take the extents from a replica's row scan, which needs no leader and skips damaged rows."""
        record, start = self._record, RowPosition(self._record.bucket_id)
        unverified = f"some shards of partition {partition} were not verified"
        try:
            survey = await self._nodes.survey(record.bucket_id)
            if survey.holders(partition) and partition not in survey.partitions():
                return
            async for found in self._nodes.slices(survey, partition, start):
                for fault in found.faults:
                    if fault.hides_rows:
                        record.skip(f"{unverified}: {fault.cause}")
                due = [(s, e) for s, e in found.extents if self._is_due(s.bucket_id, e)]
                await self._scrub([(partition, *one) for one in due])
                await self._throttle.step()
        except ObjstoreError as error:
            record.skip(f"{unverified}: {error.message}")
