"""Verification and repair of the catalog replicas, as the coordinator drives them.

Every replica verifies the same slice of rows. Checksums find most damage. Comparing the slices finds the rest, such as lost rows
and wrong counters, but only between replicas at the same log index.

A damaged version or part is overwritten with the row of another replica. Any other damage marks the file, which is replaced at
the end of the pass (`replacement`). A record that is damaged in every replica is sealed, after which its object can be
overwritten and deleted (`objstore.metadata.state_machine.removal`).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from secrets import randbits
from typing import Final

import msgspec
import structlog

from objstore.integrity.scrub import calls
from objstore.integrity.scrub.calls import RowFault, RowPosition, RowSlice, Subject
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.report import Report
from objstore.integrity.scrub.state import PassRecord
from objstore.integrity.scrub.throttle import Throttle
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId, PartitionId
from objstore.model.versioned import is_sealed, seal

__all__ = ["WHOLE_FILE", "ReplicaScrub", "diverged"]

WHOLE_FILE: Final = PartitionId(-1)
_CATCH_UP_S: Final = 0.1
"""A follower applies its log a moment after the leader."""
_ATTEMPTS_MAX: Final = 100
_DAMAGED_ATTEMPTS: Final = 3
_INDEXES_MAX: Final = 4
"""A partition that advances to this many log indexes during the attempts is being written, and its replicas are not compared."""

_log = structlog.get_logger("objstore.scrub")


def diverged(slices: Mapping[DriveId, RowSlice]) -> list[DriveId]:
    """Return the replicas whose rows differ from those of another at the same log index, unless most replicas agree with them."""
    intact = {drive: one for drive, one in slices.items() if not one.faults}
    votes = Counter(one.digest for one in intact.values())
    return [
        drive
        for drive, one in intact.items()
        if 2 * votes[one.digest] <= len(intact)
        and any(o.applied == one.applied and o.digest != one.digest for o in intact.values())
    ]


class ReplicaScrub:
    """The catalog work of one pass."""

    def __init__(
        self, nodes: Nodes, record: PassRecord, report: Report, throttle: Throttle
    ) -> None:
        self._nodes = nodes
        self._record = record
        self._report = report
        self._throttle = throttle
        self._scan_id = 1 + randbits(62)

    def note_unverified(self, drive: DriveId, reason: str) -> None:
        self._record.skip(f"a catalog replica was not verified: {reason}")
        if drive not in self._record.unverified:
            self._record.unverified.append(drive)

    async def check_file(self, survey: Survey, drive: DriveId) -> None:
        """Read a catalog file from its drive, and check its structure."""
        file, position = survey.files[drive], self._record.file_position
        offset = position[1] if position is not None and position[0] == drive else 0
        result = calls.FileResult(is_last=bool(file.damage), damage=file.damage)
        while not result.is_last:
            try:
                request = calls.FileRange(drive, offset)
                result = await self._nodes.call(drive, calls.CHECK_FILE, request)
            except ObjstoreError as error:
                self.note_unverified(drive, f"{file.path}: {error.message}")
                return
            offset += result.read_bytes
            self._record.file_position = None if result.is_last else (drive, offset)
            await self._throttle.step(result.read_bytes)
        if result.damage and survey.ring is not None:
            self._mark(survey, drive, WHOLE_FILE, result.damage)
        elif result.damage:
            self._record.found += 1
            await self._report.add(WHOLE_FILE, Subject(), f"{file.path}: {result.damage}")
            if file.damage:
                self.note_unverified(drive, f"{file.path}: {file.damage}")

    async def scrub_slice(
        self, survey: Survey, request: calls.SliceRequest
    ) -> tuple[RowSlice, RowPosition | None]:
        """Verify and repair a slice in all replicas. Return the most reliable copy, and where to continue."""
        partition = request.partition
        slices = await self._read(survey, request)
        if len(slices) > 1 and (patched := await self._patch(partition, slices)):
            slices = await self._read(survey, request)
            left = {(d, fault.position) for d, one in slices.items() for fault in one.faults}
            repaired = sum(row[0] in slices and row not in left for row in patched)
            self._record.found += repaired
            self._record.repaired += repaired
        if not slices:
            return RowSlice(), None
        await self._classify(survey, partition, slices)
        outliers = diverged(slices)
        for drive in outliers:
            self._mark(survey, drive, partition, "its rows differ from the other replicas")
        ranks = {
            drive: (not any(f.hides_rows for f in one.faults), drive not in outliers, one.applied)
            for drive, one in slices.items()
        }
        best = slices[max(ranks, key=ranks.__getitem__)]
        hidden = {fault.subject for fault in best.faults}
        others = {s: e for one in slices.values() for s, e in one.extents if s in hidden}
        best.extents += others.items()
        sound = [one for d, one in slices.items() if not one.faults and d not in outliers]
        ends = (one.end for one in (best, *sound) if one.end is not None)
        return best, min(ends, default=None)

    async def _read(self, survey: Survey, request: calls.SliceRequest) -> dict[DriveId, RowSlice]:
        """Read a slice from every replica. Repeat that while they differ only because some are behind."""
        slices: dict[DriveId, RowSlice] = {}

        async def read(drive: DriveId) -> None:
            own = msgspec.structs.replace(request, drive=drive, scan_id=self._scan_id)
            try:
                slices[drive] = await self._nodes.call(drive, calls.READ_SLICE, own)
            except ObjstoreError as error:
                self.note_unverified(drive, f"{survey.files[drive].path}: {error.message}")

        indexes: set[int] = set()
        behind: list[DriveId] = []
        for attempt in range(_ATTEMPTS_MAX):
            if attempt:
                await self._throttle.wait(_CATCH_UP_S)
            slices.clear()
            await asyncio.gather(*map(read, survey.holders(request.partition)))
            while any(one.is_deferred for one in slices.values()):
                await self._throttle.step()
                # A replica that is ready gets the request again too, or it would discard what it has read ahead.
                responding = list(slices)
                slices.clear()
                await asyncio.gather(*map(read, responding))
            await self._throttle.step(max((s.inline_bytes for s in slices.values()), default=0))
            newest = max(slices.values(), key=lambda one: one.applied, default=RowSlice())
            indexes.add(newest.applied)
            intact = {drive: one for drive, one in slices.items() if not one.faults}
            behind = [
                drive
                for drive in survey.homes(request.partition)
                if drive in intact
                and intact[drive].applied < newest.applied
                and drive not in self._record.unverified
            ]
            are_equal = len({one.digest for one in intact.values()}) < 2
            # A follower may be about to apply the deletion of a damaged row, which would save the replacement of its file.
            may_heal = attempt < _DAMAGED_ATTEMPTS and any(
                one.faults and one.applied < newest.applied for one in slices.values()
            )
            if not may_heal and (are_equal or not behind or len(indexes) >= _INDEXES_MAX):
                return slices
        for drive in behind:
            self.note_unverified(drive, f"{survey.files[drive].path} is behind the other replicas")
        return slices

    async def _patch(
        self, partition: PartitionId, slices: Mapping[DriveId, RowSlice]
    ) -> list[tuple[DriveId, RowPosition]]:
        """Overwrite damaged rows with intact ones of other replicas. Return the rows that were written."""
        patched = []
        for drive, one in slices.items():
            for fault in one.faults:
                if fault.position is None:
                    continue
                target = calls.RowAddress(drive, partition, fault.position)
                with suppress(ObjstoreError):  # The row then stays damaged, and the file is marked.
                    if await self._copy_row(target, [other for other in slices if other != drive]):
                        _log.warning("scrub_found", drive=drive, cause=fault.cause)
                        patched.append((drive, fault.position))
                await self._throttle.step()
        return patched

    async def _copy_row(self, target: calls.RowAddress, sources: Sequence[DriveId]) -> bool:
        for source in sources:
            address = calls.RowAddress(source, target.partition, target.position)
            row = await self._nodes.call(source, calls.READ_ROW, address)
            if not row.columns:
                continue
            if await self._nodes.call(target.drive, calls.WRITE_ROW, calls.RowPatch(target, row)):
                return True
        return False

    async def _classify(
        self, survey: Survey, partition: PartitionId, slices: Mapping[DriveId, RowSlice]
    ) -> None:
        """List the faults that every replica has as unrecoverable, and mark the files with any other fault."""
        has_all = all(
            drive in slices or survey.is_blank(drive, partition)
            for drive in survey.homes(partition)
        )
        filled = {drive: one for drive, one in slices.items() if one.applied or one.faults}
        slices = filled or slices  # A replica that still waits for its image has no intact row.
        common = set.intersection(*({_identity(f) for f in s.faults} for s in slices.values()))
        lost: dict[object, RowFault] = {}
        for drive, one in slices.items():
            for fault in one.faults:
                if has_all and _identity(fault) in common:
                    lost[_identity(fault)] = fault
                else:
                    self._mark(survey, drive, partition, fault.cause)
        for fault in lost.values():
            can_be_copied = fault.position is not None and await self._seal(
                survey, partition, fault.position
            )
            if not can_be_copied and partition not in self._record.lost_partitions:
                self._record.lost_partitions.append(partition)
            if fault.hides_rows:
                self._record.skip(f"some objects were not verified: {fault.cause}")
            is_new = not self._report.is_counted(fault.subject, fault.cause)
            if await self._report.add(partition, fault.subject, fault.cause, row=fault.position):
                self._record.found += is_new

    async def _seal(self, survey: Survey, partition: PartitionId, position: RowPosition) -> bool:
        """Give all replicas the same sealed record, if each has a damaged one. Return whether they have it."""
        if survey.ring is None:
            return False
        addresses = [
            calls.RowAddress(drive, partition, position)
            for drive in survey.holders(partition)
            if not survey.is_blank(drive, partition)
        ]
        try:
            rows = [await self._nodes.call(one.drive, calls.READ_ROW, one) for one in addresses]
            records = [row.damaged_record for row in rows if row.damaged_record is not None]
            if len(records) < len(rows):
                return False
            sealed = next(filter(is_sealed, records), seal(records[0]))
            copy = calls.RowCopy(columns={"record": sealed})
            written = [
                await self._nodes.call(one.drive, calls.WRITE_ROW, calls.RowPatch(one, copy))
                for one, record in zip(addresses, records, strict=True)
                if record != sealed
            ]
        except ObjstoreError as error:
            self._record.skip(f"a damaged record cannot be deleted yet: {error.message}")
            return False
        return all(written)

    def _mark(self, survey: Survey, drive: DriveId, partition: PartitionId, cause: str) -> None:
        """Record that a file has damage which only its replacement can repair."""
        partitions = self._record.damaged.setdefault(drive, [])
        if partition not in partitions:
            partitions.append(partition)
            self._record.found += 1
            path = survey.files[drive].path
            _log.warning("scrub_found", file=path, partition=partition, cause=cause)


def _identity(fault: RowFault) -> object:
    """Return a value that is equal for faults of the same row in different replicas."""
    if fault.subject.key or fault.subject.upload_id:
        return fault.subject
    return fault.position or (fault.subject, fault.cause)
