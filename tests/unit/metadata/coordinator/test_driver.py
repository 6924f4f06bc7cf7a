"""The steward's work where etcd does not do what it is told."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from objstore.metadata.coordinator import driver as steward_driver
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


def test_a_write_that_etcd_dropped_is_made_again(tmp_path, monkeypatch):
    """A drive that failed took etcd's leader along: nobody was named to lead the catalogue for six seconds."""
    monkeypatch.setattr(steward_driver, "WRITE_S", 0.1)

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
