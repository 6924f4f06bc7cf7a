"""Drive mark-out: marks a drive that stays offline while its node is up, and retires drives for the operator.

The marks (`objstore.cluster.drive_marks`) only change the rings. The coordinator then moves the catalog replicas, and the
rebalancer the shards. A drive is marked out only if the others can hold the current scheme and have room for its shards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from statistics import median
from typing import Final

import structlog
from msgspec.structs import replace

from objstore.cluster.absences import ABSENT_DRIVES, Absence, AbsenceTimer
from objstore.cluster.drive_capacities import read_drive_counts
from objstore.cluster.drive_marks import CATALOG, OUT, RETIRED, Marks, write_mark
from objstore.cluster.stored_rings import (
    DATA_RINGS,
    METADATA_RINGS,
    PlacementError,
    is_balanced,
    newest_ring,
)
from objstore.drive_management.inventory import DriveInventory, KnownDrive
from objstore.jobs.healing.rebuild import cancel_rebuild
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.drive_roles import CATALOG_ROLE
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId
from objstore.placement import Ring
from objstore.replication.data_rings import RingChange, update_ring, wanted_ring
from objstore.replication.locations import Drives
from objstore.replication.scheme import schemes_of
from objstore.storage.drive import DriveUsage
from objstore.storage.free_space_reserve import default_reserve_bytes

__all__ = ["DriveMarkOutJob"]

_USAGE_S: Final = 2.0
_TOO_FEW: Final = "the other drives are too few for the scheme {scheme.k}+{scheme.m}"
_log = structlog.get_logger("objstore.drives")


class DriveMarkOutJob(Job):
    """Marks offline drives, removes the marks of those that return or are replaced, and records when a drive is empty."""

    name = "drive-mark-out"
    scope = Scope.COORDINATOR

    def __init__(
        self,
        inventory: DriveInventory,
        drives: Drives,
        clock: Clock,
        is_catalog_balanced: Callable[[int], bool],
        place_catalog: Callable[[Marks], Awaitable[None]] | None = None,
    ) -> None:
        """`is_catalog_balanced` takes a version of the metadata ring, because a ring is stored before the catalog applies it.

        `place_catalog` publishes the metadata ring of a standalone server. In a cluster, the coordinator does that.
        """
        super().__init__()
        self.interval_s = min(5.0, max(0.2, inventory.catalog_after_s / 4))
        self.inventory = inventory
        self._control = inventory.control
        self._drives = drives
        self._is_catalog_balanced = is_catalog_balanced
        self._place_catalog = place_catalog
        limit_s = max(inventory.catalog_after_s, inventory.out_after_s)
        self._timer = AbsenceTimer(self._control, ABSENT_DRIVES, clock, limit_s)
        self._published: Marks = {}
        self._previews: dict[tuple[int, frozenset[DriveId]], Ring] = {}

    async def work(self) -> JobState:
        await self.inventory.work()
        drives = {one.drive_id: one for one in self.inventory.all()}
        offline = [name for name, one in drives.items() if one.cause and one.is_node_up]
        paused = [
            name
            for name, one in drives.items()
            if one.mark == RETIRED or (not one.is_node_up and (one.mark or one.absence))
        ]
        absences = await self._timer.count(offline, paused)
        for name in self.inventory.marks.keys() - absences.keys():
            if self.inventory.marks[name] != RETIRED:
                await self._mark(name, "")
        for drive in (drives[name] for name in drives if name in absences):
            absences[drive.drive_id] = await self._advance(drive, absences[drive.drive_id])
        await self._timer.save(absences)
        await self.publish()
        return JobState.IDLE

    async def publish(self) -> None:
        """Publish the rings if the marks have changed."""
        await self.inventory.work()
        if (marks := self.inventory.marks) != self._published:
            if self._place_catalog is not None:
                await self._place_catalog(marks)
            await update_ring(self._control)
            self._published = marks

    async def _mark(self, drive: DriveId, mark: str) -> None:
        await self.inventory.work()
        if self.inventory.marks.get(drive) != RETIRED:  # An operator can retire it at any time.
            _log.warning("drive_marked" if mark else "drive_unmarked", drive=drive, mark=mark)
            await write_mark(self._control, drive, mark)
            await self.inventory.work()

    async def _advance(self, drive: KnownDrive, absence: Absence) -> Absence:
        """Take the step that is due for a drive, and return its new state."""
        if drive.mark in {OUT, RETIRED}:
            return absence if absence.is_empty else await self._check_empty(drive, absence)
        if not drive.is_node_up or not self._timer.is_stored:
            return absence
        if absence.offline_s < self.inventory.catalog_after_s:
            return Absence(absence.offline_s, await self._lack_of_drives(drive))
        if drive.role == CATALOG_ROLE:  # It has no shards to wait for.
            await self._mark(drive.drive_id, OUT)
            return Absence(absence.offline_s)
        return await self._mark_data_drive(drive, absence)

    async def _lack_of_drives(self, drive: KnownDrive) -> str:
        """Return the obstacle that a count of the drives shows. It needs no new ring, so a short absence stays cheap."""
        if drive.role == CATALOG_ROLE or not (ring := await newest_ring(self._control, DATA_RINGS)):
            return ""
        left = sum(one.role != CATALOG_ROLE and not one.has_failed for one in self.inventory.all())
        scheme = schemes_of(ring).large
        return _TOO_FEW.format(scheme=scheme) if left < scheme.width else ""

    async def _mark_data_drive(self, drive: KnownDrive, absence: Absence) -> Absence:
        if not drive.mark:
            await self._mark(drive.drive_id, CATALOG)
        try:
            # The rebalance could not finish while the new ring has another dead drive.
            dead = [one.drive_id for one in self.inventory.all() if one.cause and one.is_node_up]
            before, after = await self.preview(drive, dead)
        except PlacementError as error:
            return Absence(absence.offline_s, error.message)
        if (scheme := schemes_of(before).large) != schemes_of(after).large:
            obstacle = _TOO_FEW.format(scheme=scheme)
        else:
            obstacle = await self.lack_of_room(before, after)
        if not obstacle and 0 < self.inventory.out_after_s <= absence.offline_s:
            await self._mark(drive.drive_id, OUT)
        return Absence(absence.offline_s, obstacle)

    async def _check_empty(self, drive: KnownDrive, absence: Absence) -> Absence:
        data, catalog = [await newest_ring(self._control, p) for p in (DATA_RINGS, METADATA_RINGS)]
        if data is None or catalog is None or _shares(data).get(drive.slot):
            return absence
        if drive.role != CATALOG_ROLE and not await is_balanced(self._control, data.version):
            return replace(absence, obstacle="")
        if any(member.drive == drive.drive_id for member in catalog.members):
            return replace(
                absence, obstacle="the other drives are too few for its catalog replicas"
            )
        if not self._is_catalog_balanced(catalog.version):
            return replace(absence, obstacle="")
        await cancel_rebuild(self._control, drive.slot)
        _log.info("drive_emptied", directory=drive.name, drive=drive.drive_id)
        return Absence(absence.offline_s, is_empty=True)

    async def preview(self, drive: KnownDrive, others: Iterable[DriveId] = ()) -> tuple[Ring, Ring]:
        """Return the current data ring, and the one without a drive and `others`, which is cached. Raises `PlacementError`."""
        before = await newest_ring(self._control, DATA_RINGS)
        if before is None or all(m.is_draining or m.drive == drive.slot for m in before.members):
            raise PlacementError("no other drive stores data")
        marks = {name: OUT for name, mark in self.inventory.marks.items() if mark != CATALOG}
        marks |= dict.fromkeys([drive.drive_id, *others], OUT)
        self._previews = {k: ring for k, ring in self._previews.items() if k[0] == before.version}
        if (after := self._previews.get(key := (before.version, frozenset(marks)))) is None:
            after = await wanted_ring(self._control, before, RingChange(marks=marks)) or before
        self._previews[key] = after
        return before, after

    async def lack_of_room(self, before: Ring, after: Ring) -> str:
        """Name the drives that have no room for their share of the new ring and the upload margin, or return ""."""
        old, new = _shares(before), _shares(after)
        usages = dict(zip(new, await asyncio.gather(*map(self._usage, new)), strict=True))
        online = {slot: usage for slot, usage in usages.items() if usage is not None}
        counts = await read_drive_counts(self._control)
        # Each drive gives an estimate of the stored bytes. The median ignores drives that also hold other files.
        estimates = [
            (usage.total_bytes - usage.free_bytes) / counts.get(slot, 1) / old[slot]
            for slot, usage in online.items()
            if old.get(slot)
        ]
        stored_bytes, short = median(estimates or [0]), []
        for drive in self.inventory.all():
            if (usage := online.get(drive.slot)) and new[drive.slot] > old.get(drive.slot, 0):
                needed = stored_bytes * (new[drive.slot] - old.get(drive.slot, 0))
                needed = needed * counts.get(drive.slot, 1) + default_reserve_bytes(
                    usage.total_bytes
                )
                short += [] if usage.takes(round(needed)) else [drive.name]
        return f"there is too little free space on {', '.join(short)}" if short else ""

    async def _usage(self, slot: DriveId) -> DriveUsage | None:
        with suppress(KeyError, ObjstoreError, TimeoutError):
            async with asyncio.timeout(_USAGE_S):
                return await self._drives[slot].usage()
        return None


def _shares(ring: Ring) -> Mapping[DriveId, float]:
    """Return the bytes that each drive stores for one byte of large objects."""
    table, data_shards = ring.widest, schemes_of(ring).large.k
    loads = zip(ring.members, table.loads(), strict=True)
    return {member.drive: load / table.partitions_count / data_shards for member, load in loads}
