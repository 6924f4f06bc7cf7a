"""A node whose logs are shorter than what it acknowledged, or that lacks shards after a crash, has its drives rebuilt."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.consensus import Membership
from objstore.jobs.healing.rebuild import mark_for_rebuild, marked_for_rebuild
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.hosting.discard_check import ReplicaProgress
from objstore.metadata.replicas.log import LogEnd
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import DriveUnavailable, ShardMissing
from objstore.model.objects import Scheme
from objstore.node_management.local import drive_rollback
from objstore.rpc.router import Router
from tests.kit.fakes.router_client import RouterClient


@pytest.mark.parametrize(
    ("entry", "led_entry", "marked"),
    [(6, 5, ["s1", "s2"]), (7, 4, ["s1", "s2"]), (7, 5, []), (8, 6, [])],
)
def test_only_a_log_that_went_backwards_causes_a_rebuild(
    play, monkeypatch, entry, led_entry, marked
):
    """The node acknowledged entry 7 of partition 3, and committed entry 5 as the leader of partition 4."""

    async def read_progress(_host, partitions):
        return dict.fromkeys(partitions, ReplicaProgress(9, {"own": 7, "other": 9}))

    async def scenario(control):
        host = SimpleNamespace(voted_by=lambda _: [3, 4], is_serving=lambda p: p == 3)
        leader, older_node = Router(), Router()
        drive_rollback.register_acknowledged(leader, host, {"own": {3: 2, 4: 5}})
        logs = {
            "own": {3: LogEnd(1, entry, Membership(())), 4: LogEnd(1, led_entry, Membership(()))}
        }
        peers = [RouterClient(older_node), RouterClient(leader)]
        await drive_rollback.rebuild_if_rolled_back(control, peers, logs, ["s1", "s2"])
        assert await marked_for_rebuild(control) == marked

    monkeypatch.setattr(drive_rollback, "read_progress", read_progress)
    play(scenario, 1)


@pytest.mark.parametrize(
    ("errors", "event", "marked"),
    [
        ({}, "", []),
        ({"s1": ShardMissing}, "", ["s1", "s2"]),
        ({"s1": ShardMissing, "r1": DriveUnavailable}, "no leader at first", ["s1", "s2"]),
        ({"s1": ShardMissing}, "clean shutdown", []),
        ({"s1": ShardMissing}, "deleted meanwhile", []),
        ({"s1": ShardMissing}, "already rebuilding", ["s1"]),
        ({"s1": DriveUnavailable, "r1": ShardMissing}, "", []),
        (dict.fromkeys(("s1", "r1", "r2"), ShardMissing), "unrecoverable", []),
    ],
)
def test_only_a_missing_local_shard_causes_a_rebuild_after_a_crash(play, errors, event, marked):
    """The node has the drives s1 and s2. One object has its copies on s1, r1 and r2."""
    extent = SimpleNamespace(
        data_id=bytes(16), part=0, ring_version=1, blocks_count=1, scheme=Scheme(1, 2), misplaced=()
    )
    reads = []

    async def readable(partition, _after, *, limit):
        reads.append(partition)
        is_first = reads.count(partition) == 1
        if is_first and event == "no leader at first":
            raise DriveUnavailable
        has_object = partition == 3 and (is_first or event != "deleted meanwhile")
        return [Reference(extent)] * has_object, None

    def drive(slot):
        async def stat(_shard):
            if slot in errors:
                raise errors[slot]

        return SimpleNamespace(stat=stat)

    async def scenario(control):
        drives = {slot: drive(slot) for slot in ("s1", "s2", "r1", "r2")}
        rings = SimpleNamespace(
            catch_up=lambda _: asyncio.sleep(0), homes=lambda *_: ("r1", "s1", "r2")
        )
        local = SimpleNamespace(
            was_interrupted=event != "clean shutdown",
            drives={"s1", "s2"},
            listed=[SimpleNamespace(slot=slot, drive=drives[slot]) for slot in ("s1", "s2")],
        )
        if event == "already rebuilding":
            await mark_for_rebuild(control, "s1")
        catalog = SimpleNamespace(readable=readable)
        job = drive_rollback.RollbackCheck(control, catalog, drives, rings, local)
        job.interval_s = 0
        for _ in range(4 * PARTITIONS_COUNT):
            await job.work()
        assert await marked_for_rebuild(control) == marked
        assert reads.count(0) <= 2, "the check ends"

    play(scenario, 1)
