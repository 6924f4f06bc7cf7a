"""The replicated control store with lost, offline and full drives."""

from __future__ import annotations

import asyncio
import contextlib
import threading

import apsw
import pytest

from objstore.cluster.control.replica import ControlReplica
from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import Change
from objstore.model.errors import DriveUnavailable, QuorumNotReached, StorageFull
from objstore.sqlite.ballast import BallastFile

NAMES = ("a", "b", "c")


def paths(directory, names=NAMES):
    return {name: directory / f"{name}.sqlite" for name in names}


@contextlib.asynccontextmanager
async def store_over(directory, names=NAMES, on_fatal=lambda _failure: None):
    """A store over some of the files. A copy that was slow closes its file later: what comes next must not find it locked."""
    async with ReplicatedControlStore(paths(directory, names), on_fatal=on_fatal) as store:
        yield store
    for thread in threading.enumerate():
        if thread.name.startswith("control-copy"):
            await asyncio.to_thread(thread.join, 10.0)


def lose(directory, name):
    for path in directory.glob(f"{name}.sqlite*"):
        path.unlink()


@pytest.mark.parametrize("lost", NAMES)
def test_loss_of_any_one_replica_loses_no_item(tmp_path, lost):

    async def scenario():
        async with store_over(tmp_path) as store:
            await store.put("bucket", b"1")
        lose(tmp_path, lost)
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"1"
            assert set(store.members) == set(NAMES)
            await store.put("bucket", b"2")
        for other in NAMES:
            if other != lost:
                lose(tmp_path, other)
                break
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"2"

    asyncio.run(scenario())


def test_startup_with_a_minority_of_replicas_fails(tmp_path):
    """The remaining replica may lack acknowledged writes (trap T2)."""

    async def scenario():
        async with store_over(tmp_path) as store:
            await store.put("bucket", b"1")
        lose(tmp_path, "a")
        lose(tmp_path, "b")
        with pytest.raises(QuorumNotReached):
            async with store_over(tmp_path):
                pass

    asyncio.run(scenario())


def test_uncommitted_write_left_on_one_replica_is_not_visible_after_that_replica_returns(tmp_path):
    """Another write has reused its revision, and the higher term wins."""

    async def scenario():
        async with store_over(tmp_path) as store:
            await store.put("bucket", b"old")
            revision = await store.revision()
        copy = ControlReplica("a", tmp_path / "a.sqlite")
        await copy.append(Change("bucket", b"never answered", revision + 1))
        copy.close()
        async with store_over(tmp_path, ("b", "c")) as store:
            assert (await store.get("bucket")).value == b"old"
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"old"
        async with store_over(tmp_path, ("a", "b")) as store:
            assert (await store.get("bucket")).value == b"old"

    asyncio.run(scenario())


def test_writes_are_rejected_without_a_majority_and_resume_with_it(tmp_path):
    """A rejected write reaches no replica, so its outcome is known."""
    failures = []

    async def scenario():
        # Otherwise the replica that is lost first could still be empty, and would not count at the last start.
        async with store_over(tmp_path):
            pass
        async with store_over(tmp_path, on_fatal=failures.append) as store:
            store.lose("a")
            await store.put("bucket", b"1")
            store.lose("b")
            with pytest.raises(DriveUnavailable):
                await store.put("bucket", b"2")
            assert (await store.get("bucket")).value == b"1"
            await store.adopt("b", tmp_path / "b.sqlite", instead_of="b")
            await store.put("bucket", b"3")
        lose(tmp_path, "c")
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"3"

    asyncio.run(scenario())
    assert failures == []


def test_loss_of_the_replica_majority_during_a_write_is_reported_as_a_fatal_error(
    tmp_path, monkeypatch
):
    """The outcome is unknown until the next start."""
    failures, append = [], ControlReplica.append

    def fail(copy, change):
        if copy.name != "c":
            copy.failure = DriveUnavailable("injected")
        return append(copy, change)

    async def scenario():
        async with store_over(tmp_path, on_fatal=failures.append) as store:
            monkeypatch.setattr(ControlReplica, "append", fail)
            with pytest.raises(QuorumNotReached):
                await store.put("bucket", b"2")
            assert len(failures) == 1
            with pytest.raises(DriveUnavailable):
                await store.get("bucket")

    asyncio.run(scenario())


def test_replacement_replica_receives_all_items(tmp_path):
    """The store then survives the loss of another replica."""

    async def scenario():
        async with store_over(tmp_path) as store:
            await store.put("bucket", b"1")
            store.lose("a")
            await store.adopt("d", tmp_path / "d.sqlite", instead_of="a")
            assert set(store.members) == {"b", "c", "d"}
            store.lose("b")
            await store.put("bucket", b"2")
        async with store_over(tmp_path, ("d",)):
            pass

    with pytest.raises(QuorumNotReached):
        asyncio.run(scenario())

    async def reopened():
        async with store_over(tmp_path, ("c", "d")) as store:
            assert (await store.get("bucket")).value == b"2"

    asyncio.run(reopened())


def test_single_file_store_becomes_replicated_when_drives_are_added(tmp_path):

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "a.sqlite") as single:
            await single.put("bucket", b"1")
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"1"
        lose(tmp_path, "a")
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"1"

    asyncio.run(scenario())


class Room:
    """Which copies find no room at the moment."""

    def __init__(self, monkeypatch):
        self.full = set()
        transact = ControlReplica._transact

        def checked_transact(copy, write):
            def checked_write():
                self.meet(copy)
                write()

            transact(copy, checked_write)

        monkeypatch.setattr(ControlReplica, "_transact", checked_transact)

    def meet(self, copy):
        if copy.name in self.full:
            raise apsw.FullError("no room")


async def adopt_what_was_full(store, directory):
    """Do what the watch of the drives does twice a second."""
    for name, path in paths(directory).items():
        if store.was_full(name):
            with contextlib.suppress(DriveUnavailable):
                await store.adopt(name, path, instead_of=name)


def test_full_drives_reject_writes_until_space_is_freed(tmp_path, monkeypatch):
    """The process must keep running, and no write may be partly applied."""

    async def scenario():
        room = Room(monkeypatch)
        fatal = []
        async with store_over(tmp_path, on_fatal=fatal.append) as store:
            await store.put("bucket", b"1")
            room.full = {"b", "c"}
            for _ in range(3):
                with pytest.raises(StorageFull):
                    await store.put("bucket", b"refused")
                await adopt_what_was_full(store, tmp_path)
            assert (await store.get("bucket")).value == b"1"
            room.full = {"c"}
            await adopt_what_was_full(store, tmp_path)
            await store.put("bucket", b"2")
        assert fatal == []
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"2"

    asyncio.run(scenario())


def test_write_rejected_for_lack_of_space_does_not_override_a_later_write_after_a_restart(
    tmp_path, monkeypatch
):
    """One replica goes offline with the rejected write. It must not win when it returns."""

    async def scenario():
        room = Room(monkeypatch)
        async with store_over(tmp_path) as store:
            await store.put("bucket", b"1")
            room.full = {"b", "c"}
            with pytest.raises(StorageFull):
                await store.put("bucket", b"refused")
            store.lose("a")
            room.full = set()
            await adopt_what_was_full_but(store, tmp_path, "a")
            await store.put("bucket", b"2")
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"2"

    asyncio.run(scenario())


async def adopt_what_was_full_but(store, directory, lost):
    """The watch leaves a drive alone that is gone."""
    for name, path in paths(directory).items():
        if name != lost and store.was_full(name):
            await store.adopt(name, path, instead_of=name)


def without_blocks(operation):
    """Raise what SQLite does where the index of a WAL cannot grow for lack of room: no `FullError`."""
    error = apsw.IOError(operation)
    error.extendedresult = apsw.SQLITE_IOERR_SHMSIZE
    raise error


@pytest.mark.parametrize("kind", ["file", "index"])
def test_every_out_of_space_error_of_sqlite_counts_as_a_full_drive(tmp_path, monkeypatch, kind):
    """The process keeps running, and does not reopen files on the full drives."""

    async def scenario():
        fatal, opened = [], []
        async with store_over(tmp_path, on_fatal=fatal.append) as store:
            await store.put("bucket", b"1")
            with monkeypatch.context() as patch:
                room = Room(patch)
                if kind == "index":
                    patch.setattr(room, "meet", lambda _copy: without_blocks("append"))
                room.full = set(NAMES)
                patch.setattr("objstore.cluster.control.writer.open_control_writer", opened.append)
                for _ in range(3):
                    with pytest.raises(StorageFull):
                        await store.put("bucket", b"refused")
                    await adopt_what_was_full(store, tmp_path)
            assert (await store.get("bucket")).value == b"1"
            await adopt_what_was_full(store, tmp_path)
            await store.put("bucket", b"2")
            assert not any(map(store.was_full, NAMES))
        assert (fatal, opened) == ([], [])
        async with store_over(tmp_path) as store:
            assert (await store.get("bucket")).value == b"2"

    asyncio.run(scenario())


def test_replica_on_a_full_drive_frees_its_reserved_ballast_space_and_keeps_writing(
    tmp_path, monkeypatch
):

    async def scenario():
        fatal = []
        async with store_over(tmp_path, on_fatal=fatal.append) as store:
            await store.put("bucket", b"1")
            room = Room(monkeypatch)
            room.full = set(NAMES)
            give_up = BallastFile.release
            given_up = []

            def noted(kept):
                given_up.append(kept)
                if len(given_up) == len(NAMES):
                    room.full = set()
                return give_up(kept)

            monkeypatch.setattr(BallastFile, "release", noted)
            with contextlib.suppress(StorageFull):  # one that was early
                await store.put("bucket", b"2")
            await adopt_what_was_full(store, tmp_path)
            await store.put("bucket", b"3")
            assert not any(kept.is_allocated for kept in given_up)
        assert fatal == []

    asyncio.run(scenario())


def test_opening_replicas_on_drives_without_free_inodes_raises_storage_full(tmp_path, monkeypatch):
    monkeypatch.setattr("objstore.sqlite.opening._has_inodes", lambda _path: False)

    async def scenario():
        with pytest.raises(StorageFull, match="inodes"):
            await store_over(tmp_path).__aenter__()

    asyncio.run(scenario())


def test_a_replaced_replica_that_was_still_open_never_votes_again(tmp_path):
    """The monitor leaves a returning replica open while there is no majority, and may then give its drive a new ID."""

    async def scenario():
        async with store_over(tmp_path, "abcdefg") as store:
            await store.adopt("new", tmp_path / "new.sqlite", instead_of="a")
            store.lose("b")
            await store.adopt("g", tmp_path / "g.sqlite", instead_of="g")
            assert set(store.members) == {"new", "c", "d", "e", "f"}

    asyncio.run(scenario())


def test_catalog_drives_get_votes_only_when_it_is_known_which_to_avoid(tmp_path):
    names = (*NAMES, "cat-1", "cat-2", "cat-3", "cat-4")

    async def scenario():
        async with store_over(tmp_path, names) as store:
            assert set(store.members) == set(NAMES)
            await store.avoid({"cat-4"})
            assert set(store.members) == {"cat-1", "cat-2", "cat-3", "a", "b"}
            await store.avoid(names[3:])
        async with store_over(tmp_path, names) as store:
            assert set(store.members) == set(NAMES)

    asyncio.run(scenario())
