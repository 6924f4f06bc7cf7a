"""Three replica stores in one process, with drives that fail, stall or fill up."""

from __future__ import annotations

import asyncio
import shutil
import threading
import tracemalloc
from collections import Counter
from contextlib import closing
from functools import partial
from itertools import count
from time import monotonic, sleep

import apsw
import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.partitioning import PARTITIONS_COUNT, partitions_of
from objstore.metadata.replicas.events import Bootstrap, ImageRead, Rejoined
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignments
from objstore.metadata.replicas.leaders_and_voters.leader_balance import LeaderBalance
from objstore.metadata.replicas.local_coordinator import TICK_S
from objstore.metadata.replicas.log import log_ends
from objstore.metadata.replicas.writer.machine import ReplicaMachine
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import CorruptRecord, DriveUnavailable, StorageFull, Unavailable
from objstore.model.names import PartitionId
from objstore.operating_system import machine
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.digests import digest_of
from tests.kit.catalogues.replica_group import open_group
from tests.kit.catalogues.tiny_stores import BUCKET
from tests.kit.waiting import until

PARTITION = partitions_of(BUCKET.bucket_id, BUCKET.spread)[0]
PARTITIONS = [PartitionId(number) for number in range(PARTITIONS_COUNT)]


class Drive:
    """What a test does to the drives of the stores, by directory name."""

    def __init__(self):
        self.failing = set()
        self.full = set()
        self.hanging = {}
        self.slow = {}
        """The delay of the next operation, in seconds."""

    def meet(self, name, operation):
        for directory in list(self.slow):
            if f"/{directory}/" in name:
                sleep(self.slow.pop(directory, 0))
        for directory in self.failing:
            if f"/{directory}/" in name:
                raise apsw.IOError(operation)
        for directory in self.full:
            if f"/{directory}/" in name and operation == "write":
                raise apsw.FullError("no room")
        for directory, event in list(self.hanging.items()):
            if f"/{directory}/" in name:
                event.wait(600)


@pytest.fixture(autouse=True)
def _layout(request):
    """The system tests have the real number of partitions."""
    if not request.node.get_closest_marker("system"):
        request.getfixturevalue("tiny_layout")


@pytest.fixture
def drive():
    """A file system that fails on demand, under the name `faulty`."""
    faults = Drive()

    class File(apsw.VFSFile):
        def __init__(self, name, flags):
            self.name = name.filename() if isinstance(name, apsw.URIFilename) else str(name)
            super().__init__("", name, flags)

        def xWrite(self, data, offset):  # noqa: N802 - the name of APSW
            faults.meet(self.name, "write")
            super().xWrite(data, offset)

        def xSync(self, flags):  # noqa: N802 - the name of APSW
            faults.meet(self.name, "sync")
            super().xSync(flags)

    class Vfs(apsw.VFS):
        def __init__(self):
            super().__init__("faulty", "")

        def xOpen(self, name, flags):  # noqa: N802 - the name of APSW
            return File(name, flags)

    vfs = Vfs()
    yield faults
    vfs.unregister()


class Client:
    """A bucket of the group, and what was acknowledged in it."""

    def __init__(self, group):
        self.group = group
        self.kit = CommandKit(BUCKET.bucket_id)
        self.acknowledged = {}

    async def open(self):
        fields = {"op_id": self.kit.next_id(), "at": self.kit.at}
        await self.group.catalog.submit_all(BUCKET, OpenShard, **fields)

    async def put(self, key, data):
        await self.group.catalog.submit(BUCKET, key, self.kit.put(key, data))
        self.acknowledged[key] = data

    async def check(self):
        for key, data in self.acknowledged.items():
            found = (await self.group.catalog.find(BUCKET, key)).version
            assert found is not None, key
            assert found.body.data == data, key
        page = await self.group.catalog.list_current(
            BUCKET, prefix=b"", delimiter=b"", after=b"", limit=1000
        )
        assert [row[0] for row in page.rows] == sorted(self.acknowledged)


def run(tmp_path, scenario, **options):
    """Run a scenario on a group with an open bucket."""

    async def inside():
        async with open_group(tmp_path, **options) as group:
            client = Client(group)
            await client.open()
            await scenario(group, client)

    asyncio.run(inside())


def test_memory_does_not_grow_with_the_data_written(tmp_path):
    """Leader and followers release applied entries beyond the log's retention limit."""
    size, number = 64 * 1024, 200

    async def scenario(group, client):
        async def put(key):
            await group.catalog.submit(BUCKET, key, client.kit.put(key, bytes(size)))

        await put(b"first")
        tracemalloc.start()
        for index in range(number):
            await put(b"%d" % index)
        await until(lambda: tracemalloc.get_traced_memory()[0] < size * number / 2)

    try:
        run(tmp_path, scenario)
    finally:
        tracemalloc.stop()


class YieldingList(list):
    """Lets other threads run after each item."""

    def __iter__(self):
        for item in super().__iter__():
            yield item
            sleep(0.001)


def test_commands_of_one_event_loop_iteration_form_one_log_entry(tmp_path):
    """Each entry costs a commit in three files, so the writer thread must not split a batch."""

    async def scenario(group, client):
        store = group.keeper.at(PARTITION)
        store._commands._proposals = YieldingList()
        log = store._machine.replicas()[PARTITION]
        before = log.commit_index
        await asyncio.gather(*(client.put(b"%d" % number, b"x") for number in range(20)))
        assert log.commit_index == before + 1
        await client.check()

    run(tmp_path, scenario)


def test_leader_with_an_io_error_fails_over(tmp_path, drive):
    """Pending commands are retried at the next leader, and none is rejected (trap T11)."""

    async def scenario(group, client):
        for number in range(20):
            await client.put(b"%d" % number, b"x")
        leader = group.keeper.at(PARTITION)
        drive.failing.add(leader.replica)
        await asyncio.gather(*(client.put(b"a%d" % number, b"y") for number in range(20)))
        assert leader.failure is not None
        assert group.keeper.at(PARTITION) is not leader
        await client.check()

    run(tmp_path, scenario, vfs="faulty")


def test_leader_with_a_hung_fsync_fails_over(tmp_path, drive, set_timeouts):
    """Another replica leads after one second, and the old leader's late result changes nothing."""
    set_timeouts(stall_s=1.0)
    release = threading.Event()

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader = group.keeper.at(PARTITION)
        drive.hanging[leader.replica] = release
        await client.put(b"during", b"y")
        assert group.keeper.at(PARTITION) is not leader
        drive.hanging.clear()
        release.set()
        await client.put(b"after", b"z")
        await client.check()
        assert leader.failure is None

    try:
        run(tmp_path, scenario, vfs="faulty")
    finally:
        release.set()


def test_leader_whose_long_commit_makes_progress_keeps_leading_and_its_commands(
    tmp_path, drive, set_timeouts, monkeypatch
):
    """The commit outlasts the limits for a stall and for a command. Each poll finds that a further read has returned."""
    release, polls = threading.Event(), count()
    monkeypatch.setattr(machine, "completed_transfers", lambda _thread: next(polls))

    async def scenario(group, client):
        leader = group.keeper.at(PARTITION)
        drive.hanging[leader.replica] = release
        began = monotonic()
        write = leader.submit(PARTITION, client.kit.put(b"key", b"x"))
        set_timeouts(stall_s=0.001)
        await until(lambda: leader._progress.excused_s > 5 * TICK_S)
        leader.fail_waiting(since=began + TICK_S)
        assert not write.done()
        assert group.keeper.at(PARTITION) is leader
        set_timeouts(stall_s=20.0)
        release.set()
        await write

    try:
        run(tmp_path, scenario, vfs="faulty")
    finally:
        release.set()


def test_leader_sends_an_entry_before_its_own_sync(tmp_path):
    """On hard disks, a write would otherwise wait for two syncs in sequence."""

    async def scenario(group, client):
        leader, is_stored = group.keeper.at(PARTITION), []
        send, connection = leader._transport.send, leader._connection

        def watch(target, messages):
            for partition, message in messages:
                if threading.current_thread() is leader._thread and partition == PARTITION:
                    end = log_ends(connection, PARTITION)[PARTITION].entry
                    is_stored.extend(e.index <= end for e in getattr(message, "entries", ()))
            send(target, messages)

        leader._transport.send = watch
        await client.put(b"key", b"x")
        assert False in is_stored

    run(tmp_path, scenario)


def test_stalled_leader_is_not_replaced_if_the_previous_leader_also_stalled_recently(
    tmp_path, drive, set_timeouts
):
    """Any new leader would be just as slow, and constant failovers would block all writes."""
    release = threading.Event()

    async def scenario(group, client):
        await client.put(b"before", b"x")
        first = group.keeper.at(PARTITION)
        group.keeper.hangs(first)
        group.keeper.goes_on(first)
        await client.put(b"meanwhile", b"x")
        leader = group.keeper.at(PARTITION)
        assert leader is not first
        drive.hanging[leader.replica] = release
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(client.put(b"during", b"y"))
            await until(lambda: leader.busy_since is not None)
            set_timeouts(stall_s=0.0)
            await asyncio.sleep(3 * TICK_S)
            assert group.keeper.at(PARTITION) is leader
            set_timeouts(stall_s=20.0)  # The limit also applies to the reads that follow.
            release.set()
        await client.check()

    try:
        run(tmp_path, scenario, vfs="faulty")
    finally:
        release.set()


@pytest.mark.parametrize("whose", ["leader", "follower"])
def test_full_drive_loses_no_data_and_recovers(tmp_path, drive, whose):
    """The failed round is retried, and the store leads nothing in the meantime."""

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader = group.keeper.at(PARTITION)
        stores = {store.replica: store for store in group.keeper.stores}
        other = next(name for name in stores if name != leader.replica)
        full = leader.replica if whose == "leader" else other
        drive.full.add(full)
        for number in range(10):
            await client.put(b"%d" % number, b"y")
        drive.full.clear()
        await until(lambda: not stores[full].is_full)
        await client.put(b"after", b"z")
        await client.check()

    run(tmp_path, scenario, vfs="faulty")


def test_full_drive_delays_a_bootstrap_and_the_end_of_an_image_transfer(tmp_path, drive):
    """Neither event is repeated. A transfer whose end is lost would keep its slot until the store is reopened."""

    async def scenario(group, client):
        store, ended = group.keeper.at(PARTITION), []
        other = next(one.replica for one in group.keeper.stores if one is not store)
        store.copies.round_ended = lambda event: ended.append((event.partition, event.target))
        drive.full.add(store.replica)
        await client.put(b"key", b"x")
        await until(lambda: store.is_full)
        store.post(ImageRead(PARTITION, other, None))
        is_durable = threading.Event()
        store.post(Bootstrap({}, is_durable.set))
        await until(lambda: not store.queued)
        drive.full.clear()
        await until(is_durable.is_set)
        assert (PARTITION, other) in ended

    run(tmp_path, scenario, vfs="faulty")


@pytest.mark.parametrize("fault", ["full", "failing"])
def test_forced_recovery_reports_a_drive_that_cannot_be_written(
    tmp_path, drive, fault, monkeypatch
):
    monkeypatch.setattr("objstore.metadata.replicas.store.FULL_RETRY_S", 0.02)
    monkeypatch.setattr("objstore.metadata.replicas.store.FULL_WAIT_S", 0.1)

    async def scenario(group, client):
        await client.put(b"key", b"x")
        store = next(one for one in group.keeper.stores if one is not group.keeper.at(PARTITION))
        getattr(drive, fault).add(store.replica)
        async with asyncio.timeout(60):
            for step in (partial(store.force, {PARTITION: 99}), partial(store.inspect_logs, len)):
                with pytest.raises(StorageFull if fault == "full" else DriveUnavailable):
                    await step()
            if fault == "full":
                drive.full.clear()
                await until(lambda: not store.is_full)
                await store.force({PARTITION: 99})
                assert store.log_ends[PARTITION].membership.voters == (store.replica,)

    run(tmp_path, scenario, vfs="faulty")


def test_full_drive_keeps_an_inspection_until_there_is_space(tmp_path, drive, monkeypatch):
    monkeypatch.setattr("objstore.metadata.replicas.store.FULL_WAIT_S", 60.0)

    async def scenario(group, client):
        store = group.keeper.at(PARTITION)
        drive.full.add(store.replica)
        await client.put(b"key", b"x")
        await until(lambda: store.is_full)
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            inspection = tasks.create_task(store.inspect_logs(len))
            await asyncio.sleep(0)
            await until(lambda: not store.queued)
            drive.full.clear()
        assert inspection.result()

    run(tmp_path, scenario, vfs="faulty")


def test_a_command_is_not_retried_after_a_suspend(tmp_path, monkeypatch):
    async def scenario(group, client):
        calls = []

        def lose_result(*arguments):
            calls.append(arguments)
            suspend = partial(monkeypatch.setattr, "time.clock_gettime", lambda _clock: 1e12)
            asyncio.get_running_loop().call_soon(suspend)
            raise DriveUnavailable("the outcome is unknown")

        monkeypatch.setattr(group.keeper.at(PARTITION), "submit", lose_result)
        with pytest.raises(Unavailable):
            await client.put(b"key", b"x")
        assert len(calls) == 1

    run(tmp_path, scenario)


def test_full_drive_delays_the_notice_that_a_follower_has_restarted(tmp_path, drive):
    """It is not repeated. Without it, the leader of an idle partition would not notice that the follower has lost entries."""

    async def scenario(group, client):
        store, handled = group.keeper.at(PARTITION), []
        store._machine._handlers[Rejoined] = lambda event, _now: handled.append(event)
        drive.full.add(store.replica)
        await client.put(b"key", b"x")
        await until(lambda: store.is_full)
        notice = Rejoined(PARTITION, ReplicaId("follower"))
        store.post(notice)
        await until(lambda: not store.queued)
        drive.full.clear()
        await store.bootstrap({})
        assert notice in handled

    run(tmp_path, scenario, vfs="faulty")


@pytest.mark.parametrize("with_leader", [True, False])
def test_majority_of_full_drives_fails_writes_quickly_and_recovers(
    tmp_path, drive, with_leader, set_timeouts
):
    """A write that may be in a log has an unknown outcome, so its data must be kept. Reads continue."""
    # The second drive reports later than the leader's. On a busy machine, that can exceed the product's allowance.
    set_timeouts(full_grace_s=0.7)

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader = group.keeper.at(PARTITION)
        others = [name for name in group.names if name != leader.replica]
        drive.full.update((leader.replica, others[0]) if with_leader else others)
        drive.slow[others[0]] = 0.15
        started = monotonic()
        with pytest.raises(DriveUnavailable, match="unknown"):
            await client.put(b"k", b"y")
        with pytest.raises(StorageFull):
            await client.put(b"k", b"y")
        assert monotonic() - started < group.keeper.retry_timeout_s / 2
        await client.check()
        assert group.keeper.at(PARTITION) is leader
        drive.full.clear()
        await until(lambda: not any(store.is_full or store.stuck for store in group.keeper.stores))
        await client.put(b"k", b"z")
        await client.check()

    run(tmp_path, scenario, vfs="faulty")


def test_reads_continue_if_the_other_drives_fill_up_during_a_failover(tmp_path, drive, monkeypatch):
    """With one quota for all drives, a follower finds out only at its next write."""

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader, assign = group.keeper.at(PARTITION), LeaderAssignments.assign

        async def fill_and_assign(*arguments, **options):
            drive.full.update(group.names)
            return await assign(*arguments, **options)

        with monkeypatch.context() as patch:
            patch.setattr(LeaderAssignments, "assign", fill_and_assign)
            drive.full.add(leader.replica)
            with pytest.raises(DriveUnavailable, match="unknown"):
                await client.put(b"k", b"y")
            with pytest.raises(StorageFull):
                await client.put(b"k", b"y")
            await client.check()
        drive.full.intersection_update([leader.replica])
        await until(lambda: group.keeper.refusal(PARTITION) is None)
        await client.put(b"k", b"z")
        assert group.keeper.at(PARTITION) is not leader
        await client.check()

    run(tmp_path, scenario, vfs="faulty")


def test_leader_on_a_full_drive_keeps_serving_reads_if_no_new_leader_can_be_recorded(
    tmp_path, drive, monkeypatch
):
    """No other leader can be assigned. Writes fail without waiting, although the other replicas have space."""

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader = group.keeper.at(PARTITION)
        refused = []

        async def put(*_, **__):
            refused.append(1)
            raise StorageFull("full")

        with monkeypatch.context() as patch:
            patch.setattr(SqliteControlStore, "put", put)
            drive.full.add(leader.replica)
            started = monotonic()
            with pytest.raises(DriveUnavailable, match="unknown"):
                await client.put(b"k", b"y")
            with pytest.raises(StorageFull):
                await client.put(b"k", b"y")
            assert monotonic() - started < group.keeper.retry_timeout_s / 2
            await until(lambda: len(refused) > 3)
            await client.check()
            assert group.keeper.at(PARTITION) is leader
        await until(lambda: group.keeper.refusal(PARTITION) is None)
        await client.put(b"k", b"z")
        assert group.keeper.at(PARTITION) is not leader
        await client.check()

    run(tmp_path, scenario, vfs="faulty")


def test_writes_fail_immediately_if_no_new_leader_can_be_assigned(tmp_path, monkeypatch):
    """The leader is lost and the control store is full."""

    async def scenario(group, client):
        await client.put(b"before", b"x")
        lost = group.keeper.at(PARTITION)

        async def put(*_, **__):
            raise StorageFull("full")

        with monkeypatch.context() as patch:
            patch.setattr(SqliteControlStore, "put", put)
            group.keeper.remove(lost.replica)
            lost.abandon(DriveUnavailable("gone"))
            started = monotonic()
            with pytest.raises((StorageFull, DriveUnavailable)):
                await client.put(b"k", b"y")
            assert monotonic() - started < group.keeper.retry_timeout_s / 2
            with pytest.raises(StorageFull):
                await client.put(b"k", b"y")
        await until(lambda: group.keeper.refusal(PARTITION) is None)
        await client.put(b"k", b"z")
        await client.check()

    run(tmp_path, scenario)


def test_put_is_rejected_unless_a_majority_of_replicas_is_online_and_above_the_free_space_reserve(
    tmp_path,
):
    """Otherwise small objects would use up the space that the next leader change needs."""

    async def scenario(group, client):
        await client.put(b"before", b"x")
        host = group.keeper
        first, second = (s.replica for s in host.stores if s is not host.at(PARTITION))
        host.limit_remote(frozenset({first}))
        await client.put(b"one is low", b"x")
        host.limit_remote(frozenset({first, second}))
        with pytest.raises(StorageFull):
            await client.put(b"two are low", b"x")
        offline = host.remove(second)
        host.limit_remote(frozenset({first}))
        with pytest.raises(StorageFull):
            await client.put(b"one is low and one is offline", b"x")
        host.add(offline)
        host.limit_remote(frozenset())
        await client.put(b"after", b"x")

    run(tmp_path, scenario)


def test_commit_on_a_full_drive_releases_the_ballast_file(tmp_path, drive):
    """The store reserves that space again when it becomes available."""

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader = group.keeper.at(PARTITION)
        room = leader._ballast
        assert room.is_allocated
        drive.full.add(leader.replica)
        give_up = room.release

        def given_up():
            drive.full.clear()
            return give_up()

        room.release = given_up
        await client.put(b"k", b"y")
        assert not room.is_allocated
        assert group.keeper.at(PARTITION) is leader
        room._attempted_at = -1_000.0
        leader.post(Rejoined(PARTITION, ReplicaId("nobody")))
        await until(lambda: room.is_allocated)
        await client.check()

    run(tmp_path, scenario, vfs="faulty", kept_bytes=1024 * 1024)


def test_write_raises_drive_unavailable_if_the_drives_of_both_followers_fail(tmp_path, drive):

    async def scenario(group, client):
        await client.put(b"before", b"x")
        leader = group.keeper.at(PARTITION)
        drive.failing.update(n for n in group.names if n != leader.replica)
        group.keeper.retry_timeout_s = group.catalog.retry_timeout_s = 1.0
        with pytest.raises(DriveUnavailable):
            await client.put(b"lost?", b"y")

    run(tmp_path, scenario, vfs="faulty")


def test_committed_writes_survive_a_restart(tmp_path):
    """This includes those applied without an fsync, which are replayed from the log."""

    async def first(_group, client):
        for number in range(50):
            await client.put(b"%d" % number, b"x" * number)
        acknowledged.update(client.acknowledged)

    async def second(_group, client):
        client.acknowledged = acknowledged
        await client.check()

    acknowledged = {}
    run(tmp_path, first)
    run(tmp_path, second)


@pytest.mark.system
def test_replacement_for_a_lost_replica_is_filled_from_an_image(tmp_path):
    """The image is sent in slices and verified. The new replica is promoted before the old one is removed."""

    async def scenario(group, client):
        for number in range(400):
            await client.put(b"%05d" % number, b"x" * 4096)
        lost = group.keeper.at(PARTITION)
        group.keeper.remove(lost.replica)
        lost.abandon(DriveUnavailable("wiped"))
        store = group.open("d3")
        group.keeper.add(store)
        names = tuple(name for name in group.names if name != lost.replica)
        group.keeper.want(group.wanted((*names, ReplicaId("d3"))))
        await until(lambda: not group.keeper.unaligned())
        await client.put(b"after", b"y")
        await client.check()
        assert store.copies is not lost.copies
        await until(lambda: len(set(digests(tmp_path, (*names, "d3")))) == 1)

    run(tmp_path, scenario)


@pytest.mark.system
def test_leaders_move_back_to_a_replica_store_that_comes_back_online(tmp_path):
    """Writers see only a short delay."""

    async def scenario(group, client):
        keeper = group.keeper
        keeper.balance = LeaderBalance(steady_s=0.3)
        await client.put(b"before", b"x")
        lost = keeper.at(PARTITION)
        keeper.remove(lost.replica)
        lost.abandon(DriveUnavailable("away"))
        await client.put(b"meanwhile", b"x")
        await until(lambda: lost.is_over)
        keeper.add(group.open(lost.replica))

        def gap():
            if not all(map(keeper.is_serving, PARTITIONS)):
                return len(PARTITIONS)
            load = Counter(keeper.at(partition).replica for partition in PARTITIONS)
            return max(load.values()) - min(load[name] for name in group.names)

        async with asyncio.timeout(600):
            number = 0
            while gap() > 1 or number < 50:
                await client.put(b"%05d" % (number % 500), b"%d" % number)
                number += 1
        await client.check()

    run(tmp_path, scenario)


def test_returning_replica_catches_up_from_the_log_without_an_image(tmp_path):
    """The retained entries are deleted afterwards."""

    async def scenario(group, client):
        keeper = group.keeper
        keeper.balance = LeaderBalance(steady_s=1_000)
        await client.put(b"before", b"x")
        leader = keeper.at(PARTITION)
        lost = next(store for store in keeper.stores if store is not leader)
        keeper.remove(lost.replica)
        lost.abandon(DriveUnavailable("away"))
        await until(lambda: lost.is_over)
        for number in range(240):  # files give back by the slice
            await client.put(b"%05d" % (number % 20), b"x" * 4096)
        keeper.add(group.open(lost.replica))
        await until(lambda: len(set(cursors(tmp_path, group.names))) == 1)
        assert len(set(digests(tmp_path, group.names))) == 1
        assert [store.copies.copied_rows for store in keeper.stores] == [0, 0, 0]
        await client.check()
        assert log_length(leader.path) > 240
        keeper._retention.retained_for(monotonic() + 10_000)
        while (
            log_length(leader.path) >= 120
        ):  # a leader may look at its log with the next entry only
            await client.put(b"more", b"x" * 4096)

    run(tmp_path, scenario)


def test_log_entries_are_retained_for_a_replica_that_goes_offline_while_the_coordinator_is_busy(
    tmp_path,
):
    """The coordinator waits for a slow leader assignment, and a store that leaves meanwhile must not need an image."""

    async def scenario(group, client):
        keeper = group.keeper
        keeper.balance = LeaderBalance(steady_s=1_000)
        await client.put(b"before", b"x")
        leader = keeper.at(PARTITION)
        first, lost = (store for store in keeper.stores if store is not leader)
        async with keeper._assigning:
            keeper.hangs(first)
            await asyncio.sleep(3 * TICK_S)  # The coordinator now waits to reassign its partitions.
            keeper.remove(lost.replica)
            lost.abandon(DriveUnavailable("away"))
            await until(lambda: lost.is_over)
            for number in range(240):
                await client.put(b"%05d" % (number % 20), b"x" * 4096)
        keeper.goes_on(first)
        keeper.add(group.open(lost.replica))
        await until(lambda: len(set(cursors(tmp_path, group.names))) == 1)
        assert [store.copies.copied_rows for store in keeper.stores] == [0, 0, 0]

    run(tmp_path, scenario)


def log_length(path):
    """Count the entries of one partition that a file keeps."""
    with closing(open_catalog_reader(path)) as connection:
        sql = "SELECT count(*) FROM replica_log WHERE partition=?"
        return connection.execute(sql, (PARTITION,)).get


def test_replica_that_lost_acknowledged_log_entries_catches_up(tmp_path):
    """A failing filesystem can lose synced data, so the leader must probe the log again."""

    async def scenario(group, client):
        keeper = group.keeper
        keeper.balance = LeaderBalance(steady_s=1_000)
        await client.put(b"before", b"x")
        leader = keeper.at(PARTITION)
        follower = next(store for store in keeper.stores if store is not leader)
        directory, kept = follower.path.parent, tmp_path / "kept"
        await until(lambda: len(set(cursors(tmp_path, group.names))) == 1)
        shutil.copytree(directory, kept)
        await client.put(b"lost there", b"y")
        await until(lambda: len(set(cursors(tmp_path, group.names))) == 1)
        keeper.remove(follower.replica)
        follower.abandon(DriveUnavailable("its filesystem failed"))
        await until(lambda: follower.is_over)
        shutil.rmtree(directory)
        kept.rename(directory)
        keeper.add(group.open(follower.replica))
        await until(lambda: len(set(cursors(tmp_path, group.names))) == 1)
        assert keeper.at(PARTITION) is leader
        await client.check()

    run(tmp_path, scenario)


def test_returning_replica_learns_the_commit_index_even_if_no_new_writes_arrive(
    tmp_path, monkeypatch
):
    """The commit index is persisted only with the next entry, so a restart can lose it."""

    async def scenario(group, client):
        keeper = group.keeper
        keeper.balance = LeaderBalance(steady_s=1_000)
        await until(lambda: all(map(keeper.is_serving, group.wanted(group.names))))
        await until(lambda: len(set(cursors(tmp_path, group.names))) == 1)
        with monkeypatch.context() as patch:
            patch.setattr(ReplicaMachine, "is_behind", False)
            await client.put(b"k", b"x")
            leader = keeper.at(PARTITION)
            lost = next(store for store in keeper.stores if store is not leader)
            log = leader._machine.replicas()[PARTITION]
            progress = dict(log.followers())[lost.replica]
            await until(lambda: progress.commit_known == log.commit_index)
            keeper.remove(lost.replica)
            lost.abandon(DriveUnavailable("away"))
            await until(lambda: lost.is_over)
        names = (leader.replica, lost.replica)
        assert len(set(cursors(tmp_path, names))) == 2
        keeper.add(group.open(lost.replica))
        await until(lambda: len(set(cursors(tmp_path, names))) == 1)
        assert len(set(digests(tmp_path, names))) == 1

    run(tmp_path, scenario)


@pytest.mark.system
def test_damaged_row_is_not_copied_to_a_new_replica(tmp_path):
    """The transfer verifies every row. The source steps down, and the next leader sends the intact row."""

    async def scenario(group, client):
        for number in range(300):
            await client.put(b"%05d" % number, b"x" * 4096)
        source = group.keeper.at(PARTITION)
        lost = next(store for store in group.keeper.stores if store is not source)
        await until(lambda: len(set(digests(tmp_path, group.names))) == 1)
        connection = apsw.Connection(str(source.path))
        connection.set_busy_timeout(60_000)
        connection.execute("UPDATE inline SET data=x'00' WHERE id=(SELECT max(id) FROM inline)")
        connection.close()
        group.keeper.remove(lost.replica)
        lost.abandon(DriveUnavailable("wiped"))
        group.keeper.add(group.open("d3"))
        names = tuple(name for name in group.names if name != lost.replica)
        group.keeper.want(group.wanted((*names, ReplicaId("d3"))))
        await until(lambda: not group.keeper.unaligned())
        await until(lambda: isinstance(group.keeper.fault_of(source.replica), CorruptRecord))
        whole = [name for name in names if name != source.replica]
        await until(lambda: len(set(digests(tmp_path, (*whole, "d3")))) == 1)
        await client.check()

    run(tmp_path, scenario)


def digests(directory, names):
    """Return the digest of the bucket's partition in each store."""
    for name in names:
        reader = open_catalog_reader(directory / name / "catalog.sqlite")
        yield digest_of(reader, PARTITION)
        reader.close()


def cursors(directory, names):
    """Return up to where each partition is applied, for each store."""
    for name in names:
        reader = open_catalog_reader(directory / name / "catalog.sqlite")
        rows = reader.execute("SELECT partition, applied FROM partitions ORDER BY partition")
        yield tuple(rows.fetchall())
        reader.close()
