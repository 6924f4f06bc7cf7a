"""What jobs do in a cluster: each node sees to what it leads, one does the rest for all, and any of them tells of everything."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol

import msgspec

from objstore.jobs.node_jobs import JobFigures
from objstore.model.errors import ObjstoreError

__all__ = ["ActivityHandler"]

_FIGURES: Final = "jobs.figures"
"""-> `JobFigures` of the node that is asked"""
_ANSWER_S: Final = 2.0


class _Peer(Protocol):
    @property
    def address(self) -> str: ...

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes: ...


class ActivityHandler:
    """Answers at one node."""

    def __init__(
        self, count_own: Callable[[], Awaitable[JobFigures]], peers: Sequence[_Peer]
    ) -> None:
        self._count_own = count_own
        self._peers = peers
        self.methods = {_FIGURES: self._answer}
        """For the talk connections of other nodes."""

    async def count(self) -> JobFigures:
        """Ask all nodes, and name those that do not answer."""
        return JobFigures.together(await asyncio.gather(self._count_own(), *map(_ask, self._peers)))

    async def _answer(self, _body: bytes) -> bytes:
        return msgspec.msgpack.encode(await self._count_own())


async def _ask(peer: _Peer) -> JobFigures:
    try:
        answer = await peer.call(_FIGURES, deadline_s=_ANSWER_S)
    except ObjstoreError:
        return JobFigures(silent=(peer.address,))
    return msgspec.msgpack.decode(answer, type=JobFigures)
