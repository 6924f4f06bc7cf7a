"""Quota accounting across workers: they announce their writes to the main process, which counts those of all processes."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.model.names import CanonicalId
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.service.quotas.writes_in_flight import InFlight

__all__ = ["AnnouncedWrites", "register_announcements"]


class AnnouncedWrite(msgspec.Struct, frozen=True, array_like=True):
    """A write to an account with a quota; its name begins with that of the worker."""

    account: CanonicalId
    write: str
    size: int


WRITE_BEGINS: Final = Method[AnnouncedWrite, tuple[int, int]]("worker.write-begins", 10.0)
WRITES_BEFORE: Final = Method[AnnouncedWrite, tuple[int, int]]("worker.writes-before", 10.0)
WRITE_ENDS: Final = Method[AnnouncedWrite, None]("worker.write-ends", 10.0)


class AnnouncedWrites:
    """The main process's list, as a worker uses it."""

    def __init__(self, main: Client, name: str) -> None:
        """Take the name of this process: what it has begun is forgotten with it."""
        self._main = main
        self._name = name

    async def begin(self, account: CanonicalId, write: str, size: int) -> tuple[int, int]:
        """Raises `Unavailable`."""
        return await WRITE_BEGINS.call(self._main, self._write(account, write, size))

    async def before(self, account: CanonicalId, write: str) -> tuple[int, int]:
        """Raises `Unavailable`."""
        return await WRITES_BEFORE.call(self._main, self._write(account, write))

    async def end(self, account: CanonicalId, write: str) -> None:
        """Raises `Unavailable`."""
        await WRITE_ENDS.call(self._main, self._write(account, write))

    def _write(self, account: CanonicalId, write: str, size: int = 0) -> AnnouncedWrite:
        return AnnouncedWrite(account, f"{self._name}:{write}", size)


def register_announcements(router: Router, writes: InFlight) -> None:
    router.register(WRITE_BEGINS, lambda one: writes.begin(one.account, one.write, one.size))
    router.register(WRITES_BEFORE, lambda one: writes.before(one.account, one.write))
    router.register(WRITE_ENDS, lambda one: writes.end(one.account, one.write))
