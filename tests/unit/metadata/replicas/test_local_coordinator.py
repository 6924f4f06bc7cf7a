"""Leader assignment by the local coordinator, over real replica stores."""

from __future__ import annotations

import asyncio
import time

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.store import ReplicaStore
from tests.kit.catalogues.replica_group import open_group


def test_failover_finishes_on_drives_slower_than_its_initial_timeout(
    tmp_path, monkeypatch, set_timeouts
):
    """A failover needs several commits. Replacing its leader at a fixed interval would restart it forever."""
    work = ReplicaStore._work

    def slow_work(store, now):
        time.sleep(0.1)
        work(store, now)

    monkeypatch.setattr(ReplicaStore, "_work", slow_work)
    set_timeouts(takeover_s=0.1)

    async def scenario():
        async with open_group(tmp_path) as group, asyncio.timeout(120):
            while (serving := len(list(group.keeper.scans()))) < PARTITIONS_COUNT:
                await group.keeper.wait_for_change(1.0)
            return serving

    assert asyncio.run(scenario()) == PARTITIONS_COUNT
