"""How often links were used: counted without a write for each, and added up over all processes."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.jobs.security.share_counters import ShareCounterJob
from objstore.model.errors import Unavailable
from objstore.s3.inputs import GetObjectInput, RangeSpec
from objstore.service.access.share_counters import Fetched, ShareCounters

ACCOUNT = "account"
DIRECTORY = SimpleNamespace(
    share_with=lambda key: (ACCOUNT, SimpleNamespace(name=key)) if key.startswith("link") else None
)


async def answer(_call, _asked):
    return "object"


class Process:
    """A process that serves links."""

    def __init__(self, control):
        self.fetches = ShareCounters(control, DIRECTORY)
        self.get = self.fetches.counting(answer)

    async def fetch(self, key, at, first=None):
        """Read an object with a key."""
        call = SimpleNamespace(identity=SimpleNamespace(access_key=key), now=at)
        spec = None if first is None else RangeSpec(first, None, "")
        assert await self.get(call, GetObjectInput("box", b"a", range=spec)) == "object"


def test_fetches_of_all_processes_add_up(tmp_path) -> None:
    """A link that is fetched a thousand times a second must not cost a thousand writes, whichever process it comes to."""

    async def scenario():
        async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
            processes = [Process(control) for _ in range(2)]
            for number, process in enumerate(processes):
                for at in range(3):
                    await process.fetch("link", 10 * number + at)
                await process.fetch("link", 99, first=5)  # a player goes on
                await process.fetch("AKIA", 99)
            assert await processes[0].fetches.of(ACCOUNT) == {"link": Fetched(3, 2)}
            assert await control.revision() == 0
            for process in processes:
                await ShareCounterJob(process.fetches).work()
            assert await control.revision() == 2
            assert await Process(control).fetches.of(ACCOUNT) == {"link": Fetched(6, 12)}
            await processes[0].fetches.forget_all_but(ACCOUNT, {"other"})
            assert await control.list("shares/") == []

    asyncio.run(scenario())


def test_nothing_is_forgotten_while_the_control_store_is_away(tmp_path, monkeypatch) -> None:
    """Objects are served then, too, and links are fetched."""

    async def scenario():
        async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
            process = Process(control)
            await process.fetch("link", 1)
            with monkeypatch.context() as patch:
                patch.setattr(control, "put", away)
                with pytest.raises(Unavailable):
                    await process.fetches.save()
            await process.fetch("link", 2)
            await process.fetches.save()
            assert await Process(control).fetches.of(ACCOUNT) == {"link": Fetched(2, 2)}

    asyncio.run(scenario())


async def away(*_, **__):
    raise Unavailable("away")


def test_old_bytes_are_read() -> None:
    """Numbers that an earlier version saved must not keep a later one from showing links."""
    from objstore.service.access import share_counters as fetches

    assert fetches._CODEC.decode(
        bytes.fromhex("01ba153ea71463ec059207cf000001977420dc00")
    ) == Fetched(7, 1_750_000_000_000)
