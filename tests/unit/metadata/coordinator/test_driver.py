"""The coordinator driver with an etcd that drops writes."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from objstore.metadata.coordinator import driver as driver_module
from objstore.metadata.coordinator.driver import CoordinatorDriver
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd


class Electing(MemoryEtcd):
    """Drops the first write, as etcd does while it has no leader."""

    is_electing = True

    async def put(self, *arguments, **options):
        if self.is_electing:
            self.is_electing = False
            await asyncio.Event().wait()
        return await super().put(*arguments, **options)


def test_write_dropped_by_etcd_is_retried(tmp_path, monkeypatch):
    """If a drive failure takes down etcd's leader, partitions must not stay leaderless until etcd times out."""
    monkeypatch.setattr(driver_module, "WRITE_S", 0.1)

    async def scenario():
        async with following(tmp_path, Electing()) as control:
            driver = CoordinatorDriver(
                control, "a", layout=lambda: None, has_failed=None, clock=float
            )
            is_coordinator = asyncio.Event()

            async def duty(_store):
                is_coordinator.set()

            async with asyncio.TaskGroup() as group:
                work = group.create_task(driver.run([duty]))
                await is_coordinator.wait()
                work.cancel()
            with suppress(asyncio.CancelledError):
                await work

    asyncio.run(scenario())
