"""Leader assignment by the local coordinator, over real replica stores."""

from __future__ import annotations

import asyncio
import time

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.local_coordinator import LocalCoordinator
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


def test_working_voters_stay_until_their_replacements_vote(tmp_path, monkeypatch):
    """A drive that the ring no longer names is not lost. Removing its voters first would lower the redundancy."""
    counts, on_report = set(), LocalCoordinator.on_report

    def observe(keeper, *report):
        counts.update(len(members.voters) for members in keeper._voters.values())
        on_report(keeper, *report)

    monkeypatch.setattr(LocalCoordinator, "on_report", observe)

    async def scenario():
        async with open_group(tmp_path) as group, asyncio.timeout(120):
            keeper, others = group.keeper, ("d3", "d4", "d5")
            for name in others:
                keeper.add(group.open(name))
            keeper.want(group.wanted(others))
            while not counts or keeper.unaligned() or 4 not in counts:
                await keeper.wait_for_change(0.1)

    asyncio.run(scenario())
    assert min(counts) == 3
