"""Writes of workers to accounts with a quota: announced to the owner, who knows those of all processes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import msgspec

from objstore.cluster.control.remote_store import Peer
from objstore.model.names import CanonicalId
from objstore.server.workers.messages import WRITE_BEGINS, WRITE_ENDS, WRITES_BEFORE, AnnouncedWrite
from objstore.service.writes_in_flight import InFlight

__all__ = ["AnnouncedWrites", "AnnouncementEndpoint"]

CALL_S = 10.0


class AnnouncedWrites:
    """The owner's list, as a worker uses it."""

    def __init__(self, owner: Peer, name: str) -> None:
        """Take the name of this process: what it has begun is forgotten with it."""
        self._owner = owner
        self._name = name

    async def begin(self, account: CanonicalId, write: str, size: int) -> tuple[int, int]:
        """See `InFlight`. Raises `Unavailable`."""
        answer = await self._tell(WRITE_BEGINS, account, write, size)
        return msgspec.msgpack.decode(answer, type=tuple[int, int])

    async def before(self, account: CanonicalId, write: str) -> tuple[int, int]:
        """See `InFlight`. Raises `Unavailable`."""
        answer = await self._tell(WRITES_BEFORE, account, write)
        return msgspec.msgpack.decode(answer, type=tuple[int, int])

    async def end(self, account: CanonicalId, write: str) -> None:
        """See `InFlight`. Raises `Unavailable`."""
        await self._tell(WRITE_ENDS, account, write)

    async def _tell(self, method: str, account: CanonicalId, write: str, size: int = 0) -> bytes:
        told = AnnouncedWrite(account, f"{self._name}:{write}", size)
        return await self._owner.call(method, msgspec.msgpack.encode(told), deadline_s=CALL_S)


class AnnouncementEndpoint:
    """Answers workers."""

    def __init__(self, under_way: InFlight) -> None:
        self._in_flight = under_way
        self.methods: Mapping[str, Callable[[bytes], Awaitable[bytes]]] = {
            WRITE_BEGINS: self._begin,
            WRITES_BEFORE: self._before,
            WRITE_ENDS: self._end,
        }

    async def _begin(self, body: bytes) -> bytes:
        told = msgspec.msgpack.decode(body, type=AnnouncedWrite)
        others = await self._in_flight.begin(told.account, told.write, told.size)
        return msgspec.msgpack.encode(others)

    async def _before(self, body: bytes) -> bytes:
        told = msgspec.msgpack.decode(body, type=AnnouncedWrite)
        return msgspec.msgpack.encode(await self._in_flight.before(told.account, told.write))

    async def _end(self, body: bytes) -> bytes:
        told = msgspec.msgpack.decode(body, type=AnnouncedWrite)
        await self._in_flight.end(told.account, told.write)
        return b""
