"""The drive judge with real drives and probes. Only the latency of the system calls is simulated."""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

from objstore.drive_management.monitoring.slow_drive_detection import DriveJudge
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.operating_system.clock import SystemClock
from objstore.runtime.tasks import background
from objstore.storage.layout import DriveIdentity, format_drive
from objstore.storage.posix_drive import DriveSettings, PosixDrive
from objstore.storage.slow_drive_rules import DriveReport
from tests.kit.waiting import until

AWAKE = SimpleNamespace(is_asleep=lambda: False, work=lambda: 0)
SYNC_S = 0.06
"""A small write syncs twice, which makes the drive slow. The general probe spreads one sync over 2 MiB, and passes."""


def open_drive(directory):
    format_drive(directory, DriveIdentity("store", DriveId(directory.name), Instant(1)))
    settings = DriveSettings(threads=2, reserve_bytes=0)
    return PosixDrive.open(directory, cluster_id="store", clock=SystemClock(), settings=settings)


def test_a_drive_with_slow_syncs_stays_slow_until_they_are_fast(
    tmp_path, monkeypatch, set_timeouts
):
    set_timeouts(latency_round_s=0.01)
    slow_syncs, delay = [], SimpleNamespace(seconds=SYNC_S)

    def sync(descriptor):
        if Path(f"/proc/self/fd/{descriptor}").readlink().is_relative_to(tmp_path / "a"):
            slow_syncs.append(descriptor)
            time.sleep(delay.seconds)

    async def story():
        with ExitStack() as stack:
            drives = [stack.enter_context(closing(open_drive(tmp_path / name))) for name in "abc"]
            monkeypatch.setattr(os, "fsync", sync)
            monkeypatch.setattr(os, "fdatasync", sync)
            slow = drives[0]
            slow.take_report(DriveReport(slow="write"))

            async def is_cleared():
                return not slow.is_slow

            async def was_probed_often():
                return len(slow_syncs) > 15 or not slow.is_slow

            judge = DriveJudge({one.drive_id: one for one in drives}, sleep=AWAKE)
            async with background(judge.run):
                await until(was_probed_often)
                assert slow.report.slow == "write"
                delay.seconds = 0.0
                await until(is_cleared)

    asyncio.run(story())
