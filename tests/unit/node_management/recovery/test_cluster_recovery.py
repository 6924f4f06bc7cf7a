"""`cluster recover` in one process: real catalogs and coordinators, with an external etcd in memory."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing, nullcontext
from contextvars import ContextVar
from itertools import count
from types import SimpleNamespace

import apsw
import msgspec
import pytest

from objstore.cli.cluster import recover as cli
from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import (
    DRAINED,
    NODES,
    REMOVED,
    STORAGE,
    NodeRecord,
    list_nodes,
    record_node,
)
from objstore.cluster.stored_rings import DATA_RINGS, ring_key
from objstore.drive_management.directories import DataDirectory
from objstore.etcd.mirror.messages import Position
from objstore.etcd.recovery.rebuild import RECOVER, RECOVERY_STATE, LocalEtcd, Recovered, Recovery
from objstore.etcd.recovery.rebuild_rules import RecoveryState
from objstore.health.voter_survey import led_in
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.model.errors import InvalidArgument, Unavailable
from objstore.node_management.local.replicas import LocalReplicas
from objstore.node_management.recovery import command as cluster_recovery
from objstore.node_management.recovery.command import (
    PENDING_KEY,
    ClusterRecovery,
    RecoverCommand,
    RecoveryReport,
    ThisNode,
    emptied_partitions,
)
from objstore.node_management.recovery.expulsion import EXPELLED
from objstore.node_management.recovery.plan import NodeSurvey
from objstore.node_management.recovery.report import ShardLoss
from objstore.operating_system.clock import SystemClock
from objstore.placement import Member, assign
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


def serve_recovery(group, node):
    peers, clock = list(node.links.values()), SystemClock()
    local_etcd = LocalEtcd(
        node.name, None, lambda: asyncio.sleep(0, 3), lambda: nullcontext(group.etcd), lambda: False
    )
    home = SimpleNamespace(control=node.control, member_folder=None, join=lambda: None)
    Recovery(home, group.etcd, peers, clock, local_etcd).register(node.router)
    label(home := group.directory / node.name, node)
    listed = [DataDirectory(home, node.replica, drive=object())]
    sites = SimpleNamespace(clock=clock, listed=listed)
    permit = PackingPermit(is_granted=True)
    LocalReplicas(node.node, node.control, sites, permit).register(node.router)
    local = ThisNode(node.name, node.name, [home, home.with_suffix(".slot")], node.router)
    node.recovery = ClusterRecovery(local, peers, node.control, None)
    node.recovery.register()


async def prepare(group):
    """Register the nodes, add their recovery handlers, and store one object."""
    control = group.nodes[0].control
    await control.put(CLUSTER_KEY, b"cluster")
    for node in group.nodes:
        record = NodeRecord(node.name, node.name, roles=(STORAGE,))
        await record_node(control, node.name, lambda _, record=record: record)
        drive = DriveRecord(node.replica, "/mnt", node=node.name)
        await control.put(DRIVES + node.replica, msgspec.json.encode(drive))
        serve_recovery(group, node)
    catalog, kit = group.nodes[0].catalog, CommandKit(BUCKET.bucket_id)
    await BucketRegistry(control, catalog, Ids(os.urandom)).publish(BUCKET, kit.at)
    await catalog.submit(BUCKET, b"old", kit.put(b"old", b"kept"))
    # A majority acknowledges the write, but the tests need it on whichever node survives.
    board = group.nodes[0].node.replication_status
    while True:
        led = led_in(await board.collect())
        if len(led) == PARTITIONS and all(set(h.voters) == set(h.complete) for h in led.values()):
            return kit


def play(tmp_path, scenario, count=3, members_count=3):
    async def main():
        async with (
            asyncio.timeout(300),
            open_nodes(tmp_path, count, members_count=members_count) as group,
        ):
            await scenario(group, await prepare(group))

    asyncio.run(main())


async def recover(node, *without, is_dry_run=False, discards=False):
    lines = []
    command = RecoverCommand(without, is_dry_run, discards)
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


class Interruption:
    """Stops a recovery before its nth step. A step is a write to etcd, or a call to a node that changes something."""

    READS = ("recovery.survey", "recovery.plan_etcd", "recovery.count", "control.export")

    def __init__(self, monkeypatch, group, steps_count):
        self.reached = asyncio.Event()
        self._left = steps_count
        self._is_watched = ContextVar("is_watched", default=False)
        survivor = group.nodes[0]
        for owner in (group.etcd, survivor.etcd):
            for name in ("put", "remove"):
                monkeypatch.setattr(owner, name, self._guarded(getattr(owner, name), self._is_step))
        handle = self._guarded(survivor.router.handle, lambda method: method not in self.READS)
        monkeypatch.setattr(survivor.router, "handle", handle)

    @staticmethod
    def _is_step(key):
        """The other items of a rebuild are all alike."""
        return key.startswith(("recovery/", "expelled/", "cluster/", "metadata/leaders", NODES))

    def _guarded(self, call, is_step):
        async def step(name, *arguments, **options):
            self._left -= 1
            if self._left < 0:
                self.reached.set()
                await asyncio.Event().wait()
            return await call(name, *arguments, **options)

        def guarded(name, *arguments, **options):
            is_counted = self._is_watched.get() and is_step(name) and name != "cluster.recover"
            return (step if is_counted else call)(name, *arguments, **options)

        return guarded

    async def run(self, node, *without):
        """Return whether the recovery was interrupted before it ended."""

        async def watched():
            self._is_watched.set(True)
            await recover(node, *without)

        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(watched()), group.create_task(self.reached.wait())]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
        await node.recovery.close()
        self._left = float("inf")
        return self.reached.is_set()


def start_replacement(monkeypatch, link):
    """Let a node with empty directories respond at the address of a lost one."""
    router = Router()
    survey = NodeSurvey(link.address, f"new-{link.address}", {})
    router.register(cluster_recovery.SURVEY, lambda _: asyncio.sleep(0, survey))
    router.register(RECOVERY_STATE, lambda _: asyncio.sleep(0, RecoveryState(address=link.address)))
    monkeypatch.setattr(link, "_router", lambda: router)
    monkeypatch.setattr(link, "control_position", (), raising=False)


async def register_replacements(group, lost):
    """Do what the replacements do as soon as etcd serves. The ring then has the lost drives under the new node IDs."""
    for node in lost:
        record = NodeRecord(f"new-{node.name}", node.name, roles=(STORAGE,))
        await record_node(group.etcd, record.node_id, lambda _, record=record: record)
        await group.etcd.remove(NODES + node.name)
        await group.etcd.remove(DRIVES + node.replica)
    group.members[1:] = [SimpleNamespace(name=f"new-{n.name}", replica=n.replica) for n in lost]
    await group.publish(group.nodes[0].control)


@pytest.mark.system
@pytest.mark.parametrize("has_replacements", [False, True], ids=["alone", "replaced"])
@pytest.mark.parametrize("is_etcd_lost", [False, True], ids=["etcd works", "etcd lost"])
def test_a_recovery_completes_after_an_interruption_at_any_step(
    tmp_path, monkeypatch, is_etcd_lost, has_replacements
):
    outcomes = []

    async def scenario(group, kit):
        survivor, *lost = group.nodes
        for node in lost:
            await node.end()
            if has_replacements:
                start_replacement(monkeypatch, survivor.links[node.name])
        if is_etcd_lost:
            await lose_etcd(group)
        interruption = Interruption(monkeypatch, group, len(outcomes))
        outcomes.append(await interruption.run(survivor, "n1", "n2"))
        has_begun = is_etcd_lost or PENDING_KEY in group.etcd.items or not outcomes[-1]
        if has_replacements and has_begun and CLUSTER_KEY in group.etcd.items:
            await register_replacements(group, lost)

        report, text = await recover(survivor, "n1", "n2")
        assert (report.forced_partitions, report.empty_partitions) == (PARTITIONS, 0), text
        assert report.not_heard == (("n1", "n2") if is_etcd_lost else ())
        assert ("An earlier run completed" in text) == (not outcomes[-1])
        stored = {key for key in group.etcd.items if key.startswith((EXPELLED, PENDING_KEY))}
        assert stored == {EXPELLED + "n1", EXPELLED + "n2"}
        assert (await survivor.catalog.find(BUCKET, b"old")).version.body.data == b"kept"
        await survivor.catalog.submit(BUCKET, b"new", kit.put(b"new", b"x"))

    for number in count():
        (folder := tmp_path / str(number)).mkdir()
        play(folder, scenario)
        if not outcomes[-1]:
            break
    assert len(outcomes) > 10


async def lose_etcd(group):
    """Empty etcd, and wait until the running nodes have noticed."""
    mirrors = [node.control for node in group.nodes if node.node is not None]
    for mirror in mirrors:
        await mirror.reach(Position(0, 0, group.etcd.revision))
    group.etcd.restore(1, [])
    while any(mirror.is_following for mirror in mirrors):  # noqa: ASYNC110 - a mirror has no such event
        await asyncio.sleep(0.01)


def test_nodes_that_return_after_an_interrupted_rebuild_are_not_expelled(tmp_path):
    async def scenario(group, _kit):
        await lose_etcd(group)
        for key in (RECOVERIES_KEY, EXPELLED + "n1", PENDING_KEY):
            await group.etcd.put(key, b"1")
        for link in group.nodes[0].links.values():
            link.control_position = ()
        report, _ = await recover(group.nodes[0])
        assert report.is_complete
        assert not {EXPELLED + "n1", PENDING_KEY} & group.etcd.items.keys()

    play(tmp_path, scenario)


def test_a_repeated_command_waits_for_the_run_of_a_killed_one(tmp_path, monkeypatch):
    async def scenario(group, _kit):
        survivor, *lost = group.nodes
        for node in lost:
            await node.end()
        reached, resume = asyncio.Event(), asyncio.Event()
        assign = ClusterRecovery._assign_leaders

        async def pause(*arguments):
            reached.set()
            await resume.wait()
            await assign(*arguments)

        monkeypatch.setattr(ClusterRecovery, "_assign_leaders", pause)
        async with asyncio.TaskGroup() as tasks:
            killed = tasks.create_task(recover(survivor, "n1", "n2"))
            await reached.wait()
            killed.cancel()
        asyncio.get_running_loop().call_later(0.05, resume.set)
        report, text = await recover(survivor, "n1", "n2")
        assert (report.forced_partitions, report.is_complete) == (PARTITIONS, False)
        assert "An earlier run completed this recovery" in text

    play(tmp_path, scenario)


async def drain_and_stop(group, node):
    await record_node(node.control, node.name, lambda r: msgspec.structs.replace(r, out=DRAINED))
    await group.nodes[-1].control.reach(Position(0, 0, group.etcd.revision))
    await node.end()


@pytest.mark.parametrize("is_etcd_lost", [False, True], ids=["etcd works", "etcd lost"])
def test_the_catalog_of_a_drained_node_is_dropped_only_on_request(tmp_path, is_etcd_lost):
    async def scenario(group, _kit):
        drained, survivor = group.nodes
        await drain_and_stop(group, drained)
        if is_etcd_lost:
            await lose_etcd(group)
        refusal = f"n0 is drained.* replica of {PARTITIONS} metadata partitions.*cluster remove n0"
        for is_dry_run in (True, False):
            with pytest.raises(InvalidArgument, match=refusal):
                await recover(survivor, "n0", is_dry_run=is_dry_run)
        assert (CLUSTER_KEY in group.etcd.items) != is_etcd_lost
        assert not {EXPELLED + "n0", PENDING_KEY} & group.etcd.items.keys()

        group.members = [survivor]
        report, text = await recover(survivor, "n0", discards=True)
        assert (report.empty_partitions, report.is_complete) == (PARTITIONS, False)
        assert "LOST: all objects" in text

    play(tmp_path, scenario, count=2, members_count=1)


@pytest.mark.parametrize("is_etcd_lost", [False, True], ids=["etcd works", "etcd lost"])
@pytest.mark.parametrize("is_voter", [False, True], ids=["no replica", "one of two voters"])
def test_a_drained_node_without_own_data_is_removed_without_loss(tmp_path, is_voter, is_etcd_lost):
    async def scenario(group, kit):
        survivor, drained = group.nodes
        ring = assign([Member("r0", "n0", "z")], None, partitions_count=1, width=1, version=1)
        await survivor.control.put(ring_key(DATA_RINGS, 1), ring.encode())
        await drain_and_stop(group, drained)
        if is_etcd_lost:
            await lose_etcd(group)
        report, text = await recover(survivor, "n1")
        assert (report.is_complete, report.forced_partitions) == (True, PARTITIONS * is_voter)
        assert "MISSING" not in text
        assert "The cluster continues without n1." in text
        assert (await list_nodes(survivor.control))["n1"].out == REMOVED
        assert EXPELLED + "n1" in group.etcd.items
        await survivor.catalog.submit(BUCKET, b"new", kit.put(b"new", b"x"))
        assert (await survivor.catalog.usage(BUCKET)).objects == 2
        assert (await recover(survivor, "n1"))[0].is_complete

    play(tmp_path, scenario, count=2, members_count=1 + is_voter)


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
