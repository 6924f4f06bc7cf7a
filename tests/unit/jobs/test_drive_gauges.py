"""What each drive answered last is shown, and a drive without an answer as one that is not in service."""

from __future__ import annotations

import asyncio

from objstore.jobs.monitoring.gauges import DriveGauges
from objstore.model.errors import DriveUnavailable
from objstore.model.names import DriveId
from objstore.storage.drive import DriveUsage


class Drive:
    """Answers with its room, or that it is gone."""

    def __init__(self, usage):
        self._usage = usage

    async def usage(self):
        if self._usage is None:
            raise DriveUnavailable("gone")
        return self._usage


def read(job, name):
    return {gauge.name: gauge for gauge in job.gauges()}[name].read()


def test_a_drive_that_is_away_holds_up_no_other():
    """Whoever watches the drives must see which one is gone, and the room on the rest."""
    usage = DriveUsage(*range(100, 106))
    gauges = DriveGauges({DriveId("a"): Drive(usage), DriveId("b"): Drive(None)})
    assert read(gauges, "objstore_drive_up") == {}
    asyncio.run(gauges.work())
    assert read(gauges, "objstore_drive_up") == {"a": 1.0, "b": 0.0}
    assert read(gauges, "objstore_drive_free_bytes") == {"a": usage.free_bytes, "b": 0}


def test_errors_of_a_drive_stay_counted_when_it_is_gone():
    """A drive that gives errors is about to die; afterwards they say why it did."""
    drive = Drive(DriveUsage(*range(100, 106), errors_count=3))
    gauges = DriveGauges({DriveId("a"): drive})
    asyncio.run(gauges.work())
    drive._usage = None
    asyncio.run(gauges.work())
    assert (read(gauges, "objstore_drive_up"), read(gauges, "objstore_drive_errors")) == (
        {"a": 0},
        {"a": 3},
    )


def test_remote_drive_with_much_space_is_polled_again_when_a_local_one_fills_up():
    """Drives tend to fill up together. The catalog must learn of remote ones, and the gauges show only local ones."""
    ample, full = DriveUsage(1 << 40, 1 << 40, 100, 0, 0, 0), DriveUsage(1 << 40, 0, 100, 0, 0, 0)
    local, remote, low = Drive(ample), Drive(ample), []
    remote.drive_id = "b2"
    gauges = DriveGauges({"a": local}, {"a": local, "b": remote}, low.append)
    asyncio.run(gauges.work())
    remote._usage = full
    asyncio.run(gauges.work())
    assert low == [set(), set()]
    local._usage = full
    asyncio.run(gauges.work())
    asyncio.run(gauges.work())
    assert low[-1] == {"b2"}
    assert read(gauges, "objstore_drive_free_bytes") == {"a": 0}
