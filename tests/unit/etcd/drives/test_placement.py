"""The etcd mirror and the etcd member of a node move between its drives."""

from __future__ import annotations

import asyncio
import random
import shutil
import threading
from contextlib import asynccontextmanager, closing
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest
from structlog.testing import capture_logs

from objstore.cluster.control.store import CLUSTER_KEY
from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.startup.control_mirror import mirror_in
from objstore.drive_management.startup.plan import OUTDATED
from objstore.etcd.cluster_control import open_mirror
from objstore.etcd.drives import placement
from objstore.etcd.drives.placement import ControlDirectory, control_task, mirror_file
from objstore.etcd.drives.startup_location import ControlLocation, has_member, locate_control
from objstore.etcd.mirror import files as mirror_files
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.propagation.durable_writes import DurableWrites
from objstore.model.errors import CorruptRecord
from objstore.operating_system.hung_directories import survey
from objstore.storage.drive import DriveIdentity
from objstore.storage.layout import format_drive
from objstore.storage.node_mark import write_node
from tests.kit.fakes.memory_etcd import MemoryEtcd


class Member:
    """Records where it runs."""

    def __init__(self):
        self.folder, self.is_serving = None, False

    def start(self, folder):
        self.folder = self.folder or folder

    async def kill(self):
        self.folder = None

    def set_aside(self, folder):
        (folder / "data").rename(folder / "lost")

    def is_on(self, directory):
        return self.folder == directory / "cluster/etcd"


def drive(tmp_path, name, node="own"):
    format_drive(tmp_path / name, DriveIdentity("c", name, 1))
    write_node(tmp_path / name, "c", node)
    return tmp_path / name


def give_member_data(directory):
    (directory / "cluster/etcd/data/member/wal").mkdir(parents=True)
    (directory / "cluster/etcd/data/member/wal/0.wal").touch()


async def until(is_so):
    async with asyncio.timeout(30):
        while not is_so():  # noqa: ASYNC110 - threads are at work
            await asyncio.sleep(0.01)


@asynccontextmanager
async def node_on(drives, etcd, member, cause="", *, is_starting=False):
    control = await asyncio.to_thread(
        EtcdMirror, mirror_file(drives[0]), etcd, jitter=random.Random(1), on_fatal=pytest.fail
    )
    control.find_relay = lambda: None
    following = control_task(control.follow)
    location = ControlLocation(drives[0], drives[0], drives if is_starting else (), "own")
    async with (
        control,
        following,
        ControlDirectory(control, location, following, member) as home,
        control_task(home.run),
    ):
        await control.loaded.wait()
        await home.put(CLUSTER_KEY, b"c")
        if not is_starting:
            await home.open(
                [
                    DataDirectory(
                        at,
                        at.name,
                        drive=None
                        if cause
                        else SimpleNamespace(is_hung=False, is_slow=False, is_suspended=False),
                        cause=cause,
                    )
                    for at in drives
                ]
            )
        yield home


@pytest.mark.parametrize("is_etcd_there", [True, False])
def test_a_node_without_any_drive_keeps_its_mirror(tmp_path, is_etcd_there):
    only, etcd, member = drive(tmp_path, "a"), MemoryEtcd(), Member()

    async def scenario():
        async with node_on([only], etcd, member) as home:
            await home.put("buckets/a", b"1")
            if not is_etcd_there:
                etcd.go()
            home.lose("a")
            shutil.rmtree(only / "cluster")
            await until(lambda: member.folder is None and not home.has_drive)
            assert (await home.get("buckets/a")).value == b"1"
            etcd.come()
            await home.put("buckets/b", b"2")
            await home.adopt("a", only / "control.sqlite", instead_of="a")
            assert [item.key for item in await home.list("buckets/")] == ["buckets/a", "buckets/b"]
            assert member.folder is None, "the drive's return has not been recorded yet"
            home.join()
            await until(lambda: member.is_on(only))

    asyncio.run(scenario())
    assert mirror_in(only).cluster == "c"


def test_a_starting_node_whose_mirror_has_left_counts_as_long_as_it_has_a_drive(tmp_path):
    only = drive(tmp_path, "a")

    async def scenario():
        async with node_on([only], MemoryEtcd(), Member(), is_starting=True) as home:
            async with home._changing:
                await home._move_mirror(None)
            assert (await home.fence(1, bool), home.has_drive) == (True, True)
            only.rename(tmp_path / "unmounted")
            assert (await home.fence(2, bool), home.has_drive) == (False, False)

    asyncio.run(scenario())


def test_a_copy_has_the_last_change_when_the_first_file_and_etcd_fail_together(tmp_path):
    drives, etcd, member = [drive(tmp_path, name) for name in "abcdefg"], MemoryEtcd(), Member()

    async def scenario():
        async with node_on(drives, etcd, member) as home:
            await home.put("buckets/a", b"1")
            etcd.go()
            await until(lambda: mirror_in(drives[1]) == mirror_in(drives[0]))
            shutil.rmtree(drives[0])
            assert (await home.get("buckets/a")).value == b"1"
            home.lose("a")
            await until(lambda: member.is_on(drives[1]) and mirror_in(drives[5]).cluster)
            assert (await home.get("buckets/a")).value == b"1"

    asyncio.run(scenario())
    assert [bool(mirror_in(each).cluster) for each in drives[1:]] == [True] * 5 + [False]


def test_an_unreadable_mirror_waits_for_etcd_with_one_warning(tmp_path, monkeypatch):
    etcd, attempts = MemoryEtcd(), []

    async def scenario():
        async with node_on([drive(tmp_path, "a")], etcd, None) as home:

            def unreadable():
                attempts.append(home.wake())
                raise CorruptRecord

            monkeypatch.setattr(home.control.files, "dump", unreadable)
            etcd.go()
            home.lose("a")
            await until(lambda: len(attempts) > 2)
            etcd.come()
            await until(lambda: any(line["event"] == "control_left" for line in log))

    with capture_logs() as log:
        asyncio.run(scenario())
    assert [line["event"] for line in log].count("control_cannot_leave") == 1


def test_nothing_is_written_to_a_mount_point_before_the_monitor_notices_it(tmp_path):
    drives = [drive(tmp_path, name) for name in "ab"]

    async def scenario():
        async with node_on(drives, MemoryEtcd(), Member()) as home:
            for directory in drives:
                directory.rename(directory.with_suffix(".away"))
                directory.mkdir()
            await home._place()
            home.lose("a")
            await home._place()

    asyncio.run(scenario())
    assert [[*directory.iterdir()] for directory in drives] == [[], []]


def test_the_member_leaves_a_hung_drive_and_returns_if_it_has_not_joined(tmp_path):
    drives, member = [drive(tmp_path, name) for name in "ab"], Member()
    give_member_data(drives[0])

    async def scenario():
        async with node_on(drives, MemoryEtcd(), member) as home:
            for is_hung in (True, False):
                home._listed[0].drive.is_hung = is_hung
                await home._place()
                assert member.is_on(drives[is_hung])

    asyncio.run(scenario())


def test_the_mirror_leaves_a_slow_drive_without_its_own_timeout(tmp_path, set_timeouts):
    set_timeouts(mirror_stall_s=20.0)
    drives, released = [drive(tmp_path, name) for name in "ab"], threading.Event()

    async def scenario():
        async with node_on(drives, MemoryEtcd(), None) as home:
            home.control.files._replica._thread.submit(released.wait)
            home._listed[0].drive.is_slow = True
            try:
                await home.put("buckets/a", b"1")
                assert mirror_in(drives[1]) > mirror_in(drives[0])
            finally:
                released.set()

    asyncio.run(scenario())


def test_a_change_does_not_wait_for_a_hanging_drive(tmp_path, set_timeouts):
    set_timeouts(mirror_stall_s=0.5)
    drives, released = [drive(tmp_path, name) for name in "ab"], threading.Event()

    async def scenario():
        async with node_on(drives, MemoryEtcd(), None) as home:
            home.control.files._replica._thread.submit(released.wait)
            try:
                await home.put("buckets/a", b"1")
                assert (await home.get("buckets/a")).value == b"1"
                assert mirror_in(drives[1]) > mirror_in(drives[0])
            finally:
                released.set()

    asyncio.run(scenario())


def block_copies(home, drives):
    """Make the copies on these drives hang. Return an event for each that releases it."""
    events = [threading.Event() for _ in drives]
    for directory, event in zip(drives, events, strict=True):
        home.control.files._copies[mirror_file(directory)]._thread.submit(event.wait, 60)
    return events


@pytest.mark.parametrize(("count", "copies_needed"), [(2, 1), (3, 1), (4, 2), (5, 2), (7, 2)])
def test_a_write_is_confirmed_when_most_files_have_it(tmp_path, monkeypatch, count, copies_needed):
    """A node that starts again without the drive of the first file rebuilds etcd from a copy."""
    drives = [drive(tmp_path, name) for name in "abcdefg"[:count]]

    async def scenario():
        async with node_on(drives, MemoryEtcd(), None) as home:
            monkeypatch.setattr(home.control, "is_rebuilt_if_lost", lambda: True)
            events = block_copies(home, drives[1:5])
            try:
                await home.put("buckets/a", b"1")
                confirmation = asyncio.get_running_loop().create_task(
                    DurableWrites(home, []).confirm()
                )
                for event in events[:copies_needed]:
                    assert not (await asyncio.wait([confirmation], timeout=0.1))[0]
                    event.set()
                await confirmation
                current = [each for each in drives if mirror_in(each) == mirror_in(drives[0])]
                assert current == drives[: copies_needed + 1]
            finally:
                for event in events:
                    event.set()

    asyncio.run(scenario())


def test_a_copy_that_stalls_delays_one_write_and_counts_again_when_it_has_caught_up(
    tmp_path, set_timeouts
):
    drives = [drive(tmp_path, name) for name in "ab"]

    async def scenario():
        async with node_on(drives, MemoryEtcd(), None) as home:
            files = home.control.files
            [released] = block_copies(home, drives[1:])
            try:
                await home.put("buckets/a", b"1")
                set_timeouts(mirror_stall_s=0.1)
                await files.await_copies()
                set_timeouts(mirror_stall_s=20.0)
                await home.put("buckets/b", b"2")
                async with asyncio.timeout(0):  # It expires at the first wait.
                    await files.await_copies()
                assert mirror_in(drives[1]) < mirror_in(drives[0])
            finally:
                released.set()
            await until(lambda: files._copies[mirror_file(drives[1])].is_idle)
            await files.await_copies()
            [released] = block_copies(home, drives[1:])
            await home.put("buckets/c", b"3")
            asyncio.get_running_loop().call_later(0.1, released.set)
            await files.await_copies()
            assert mirror_in(drives[1]) == mirror_in(drives[0])

    asyncio.run(scenario())


def test_a_copy_that_fails_is_replaced_in_the_majority_by_one_that_works(tmp_path):
    drives = [drive(tmp_path, name) for name in "abc"]

    async def scenario():
        async with node_on(drives, MemoryEtcd(), None) as home:
            failing, slow = block_copies(home, drives[1:])
            await home.put("buckets/a", b"1")
            waiting = asyncio.get_running_loop().create_task(home.control.files.await_copies())
            await asyncio.sleep(0)
            home.control.files._copies[mirror_file(drives[1])].failure = apsw.IOError()
            failing.set()
            asyncio.get_running_loop().call_later(0.2, slow.set)
            await waiting
            assert mirror_in(drives[2]) == mirror_in(drives[0]) > mirror_in(drives[1])

    asyncio.run(scenario())


def test_the_event_loop_runs_no_statement_on_a_mirror_file(tmp_path):
    drives, threads = [drive(tmp_path, name) for name in "abc"], set()

    def trace(connection):
        connection.exec_trace = lambda *_: threads.add(threading.current_thread()) or True

    async def scenario():
        async with node_on(drives, MemoryEtcd(), Member()) as home:
            await home.put("buckets/a", b"1")
            home.lose("a")
            await home._place()
            assert await home.list("buckets/") == [await home.get("buckets/a")]

    apsw.connection_hooks.append(trace)
    try:
        asyncio.run(scenario())
    finally:
        apsw.connection_hooks.remove(trace)
    assert threads
    assert threading.current_thread() not in threads


def test_a_change_does_not_wait_while_a_copy_is_opened(tmp_path, monkeypatch):
    drives, entered, released = (
        [drive(tmp_path, n) for n in "ab"],
        threading.Event(),
        threading.Event(),
    )

    def hang(_path):
        entered.set()
        released.wait()
        raise apsw.IOError

    async def scenario():
        async with node_on(drives[:1], MemoryEtcd(), None) as home:
            monkeypatch.setattr(mirror_files, "_open_file", hang)
            adoption = asyncio.get_running_loop().create_task(
                home.adopt("b", drives[1] / "file", instead_of="b")
            )
            try:
                await until(entered.is_set)
                assert await home.put("buckets/a", b"1")
            finally:
                released.set()
                await adoption

    asyncio.run(scenario())


def test_a_late_drive_neither_stops_the_placement_nor_counts_as_full(
    tmp_path, monkeypatch, set_timeouts
):
    drives, member, released = [drive(tmp_path, n) for n in "ab"], Member(), threading.Event()

    async def scenario():
        async with node_on(drives, MemoryEtcd(), member) as home:
            monkeypatch.setattr(home.control, "is_rebuilt_if_lost", lambda: True)
            set_timeouts(mirror_stall_s=0.1)
            monkeypatch.setattr(
                placement, "_free_bytes", lambda at: (at != drives[0] or released.wait()) << 40
            )
            try:
                await home._place()
                assert member.is_on(drives[0])
                home._listed[0].drive.is_hung = True
                await home._place()
                assert member.is_on(drives[1])
            finally:
                released.set()

    asyncio.run(scenario())


def test_a_starting_node_leaves_a_drive_on_which_a_write_hangs(tmp_path, set_timeouts):
    drives, released = [drive(tmp_path, name) for name in "ab"], threading.Event()

    async def scenario():
        async with node_on(drives, MemoryEtcd(), None, is_starting=True) as home:
            set_timeouts(mirror_stall_s=0.1)
            home.control.files._replica._thread.submit(released.wait)
            try:
                assert await home.put("buckets/a", b"1")
            finally:
                released.set()

    asyncio.run(scenario())


def test_the_start_opens_another_mirror_if_the_drive_begins_to_hang(tmp_path, set_timeouts):
    hung, other = drives = [drive(tmp_path, name) for name in "ab"]
    (works := threading.Event()).set()
    survey(drives, needed=1, test=lambda path: path != hung or works.wait())
    location = locate_control(drives, "own")

    def create(path):
        if path.is_relative_to(hung):
            works.clear()
            works.wait()
            raise apsw.IOError
        return path

    set_timeouts(survey_s=0.3)
    try:
        path, location, _ = open_mirror(location, create)
    finally:
        works.set()
    assert (path, location.mirror) == (mirror_file(other), other)


@pytest.mark.parametrize("has_joined", [False, True])
def test_the_old_member_data_is_used_again_only_until_the_new_member_has_joined(
    tmp_path, has_joined
):
    first, second = drive(tmp_path, "a"), drive(tmp_path, "b")
    give_member_data(first)
    member = Member()

    async def scenario():
        async with node_on([first, second], MemoryEtcd(), member) as home:
            home.lose("a")
            await until(lambda: member.is_on(second))
            if has_joined:
                give_member_data(second)
                member.is_serving = True
            await home.adopt("a", first / "control.sqlite", instead_of="a")
            assert member.is_on(second if has_joined else first)

    asyncio.run(scenario())
    assert has_member(first) != has_joined


@pytest.mark.parametrize("is_serving", [False, True])
def test_the_member_stays_on_an_outdated_drive_while_it_serves_or_has_no_other(
    tmp_path, is_serving
):
    first, second, member = drive(tmp_path, "a"), drive(tmp_path, "b"), Member()
    give_member_data(first)
    member.is_serving = is_serving

    async def scenario():
        async with node_on([first, second], MemoryEtcd(), member, OUTDATED) as home:
            assert (member.is_on(first), home.has_drive, home.is_open) == (True, True, False)
            await home.adopt("new-b", second / "control.sqlite", instead_of="b")
            assert member.is_on(first if is_serving else second)
            await home.adopt("new-a", first / "control.sqlite", instead_of="a")
            assert (home.moved_at_s < 0) == is_serving
            home.lose("new-a")
            await until(lambda: member.is_on(second))

    asyncio.run(scenario())


def test_startup_prefers_an_intact_copy_of_the_newest_mirror(tmp_path):
    first, second = drives = [drive(tmp_path, name) for name in "ab"]

    async def fill():
        async with node_on([first], MemoryEtcd(), None) as node:
            await node.put("key", b"value")

    asyncio.run(fill())
    shutil.copytree(first / "cluster", second / "cluster", dirs_exist_ok=True)
    assert locate_control(drives, "own").mirror == first
    with closing(apsw.Connection(str(mirror_file(first)))) as file:
        file.execute("UPDATE items SET value=x'00' WHERE key='key'")
    assert locate_control(drives, "own").mirror == second
    assert locate_control([first], "own").mirror == first


def test_startup_finds_the_newest_mirror_and_the_member_in_any_position(tmp_path):
    old, new, foreign = (
        drive(tmp_path, "old"),
        drive(tmp_path, "new"),
        drive(tmp_path, "x", "other"),
    )
    bare, etcd = tmp_path / "bare", MemoryEtcd()
    bare.mkdir()

    async def fill():
        for directory in (old, new, foreign):
            async with node_on([directory], etcd, None):
                pass

    asyncio.run(fill())
    give_member_data(old)
    give_member_data(foreign)
    for order in ([bare, foreign, old, new], [new, old, foreign, bare]):
        assert locate_control(order, "own")[:2] == (new, old)
    assert locate_control([foreign, bare], "own") == ControlLocation(mirror=None, member=bare)
    assert not any(bare.iterdir())


def test_a_relative_path_is_located_as_the_opened_drive_names_it(tmp_path, monkeypatch):
    """Otherwise every start would restart the member, and log that it has moved."""
    only = drive(tmp_path, "a")
    monkeypatch.chdir(tmp_path)
    location = locate_control([Path("a")], "own")
    assert (location.member, location.mirror, location.drives()) == (only, only, [only])
