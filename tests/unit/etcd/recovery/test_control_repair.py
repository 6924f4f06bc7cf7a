"""A rollback of etcd is detected and repaired: no deleted key returns, and no bucket vanishes."""

from __future__ import annotations

import asyncio
import os
import random
from contextlib import suppress

import msgspec
import pytest
from structlog.testing import capture_logs

from objstore.cluster.control import lineage
from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.lineage import REPAIRS, ControlDump, Fork, contains, make_stamp
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.etcd.recovery import rollback_merge as control_merge
from objstore.etcd.recovery.backup_file import recovered_content
from objstore.etcd.recovery.rollback_merge import merge
from objstore.etcd.recovery.rollback_repair import RESOLVE, ControlRepair
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import (
    LeaderAssignment,
    decode_assignments,
)
from objstore.model.errors import Unavailable
from objstore.model.objects import BucketRecord
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.mirror_cluster import mirror_cluster
from tests.kit.fakes.router_client import RouterClient
from tests.kit.fakes.virtual_time import run_in_virtual_time

HISTORIES = int(os.environ.get("OBJSTORE_LINEAGES", "300"))


def bucket(name, number):
    fields = {field.name: "" for field in msgspec.structs.fields(BucketRecord) if field.required}
    fields |= {"name": name, "bucket_id": bytes([number]) * 16, "created": 0}
    if "spread" in fields:
        fields["spread"] = 1
    return control_merge._BUCKET.encode(BucketRecord(**fields))


def repairs(etcd):
    return [key for key in etcd.items if key.startswith(REPAIRS)]


async def lose_changes(cluster):
    """Roll etcd and two nodes back while the node that deleted a key and created a bucket is stopped."""
    knowing, *others = cluster.nodes
    await knowing.mirror.put("iam/ann", b"key")
    await knowing.mirror.put("iam/ben", b"two keys")
    await asyncio.sleep(1)
    dump = await cluster.etcd.dump()
    for node in others:
        await node.stop()
    await knowing.mirror.delete("iam/ann")
    await knowing.mirror.put("iam/ben", b"one key")
    await knowing.mirror.put("buckets/invoices", bucket("invoices", 1))
    await knowing.stop()
    cluster.etcd.restore(*dump)
    for node in others:
        await node.start()
    await asyncio.sleep(1)


@pytest.mark.parametrize("bump", [0, 1_000_000])
def test_a_restored_etcd_is_repaired_by_running_nodes(tmp_path, bump):
    async def scenario():
        async with mirror_cluster(tmp_path) as cluster:
            first, etcd = cluster.nodes[0], cluster.etcd
            await first.mirror.put("iam/ann", b"key")
            revision, items = await etcd.dump()
            await first.mirror.delete("iam/ann")
            await first.mirror.put("buckets/today", b"1")
            await asyncio.sleep(1)
            etcd.restore(revision + bump, items)
            etcd.is_full = True  # delays the repair
            for _ in range(40):
                await asyncio.sleep(0.5)
                for node in cluster.nodes:
                    assert node.values() == {"buckets/today": b"1"}
                    assert node.readiness.problems() == {}
            assert "rolled back" in first.readiness.notices()["rollback"]
            for call in (first.mirror.put("buckets/new", b"1"), first.mirror.get("iam/ann")):
                with pytest.raises(Unavailable, match="rolled back"):
                    await call
            etcd.is_full = False
            await asyncio.sleep(10)
            assert await first.mirror.get("iam/ann") is None
            assert etcd.items["buckets/today"].value == b"1"
            assert all(node.mirror.is_following for node in cluster.nodes)
            assert len(repairs(etcd)) == 1

    run_in_virtual_time(scenario())


@pytest.mark.parametrize("is_cut", [False, True])
@pytest.mark.parametrize("later_writes", [0, 1, 10])
def test_a_node_that_joins_later_repairs_what_a_stale_majority_lost(tmp_path, is_cut, later_writes):
    async def scenario():
        async with mirror_cluster(tmp_path) as cluster:
            knowing, stale, _ = cluster.nodes
            await lose_changes(cluster)
            later = {f"buckets/later-{number}": b"1" for number in range(later_writes)}
            for key, value in later.items():
                await stale.mirror.put(key, value)
            knowing.route.is_cut = is_cut
            await knowing.start()
            await asyncio.sleep(9)
            expected = {"iam/ben": b"one key", "buckets/invoices": bucket("invoices", 1), **later}
            for node in cluster.nodes:
                assert (node.values(), node.readiness.problems()) == (expected, {})
                assert await node.mirror.put("works", b"1")
                assert await node.mirror.delete("works")
                await asyncio.sleep(2)

    with capture_logs() as logs:
        run_in_virtual_time(scenario())
    assert any(line.get("buckets") == ["invoices"] for line in logs)


@pytest.mark.parametrize("keep", ["mirror", "etcd"])
def test_a_conflict_stops_all_nodes_until_the_operator_decides(tmp_path, keep):
    async def scenario():
        async with mirror_cluster(tmp_path) as cluster:
            knowing, stale, _ = cluster.nodes
            await lose_changes(cluster)
            await stale.mirror.put("buckets/invoices", bucket("invoices", 2))
            await knowing.start()
            await asyncio.sleep(30)
            for node in cluster.nodes:
                assert "control" in node.readiness.problems()
                assert "cluster resolve" in node.readiness.notices()["rollback"]
                assert "iam/ann" not in node.values()
            operator = RouterClient((knowing if keep == "mirror" else stale).router)
            listed = await RESOLVE.call(operator, None)
            assert (listed.conflicts, listed.is_resolved) == (["buckets/invoices"], False)
            assert (await RESOLVE.call(operator, keep)).is_resolved
            await asyncio.sleep(10)
            kept, other = (1, 2) if keep == "mirror" else (2, 1)
            name = "invoices-conflict-" + f"{other:02}" * 4
            for node in cluster.nodes:
                assert node.readiness.problems() == {}
                assert node.values()["buckets/invoices"] == bucket("invoices", kept)
                assert node.values()[f"buckets/{name}"] == bucket(name, other)
            assert (await RESOLVE.call(operator, keep)).conflicts == []

    run_in_virtual_time(scenario())


def test_epochs_and_the_feature_level_never_fall():
    def state(level, coordinator, *leaders):
        assignments = control_merge._ASSIGNMENTS.encode(
            tuple(LeaderAssignment(*each) for each in leaders)
        )
        values = {"level": level, "steward": coordinator, "metadata/leaders": assignments}
        return ControlDump.of(9, [Item(key, value, 9) for key, value in values.items()])

    mirror = state(b"10", b"x", (7, "a"), (2, "a"), (5, "a"), (1, "a"))
    etcd = state(b"9", b"y", (3, "b"), (4, "b"), (5, "b"), (1, "a"))
    writes, conflicts = merge(mirror, etcd, Fork(5, 5))
    leaders = [(each.epoch, each.leader) for each in decode_assignments(writes["metadata/leaders"])]
    assert leaders == [(7, "a"), (4, "b"), (6, "b"), (1, "a")]
    assert (writes["level"], writes["steward"], conflicts) == (b"10", None, [])


# --- seeded histories of the pure logic


class History:
    """Random writes by several sessions, with restarts, other tenants and compaction."""

    def __init__(self, seed, *, has_old_nodes=False):
        self.rng = random.Random(seed)
        self.etcd = MemoryEtcd()
        self._has_old_nodes = has_old_nodes
        self.reconnect()

    def reconnect(self):
        self._sessions = [self.rng.randbytes(8).hex() for _ in range(3)]

    def state(self):
        return ControlDump(self.etcd.revision, dict(self.etcd.items))

    async def write(self, count):
        """Return the keys that were changed."""
        changed, rng = set(), self.rng
        for _ in range(count):
            if rng.random() < 0.2:
                self.reconnect()
            self.etcd.revision += rng.choice([0, 0, 0, 7])
            key = f"{rng.choice(['iam', 'buckets'])}/{rng.randrange(12)}"
            is_delete = key in self.etcd.items and rng.random() < 0.4
            stamp = make_stamp(rng.choice(self._sessions), self.state().sessions, key * is_delete)
            if self._has_old_nodes and rng.random() < 0.5:
                stamp = None
            if is_delete:
                await self.etcd.remove(key, stamp=stamp)
            else:
                await self.etcd.put(key, b"%d" % rng.randrange(3), stamp=stamp)
            changed.add(key)
        return changed

    async def recover(self):
        content = recovered_content({key: item.value for key, item in self.etcd.items.items()})
        self.etcd.restore(1, [])
        for key, value in (content | {CLUSTER_KEY: b"cluster"}).items():
            await self.etcd.put(key, value)
        self.reconnect()


def values(state):
    return {key: item.value for key, item in state.items.items() if not key.startswith("cluster/")}


def test_no_history_without_a_rollback_raises_an_alarm(monkeypatch):
    monkeypatch.setattr(lineage, "SESSIONS_KEPT", 8)

    async def scenario(seed):
        history = History(seed, has_old_nodes=seed % 2)
        await history.etcd.put(CLUSTER_KEY, b"cluster")
        earlier = []
        for _ in range(10):
            earlier.append(history.state())
            await (history.recover() if history.rng.random() < 0.1 else history.write(4))
            state = history.state()
            assert all(contains(state, each) for each in earlier), seed
            assert len(state.sessions) <= 9

    async def all_seeds():
        for seed in range(HISTORIES):
            await scenario(seed)

    run_in_virtual_time(all_seeds())


async def roll_back_and_repair(history):
    rng, etcd = history.rng, history.etcd
    await history.write(rng.randrange(1, 20))
    base = history.state()
    lost = await history.write(1)
    partial_mirror = history.state()
    lost |= await history.write(rng.randrange(6))
    mirror = history.state()
    etcd.restore(base.revision + rng.choice([0, 0, 3, 1000]), base.items.values())
    history.reconnect()
    later = await history.write(rng.choice([0, 1, 6]))
    stale = history.state()
    assert contains(stale, base)
    assert not contains(stale, mirror)
    assert not contains(stale, partial_mirror)
    assert not (later and contains(mirror, stale))

    repair = ControlRepair(etcd)
    is_done = await repair.repair(mirror)
    repaired, ours, theirs = values(history.state()), values(mirror), values(stale)
    for key in ours.keys() | theirs.keys():
        if key not in lost & later:
            assert repaired.get(key) == (ours if key in lost else theirs).get(key)
        elif key.startswith("buckets/"):
            assert key in repaired
        else:
            assert (key in repaired) == (key in ours and key in theirs)
    conflicts = {
        key for key in lost & later & ours.keys() & theirs.keys() if ours[key] != theirs[key]
    }
    assert is_done == (not conflicts)
    if is_done:
        history.reconnect()
        await history.write(rng.randrange(4))
        assert all(
            contains(history.state(), each) for each in (base, partial_mirror, mirror, stale)
        )
    return is_done


def test_every_rollback_is_detected_and_merged():
    async def all_seeds():
        for seed in range(HISTORIES):
            history = History(seed)
            await history.etcd.put(CLUSTER_KEY, b"cluster")
            try:
                _ = await roll_back_and_repair(history) and await roll_back_and_repair(history)
            except AssertionError as error:
                raise AssertionError(f"seed {seed}") from error

    with capture_logs():
        run_in_virtual_time(all_seeds())


def test_a_rollback_of_unstamped_writes_is_found_by_the_items():
    base = [Item(CLUSTER_KEY, b"cluster", 2), Item("iam/ann", b"key", 3)]
    mirror = ControlDump.of(5, [base[0], Item("buckets/a", b"1", 5)])
    assert not contains(ControlDump.of(3, base), mirror)
    assert not contains(ControlDump.of(1000, base), mirror)
    recovered = [Item(RECOVERIES_KEY, b"1", 2), Item(CLUSTER_KEY, b"cluster", 3)]
    assert contains(ControlDump.of(3, recovered), mirror)


@pytest.mark.parametrize("seed", range(int(os.environ.get("OBJSTORE_MIRROR_RUNS", "4"))))
def test_restarts_cuts_and_outages_raise_no_alarm(tmp_path, seed):
    async def scenario():
        rng = random.Random(seed)
        async with mirror_cluster(tmp_path) as cluster:
            etcd = cluster.etcd
            for step in range(40):
                node, draw = rng.choice(cluster.nodes), rng.random()
                if draw < 0.15:
                    await (node.stop() if node.is_running else node.start())
                elif draw < 0.3:
                    node.route.is_cut = not node.route.is_cut
                elif draw < 0.4:
                    etcd.go()
                    await asyncio.sleep(rng.random() * 3)
                    etcd.come()
                elif draw < 0.5:
                    etcd.revision += 5
                    etcd.compact()
                elif node.is_running:
                    key = f"iam/{rng.randrange(4)}"
                    with suppress(Unavailable):
                        await (
                            node.mirror.delete(key)
                            if draw < 0.7
                            else node.mirror.put(key, b"%d" % step)
                        )
                await asyncio.sleep(rng.choice([0, 0.1, 2]))
                assert not any(each.readiness.notices().get("rollback") for each in cluster.nodes)
            for node in cluster.nodes:
                node.route.is_cut = False
                await (asyncio.sleep(0) if node.is_running else node.start())
            await asyncio.sleep(20)
            for node in cluster.nodes:
                assert node.values() == values(ControlDump(0, etcd.items))
                assert node.readiness.problems() == node.readiness.notices() == {}
            assert repairs(etcd) == []

    run_in_virtual_time(scenario())
