"""Catalog lookups on the reader thread: results, errors and hangs."""

from __future__ import annotations

import asyncio
import threading

import pytest

from objstore.metadata.replicas.reads.read_thread import ReadThread
from objstore.model.errors import DriveUnavailable, NoSuchKey


class Hanging:
    """A file whose reads do not come back until the test lets them."""

    def __init__(self):
        self.released = threading.Event()

    async def read(self, lane):
        lane.record_file(self)
        assert self.released.wait(30)
        return "late"


@pytest.fixture
def told():
    return []


@pytest.fixture
def lane(told):
    lane = ReadThread(
        lambda file: told.append(("hangs", file)), lambda file: told.append(("goes on", file))
    )
    yield lane
    lane.close()


def test_concurrent_lookups_each_get_their_own_result_or_error(lane):

    async def found(number):
        await asyncio.sleep(0)  # as a page does between its scans
        return number

    async def refused():
        raise NoSuchKey

    async def scenario():
        calls = [lane.run(lambda number=number: found(number)) for number in range(100)]
        return await asyncio.gather(*calls, lane.run(refused), return_exceptions=True)

    *answers, refusal = asyncio.run(scenario())
    assert answers == list(range(100))
    assert isinstance(refusal, NoSuchKey)


def test_cancelled_lookup_does_not_affect_other_lookups(lane):

    async def found():
        return 1

    async def scenario():
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await lane.run(found)
        return await lane.run(found)

    assert asyncio.run(scenario()) == 1


def test_hung_lookup_does_not_block_other_lookups(lane, told, monkeypatch, set_timeouts):
    """Its caller gets an error and a new thread takes over. The file is reported when it hangs and when it recovers."""
    set_timeouts(stall_s=0.0)
    monkeypatch.setattr("objstore.metadata.replicas.reads.read_thread.WATCH_EVERY_S", 0.01)
    file = Hanging()

    async def found():
        return "in time"

    async def scenario():
        async with asyncio.timeout(600):
            answers = await asyncio.gather(
                lane.run(lambda: file.read(lane)), lane.run(found), return_exceptions=True
            )
            assert told == [("hangs", file)]
            file.released.set()
            while len(told) < 2:  # noqa: ASYNC110 - nobody waits for the end of a read that hung
                await asyncio.sleep(0)
            return answers

    hanging, other = asyncio.run(scenario())
    assert isinstance(hanging, DriveUnavailable)
    assert other == "in time"
    assert told == [("hangs", file), ("goes on", file)]
