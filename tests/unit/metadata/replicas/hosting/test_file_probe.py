"""What a node does with a catalog file after a lookup in it has failed."""

from __future__ import annotations

import asyncio
import threading

import apsw
import pytest

from tests.kit.catalogues.replica_group import open_group

pytestmark = pytest.mark.usefixtures("tiny_layout")

LOOKUP_ERROR = apsw.ProtocolError("locking protocol")
"""SQLite raises it while a hung drive blocks another thread that holds a lock of the WAL."""


def test_a_file_that_hangs_blocks_no_event_loop_and_stays_in_service(
    tmp_path, monkeypatch, set_timeouts
):
    responds, threads = threading.Event(), []

    def hang():
        threads.append(threading.current_thread())
        if threads[-1] is not threading.main_thread():
            responds.wait()

    async def scenario():
        async with open_group(tmp_path) as group:
            store = next(iter(group.keeper.stores))
            set_timeouts(stall_s=0.05)
            with monkeypatch.context() as patch:
                patch.setattr(type(store.reader), "partitions", lambda _reader: hang())
                try:
                    assert await group.keeper.suspect(store, (), LOOKUP_ERROR)
                    assert await group.keeper.suspect(store, (), LOOKUP_ERROR)
                finally:
                    responds.set()
            assert store.failure is None

    asyncio.run(scenario())
    assert len(threads) == 1
    assert threads[0] is not threading.main_thread()


@pytest.mark.parametrize(
    ("error", "is_abandoned"),
    [(None, False), (apsw.ThreadingViolationError(), False), (apsw.IOError(), True)],
    ids=["readable", "in use", "unreadable"],
)
def test_only_a_file_that_cannot_be_read_leaves_the_service(
    tmp_path, monkeypatch, error, is_abandoned
):
    def read(_reader):
        if error is not None:
            raise error

    async def scenario():
        async with open_group(tmp_path) as group:
            store = next(iter(group.keeper.stores))
            with monkeypatch.context() as patch:
                patch.setattr(type(store.reader), "partitions", read)
                assert await group.keeper.suspect(store, (), LOOKUP_ERROR)
            assert store.failure is (error if is_abandoned else None)

    asyncio.run(scenario())
