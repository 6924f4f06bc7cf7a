"""The drive judge: measures the local drives, and applies the rules of `objstore.storage.slow_drive_rules` to them.

Every process suspends the drives that hang for it. Only the main process judges speed. Its workers and the other nodes get that
verdict with the list of drives.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from objstore.consensus import ReplicaId
from objstore.drive_management.speed_probes import probe_drive, probe_link, retest_drive
from objstore.metadata.scheduling_lag import SchedulingLag
from objstore.model.names import DriveId
from objstore.replication.background import Background, Pending
from objstore.runtime import timeouts
from objstore.runtime.tasks import until_tick
from objstore.storage.drive import Drive
from objstore.storage.posix_drive import PosixDrive
from objstore.storage.slow_drive_rules import (
    REPORT_DELAY_S,
    Costs,
    DriveReport,
    Retest,
    comparable,
    is_hanging,
    judge_speed,
)

if TYPE_CHECKING:
    from objstore.drive_management.monitoring.sleep import DriveSleep
    from objstore.drive_management.remote_drives import ClusterDrives
    from objstore.metadata.replicas.hosting.host import ReplicaHost

__all__ = ["DriveJudge"]

_BUSY_TICK_S: Final = 0.2
_IDLE_TICK_S: Final = 1.0
"""No longer than `stall_s`, so that a call is seen before it can count as stalled."""
_SLOW_CHECK_S: Final = 0.5
"""A health check that takes this long makes the next probes write, although the store is idle."""
_PROBE_ROUNDS: Final = 15
"""The rounds between two probes. While any verdict in the store is about to change, every round has one."""
_OPEN_ROUNDS_MAX: Final = 150
"""Ends the frequent probes if a verdict stays open, because its drive cannot be measured."""

_Reports = Mapping[DriveId, DriveReport]

_log = structlog.get_logger("objstore.drives")


class DriveJudge:
    """Keeps `report`, `is_slow` and the suspension of the local drives current."""

    def __init__(
        self,
        local: Mapping[DriveId, Drive],
        cluster: ClusterDrives | None = None,
        host: ReplicaHost | None = None,
        sleep: DriveSleep | None = None,
    ) -> None:
        """A worker passes no `sleep`."""
        self.cluster = cluster
        self._local = local
        self._host = host
        self._sleep = sleep
        self._lag = SchedulingLag()
        self._probes: dict[PosixDrive | None, Pending[float]] = {}
        """The unfinished probes. None stands for the node's link."""
        self._unprobed_rounds = self._open_rounds = self._probed_work = 0

    async def run(self) -> None:
        round_at_s, self._probes = -inf, {}
        async with Background() as background:
            while True:
                drives = [one for one in self._local.values() if isinstance(one, PosixDrive)]
                remote = {} if self.cluster is None else self.cluster.reports()
                self._judge_stalls(drives, remote)
                if monotonic() >= round_at_s:
                    round_at_s = monotonic() + timeouts.current.latency_round_s - _BUSY_TICK_S / 2
                    self._judge_speed(drives, remote)
                    self._start_probes(drives, [*remote.values()], background)
                self._tell_catalog(drives, remote)
                is_busy = any(drive.report.stalled_s for drive in drives)
                tick_s = _BUSY_TICK_S if is_busy else _IDLE_TICK_S
                await self._lag.sleep(until_tick(min(tick_s, timeouts.current.latency_round_s)))

    def _judge_stalls(self, drives: Sequence[PosixDrive], remote: _Reports) -> None:
        usual = timeouts.current
        stall_s = usual.stall_s + self._lag.allowance_s(monotonic())
        limits = usual._replace(stall_s=stall_s)
        for drive in drives:
            pause_s = max(drive.reads.pause_s, drive.writes.pause_s)
            drive.report = replace(drive.report, stalled_s=drive.stalled_s, pause_s=pause_s)
        for drive in drives:
            is_stalled = drive.report.stalled_s > stall_s
            hangs = is_stalled and is_hanging(drive.report, *_beside(drive, drives, remote), limits)
            if hangs and not drive.is_suspended:
                _log.warning("drive_hangs", drive=drive.drive_id, directory=str(drive.directory))
                drive.suspend("drive hangs")
            elif drive.is_suspended and drive.resume(waits=is_stalled and not hangs):
                _log.info("drive_goes_on", drive=drive.drive_id)

    def _judge_speed(self, drives: Sequence[PosixDrive], remote: _Reports) -> None:
        ended = [key for key, probe in self._probes.items() if probe.has_succeeded]
        probed = {key: self._probes.pop(key).result_now() for key in ended}
        link, measured = probed.get(None, 0.0), {}
        for drive in drives:
            old, probe = drive.report.costs, probed.get(drive, 0.0)
            new = measured[drive] = Costs(
                drive.reads.take_cost(), drive.writes.take_cost(), probe, link
            )
            costs = new._replace(probe=probe or old.probe, link=link or old.link)
            drive.report = replace(drive.report, costs=costs)
        lag_s = self._lag.allowance_s(monotonic())
        for drive in drives if self._sleep else ():
            before = drive.report
            drive.take_report(
                judge_speed(before, measured[drive], *_beside(drive, drives, remote), lag_s)
            )
            if drive.report.slow and not before.slow:
                _log.warning("drive_slow", directory=str(drive.directory), kind=drive.report.slow)
            elif before.slow and not drive.report.slow:
                _log.info("drive_fast_again", directory=str(drive.directory))

    def _start_probes(
        self, drives: Sequence[PosixDrive], remote: Sequence[DriveReport], background: Background
    ) -> None:
        reports = [*(drive.report for drive in drives), *remote]
        self._open_rounds = self._open_rounds + 1 if any(one.rounds for one in reports) else 0
        is_open = 0 < self._open_rounds <= _OPEN_ROUNDS_MAX
        self._unprobed_rounds += 1
        is_due = is_open or self._unprobed_rounds >= _PROBE_ROUNDS
        if not (is_due and drives and len(reports) > 1 and self._sleep) or self._sleep.is_asleep():
            return
        work = self._sleep.work()
        is_active = is_open or work != self._probed_work or any(one.slow for one in reports)
        writes = is_active or any(drive.checks.pause_s > _SLOW_CHECK_S for drive in drives)
        retests = any(one.slow not in {"", "link"} for one in reports)
        for drive in drives:
            drive.checks.pause_s = 0.0
            if drive not in self._probes:
                probe = partial(_probe, drive, writes=writes, retests=retests)
                self._probes[drive] = background.start(probe)
        if self.cluster is not None and None not in self._probes and is_active:
            self._probes[None] = background.start(partial(probe_link, self.cluster.storage_peers()))
        self._unprobed_rounds, self._probed_work = 0, work

    def _tell_catalog(self, drives: Sequence[PosixDrive], remote: _Reports) -> None:
        if self._host is not None:
            limit_s = timeouts.current.stall_s + REPORT_DELAY_S
            reports = {**remote, **{drive.drive_id: drive.report for drive in drives}}
            self._host.avoid(
                {
                    ReplicaId(d.drive_id)
                    for d in drives
                    if d.report.slow or (d.is_suspended and d.stalled_s > limit_s)
                },
                (
                    ReplicaId(d)
                    for d, one in reports.items()
                    if not one.slow and one.stalled_s <= limit_s
                ),
            )


async def _probe(drive: PosixDrive, *, writes: bool, retests: bool) -> float:
    """Return the cost of the general probe. The retest goes into the drive's report first, so one round judges both."""
    cost = await probe_drive(drive, writes=writes)
    retest = await retest_drive(drive) if retests else Retest()
    drive.report = replace(drive.report, retest=retest)
    return cost


def _beside(
    drive: PosixDrive, drives: Sequence[PosixDrive], remote: _Reports
) -> tuple[list[DriveReport], list[DriveReport]]:
    local = {one.drive_id: one.report for one in drives if one is not drive and not one.is_hung}
    return comparable(drive.drive_id, local, remote)
