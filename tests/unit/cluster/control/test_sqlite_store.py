"""Behavior specific to the SQLite control store: corruption, I/O errors and the bounded history."""

from __future__ import annotations

import asyncio
from contextlib import closing

import apsw
import pytest

from objstore.cluster.control import reader, sqlite_store, writer
from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import VALUE_BYTES_MAX
from objstore.model.errors import CorruptRecord, DriveUnavailable, HistoryForgotten


def test_read_of_a_corrupt_item_raises_corrupt_record(tmp_path):
    path = tmp_path / "control.sqlite"

    async def write():
        async with SqliteControlStore.open(path) as store:
            await store.put("a", b"1")

    async def read():
        async with SqliteControlStore.open(path) as store:
            with pytest.raises(CorruptRecord):
                await store.get("a")
            with pytest.raises(CorruptRecord):
                await store.list("")

    asyncio.run(write())
    connection = apsw.Connection(str(path))
    connection.execute("UPDATE items SET value=x'32'")
    connection.close()
    asyncio.run(read())


def test_watch_from_a_pruned_revision_raises_history_forgotten(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite_store, "HISTORY_COUNT", 5)
    monkeypatch.setattr(writer, "PRUNE_EVERY", 10)

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
            for number in range(10):
                await store.put("a", b"%d" % number)
            with pytest.raises(HistoryForgotten):
                await anext(store.watch("a", after_revision=3))
            change = await anext(store.watch("a", after_revision=5))
            assert change.revision == 6

    asyncio.run(scenario())


def test_change_history_of_large_values_is_pruned_to_its_byte_limit(tmp_path, monkeypatch):
    """Metrics records are rewritten hourly, and their old values would fill the drive and memory."""
    monkeypatch.setattr(writer, "LARGE_BYTES", 10)
    monkeypatch.setattr(writer, "HISTORY_BYTES", 50)

    async def scenario(store):
        async with store:
            before = await store.revision()
            for _ in range(5):
                await store.put("chart", b"x" * 20)
            with pytest.raises(HistoryForgotten):
                await anext(store.watch("chart", after_revision=before))
            last = await store.revision()
            change = await anext(store.watch("chart", after_revision=last - 2))
            assert change.revision == last - 1
            assert (await store.get("chart")).revision == last

    asyncio.run(scenario(SqliteControlStore.open(tmp_path / "control.sqlite")))
    paths = {name: tmp_path / f"{name}.sqlite" for name in "abc"}
    asyncio.run(scenario(ReplicatedControlStore(paths, on_fatal=print)))
    for path in paths.values():
        with closing(apsw.Connection(str(path))) as connection:
            assert connection.execute("SELECT sum(length(value)) FROM changes").get <= 50


def test_checkpoint_with_an_io_error_takes_the_store_out_of_service(tmp_path, monkeypatch):
    class FailingCheckpoint(apsw.Connection):
        def wal_checkpoint(self, *_arguments, **_options):
            raise apsw.IOError("injected")

    monkeypatch.setattr(apsw, "Connection", FailingCheckpoint)

    async def scenario():
        fatal = []
        store = SqliteControlStore.open(tmp_path / "control.sqlite", on_fatal=fatal.append)
        async with store:
            with pytest.raises(DriveUnavailable):
                await store.put("fills-the-wal", bytes(VALUE_BYTES_MAX))
            assert [type(error) for error in fatal] == [apsw.IOError]
            assert store.generation == 0
            with pytest.raises(DriveUnavailable):
                await store.get("fills-the-wal")

    asyncio.run(scenario())


def test_watch_delivers_a_backlog_longer_than_one_batch(tmp_path, monkeypatch):
    monkeypatch.setattr(reader, "WATCH_ROWS_MAX", 2)

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
            revisions = [await store.put("a", b"1") for _ in range(5)]
            watch = store.watch("a", after_revision=0)
            async with asyncio.timeout(30):
                assert [(await anext(watch)).revision for _ in revisions] == revisions

    asyncio.run(scenario())
