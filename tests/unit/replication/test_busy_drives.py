"""Writes on drives that serve one request at a time, like hard disks, in virtual time."""

from __future__ import annotations

import asyncio
import math

import pytest

from objstore.model.errors import QuorumNotReached
from objstore.model.objects import Scheme
from tests.kit.fakes.faulty_drive import FaultyDrive
from tests.kit.fakes.virtual_time import run_in_virtual_time

UPLOADS_COUNT = 200


class QueueingDrive(FaultyDrive):
    def __init__(self, inner, service_s):
        super().__init__(inner, [])
        self.service_s = service_s
        self._head = asyncio.Lock()

    async def write(self, shards):
        async with self._head:
            await (asyncio.Event().wait() if self.is_hung else asyncio.sleep(self.service_s))
            await super().write(shards)

    @property
    def is_hung(self):
        return math.isinf(self.service_s)


def upload_all(world, body, data_id, service_s):
    """Start many uploads at once, and return their extents or errors."""
    for (name, inner), seconds in zip(world.inner.items(), service_s, strict=True):
        world.drives[name] = QueueingDrive(inner, seconds)

    async def story():
        async with world.store() as store:
            writes = (store.write(data_id, part, body(b"x" * 100)) for part in range(UPLOADS_COUNT))
            return await asyncio.gather(*writes, return_exceptions=True)

    return run_in_virtual_time(story())


def test_long_queues_on_all_drives_cause_no_handoff_and_leave_nothing_to_repair(
    world, body, data_id
):
    """The last upload waits for about 8 seconds, and the drives differ in speed."""
    world = world(Scheme(2, 2), 6)
    extents = upload_all(world, body, data_id, [0.04, 0.045, 0.05, 0.05, 0.055, 0.06])
    assert [extent.misplaced for extent in extents] == [()] * UPLOADS_COUNT
    assert sum(drive.counts["write"] for drive in world.drives.values()) == 4 * UPLOADS_COUNT


def test_hung_drives_among_busy_ones_are_still_replaced_by_handoff(world, body, data_id):
    world = world(Scheme(2, 2), 6)
    extents = upload_all(world, body, data_id, [math.inf] * 2 + [0.04] * 4)
    assert not [extent for extent in extents if isinstance(extent, Exception)]
    assert any(entry.drive for extent in extents for entry in extent.misplaced)


@pytest.mark.parametrize("service_s", [0.5, math.inf])
def test_deadline_holds_however_busy_the_drives_are(world, body, data_id, service_s):
    world = world(Scheme(1, 2), 3)
    results = upload_all(world, body, data_id, [service_s] * 3)
    stored = [result for result in results if not isinstance(result, QuorumNotReached)]
    assert len(stored) <= 30 / service_s


@pytest.mark.parametrize(("size_mib", "late_count"), [(4, 1), (12, 0)])
def test_a_large_shard_gets_more_time_before_it_is_left_to_repair(
    world, body, data_id, size_mib, late_count
):
    """One drive needs a second, which is slow for 4 MiB but not for 12 MiB."""
    world = world(Scheme(1, 2), 3)
    for (name, inner), seconds in zip(world.inner.items(), [0.01, 0.01, 1], strict=True):
        world.drives[name] = QueueingDrive(inner, seconds)

    async def story():
        async with world.store(block_bytes=4 << 20) as store:
            return await store.write(data_id, 0, body(bytes(size_mib << 20), is_announced=True))

    assert len(run_in_virtual_time(story()).misplaced) == late_count
