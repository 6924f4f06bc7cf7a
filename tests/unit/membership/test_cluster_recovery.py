"""`cluster recover` in one process: real catalogs and coordinators, with an external etcd in memory."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from types import SimpleNamespace

import apsw
import msgspec
import pytest

from objstore.cli.cluster import recover as cli
from objstore.clock import SystemClock
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import REMOVED, STORAGE, NodeRecord, list_nodes, record_node
from objstore.drives.directories import DataDirectory
from objstore.membership.control.rebuild import RECOVER, Recovered, Recovery, Seat
from objstore.membership.local.replicas import LocalReplicas
from objstore.membership.recovery import command as cluster_recovery
from objstore.membership.recovery.catalog_copies import ShardLoss
from objstore.membership.recovery.command import (
    PENDING_KEY,
    ClusterRecovery,
    RecoverCommand,
    RecoveryReport,
    ThisNode,
    emptied_partitions,
)
from objstore.membership.recovery.expulsion import EXPELLED
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.model.errors import InvalidArgument, Unavailable
from objstore.rpc.router import Router
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry
from objstore.storage import DriveIdentity
from objstore.storage.layout import QUARANTINE_NAME, replace_identity
from objstore.storage.node_mark import write_node
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import PARTITIONS, make_small, open_nodes
from tests.kit.fakes.router_client import RouterClient

BUCKET = bucket_record()


@pytest.fixture(autouse=True)
def small(monkeypatch):
    make_small(monkeypatch)
    monkeypatch.setattr(cluster_recovery, "_SETTLE_POLL_S", 0.01)


def label(directory, node):
    """Make a directory the drive of a node."""
    directory.mkdir(exist_ok=True)
    replace_identity(directory, DriveIdentity("cluster", node.replica, 0))
    write_node(directory, "cluster", node.name)


async def prepare(group):
    """Register the nodes, add their recovery handlers, and store one object."""
    control = group.nodes[0].control
    await control.put(CLUSTER_KEY, b"cluster")
    for node in group.nodes:
        record = NodeRecord(node.name, node.name, roles=(STORAGE,))
        await record_node(control, node.name, lambda _, record=record: record)
        drive = DriveRecord(node.replica, "/mnt", node=node.name)
        await control.put(DRIVES + node.replica, msgspec.json.encode(drive))
        peers, clock = list(node.links.values()), SystemClock()
        seat = Seat(node.name, None, lambda: asyncio.sleep(0, 3), None)
        home = SimpleNamespace(control=node.control, member_folder=None)
        Recovery(home, group.etcd, peers, clock, seat).register(node.router)
        label(home := group.directory / node.name, node)
        listed = [DataDirectory(home, node.replica, drive=object())]
        sites = SimpleNamespace(clock=clock, listed=listed)
        LocalReplicas(node.node, node.control, sites, PackingPermit(is_granted=True)).register(
            node.router
        )
        local = ThisNode(node.name, node.name, [home, home.with_suffix(".slot")], node.router)
        ClusterRecovery(local, peers, node.control, None).register()
    catalog, kit = group.nodes[0].catalog, CommandKit(BUCKET.bucket_id)
    await BucketRegistry(control, catalog, Ids(os.urandom)).publish(BUCKET, kit.at)
    await catalog.submit(BUCKET, b"old", kit.put(b"old", b"kept"))
    return kit


def play(tmp_path, scenario, count=3):
    async def main():
        async with asyncio.timeout(300), open_nodes(tmp_path, count) as group:
            await scenario(group, await prepare(group))

    asyncio.run(main())


async def recover(node, *without, is_dry_run=False):
    lines = []
    command = RecoverCommand(without, is_dry_run)
    report = await cli.run_recovery(RouterClient(node.router), command, lines.append)
    return report, "\n".join([*lines, *cli.result_lines(report)])


def test_one_survivor_continues_after_an_interrupted_and_a_repeated_recovery(tmp_path, monkeypatch):
    async def fail(*_):
        raise Unavailable("interrupted")

    async def scenario(group, kit):
        survivor, second, third = group.nodes
        with pytest.raises(InvalidArgument, match="n1 responds"):
            await recover(survivor, "n1")
        await third.end()
        with pytest.raises(InvalidArgument, match="nothing to recover"):
            await recover(survivor, "n2")
        await survivor.catalog.submit(BUCKET, b"new", kit.put(b"new", b"needs both nodes"))
        await second.end()
        with pytest.raises(InvalidArgument, match="--without n1"):
            await recover(survivor, "n2")

        report, text = await recover(survivor, "n1", "n2", is_dry_run=True)
        assert (report.forced_partitions, report.lost_nodes) == (PARTITIONS, ("n1", "n2"))
        assert "MAY BE MISSING: writes and deletes" in text
        assert not await survivor.control.list(EXPELLED)

        with monkeypatch.context() as patch:
            patch.setattr(cluster_recovery, "_STEP_S", 0.0)
            patch.setattr(ClusterRecovery, "_assign_leaders", fail)
            with pytest.raises(Unavailable, match="incomplete: interrupted"):
                await recover(survivor, "n1", "n2")
        report, text = await recover(survivor, "n1", "n2")
        assert (report.forced_partitions, report.is_complete) == (PARTITIONS, False)
        assert "The catalog was recovered" in text

        assert (await survivor.catalog.find(BUCKET, b"old")).version.body.data == b"kept"
        records = await list_nodes(survivor.control)
        assert [record.out for record in records.values()] == ["", REMOVED, REMOVED]
        assert {EXPELLED + "n1", EXPELLED + "n2"} <= group.etcd.items.keys()
        assert PENDING_KEY not in group.etcd.items
        await survivor.end()
        await survivor.start()
        await survivor.catalog.submit(BUCKET, b"later", kit.put(b"later", b"alone"))
        assert (await survivor.catalog.usage(BUCKET)).objects == 3

    play(tmp_path, scenario)


def test_buckets_are_usable_after_their_partitions_restart_empty(tmp_path):
    async def scenario(group, kit):
        *lost, survivor = group.nodes
        for node in lost:
            await node.end()
        while not await survivor.control.list("buckets/"):  # noqa: ASYNC110 - the mirror catches up
            await asyncio.sleep(0.01)
        group.members = [survivor]
        report, text = await recover(survivor, "n0", "n1", "n2")
        assert (report.empty_partitions, report.forced_partitions) == (PARTITIONS, 0)
        assert f"LOST: all objects and uploads in {PARTITIONS} metadata partitions" in text
        (problem,) = await emptied_partitions(survivor.control)
        assert f"{PARTITIONS} metadata partitions empty" in problem.text
        await survivor.catalog.submit(BUCKET, b"new", kit.put(b"new", b"x"))
        assert (await survivor.catalog.usage(BUCKET)).objects == 1

    play(tmp_path, scenario, count=4)


@pytest.mark.parametrize("place", ["quarantined", "misplaced", "damaged"])
def test_a_copy_that_is_not_in_service_continues_its_partitions(tmp_path, place):
    """`n3` never had a replica. With a damaged copy, it falls back to an older one."""

    def copy(node, folder, name):
        folder.mkdir(exist_ok=True)
        with closing(apsw.Connection(str(tmp_path / node.name / CATALOG_FILE_NAME))) as file:
            file.execute("VACUUM INTO ?", (str(folder / name),))
        return folder / name

    async def scenario(group, kit):
        first, second, third, survivor = group.nodes
        quarantine = tmp_path / "n3" / QUARANTINE_NAME
        await third.end()
        await first.catalog.submit(BUCKET, b"old", kit.put(b"old", b"earlier"))
        copy(first, quarantine, f"r0-{CATALOG_FILE_NAME}")
        await first.catalog.submit(BUCKET, b"old", kit.put(b"old", b"latest"))
        await first.end()
        await second.end()
        if place == "misplaced":
            label(tmp_path / "n3.slot", second)
            newest = copy(second, tmp_path / "n3.slot", CATALOG_FILE_NAME)
        else:
            newest = copy(second, quarantine, f"r1-{CATALOG_FILE_NAME}")
        if place == "damaged":
            with closing(apsw.Connection(str(newest))) as file, newest.open("r+b") as raw:
                page = file.execute("SELECT rootpage FROM sqlite_schema WHERE name='objects'").get
                raw.seek((page - 1) * file.pragma("page_size"))
                raw.write(b"\xff" * 64)
        group.members = [survivor]
        report, text = await recover(survivor, "n0", "n1", "n2")
        assert (report.empty_partitions, report.forced_partitions) == (0, PARTITIONS)
        assert f"Use the catalog in n3 {newest}" in text
        assert newest.exists() == (place != "misplaced")  # It must not return as a voter.
        found = (await survivor.catalog.find(BUCKET, b"old")).version.body.data
        assert found == (b"earlier" if place == "damaged" else b"latest")
        await survivor.catalog.submit(BUCKET, b"new", kit.put(b"new", b"x"))
        assert (await survivor.catalog.usage(BUCKET)).objects == 2
        for store in survivor.host.stores:
            await store.close()

    play(tmp_path, scenario, count=4)


@pytest.mark.parametrize(
    ("loss", "words"),
    [
        (ShardLoss(by_node={"b": 0}), "No object needs the shards of b."),
        (ShardLoss(objects=9, by_node={"b": 7}, is_estimate=True), "b holds shards of about 7"),
        (ShardLoss(by_node={"b": 0}, uncounted_partitions=2), "UNKNOWN: how many objects in 2"),
        (None, "UNKNOWN: how many objects need"),
    ],
)
def test_the_plan_says_how_certain_its_count_of_lost_objects_is(loss, words):
    plan = RecoveryReport(source="", items=0, not_heard=(), lost_nodes=("b",), shard_loss=loss)
    assert words in "\n".join(cli.plan_lines(plan))


def test_an_older_node_only_rebuilds_etcd(monkeypatch):
    monkeypatch.setattr(cli, "_STARTING_PAUSE_S", 0.0)
    node = SimpleNamespace(router=Router())
    result = Recovered(source="n1", items=3, not_heard=("n2",), backup_at=1_000)
    node.router.register(RECOVER, lambda _: asyncio.sleep(0, result))
    with pytest.raises(Unavailable):
        asyncio.run(recover(node, "n2", is_dry_run=True))
    report, text = asyncio.run(recover(node, "n2"))
    assert not report.is_complete
    for part in ("older release", "only n2 received", "backup of 1970-01-01 00:00:01 UTC"):
        assert part in text


def test_nothing_is_called_complete_while_the_catalog_lacks_a_majority():
    whole = RecoveryReport(source="n1", items=3, not_heard=())
    assert "nothing that was acknowledged is missing" in "\n".join(cli.plan_lines(whole))
    blocked = msgspec.structs.replace(whole, obstacle="a drive is offline")
    assert list(cli.plan_lines(blocked))[-1] == "NOT RECOVERED: a drive is offline."
