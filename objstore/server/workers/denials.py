"""What was refused in any process of a node, or at any node of a cluster: whichever is asked, it is gathered from all."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence

import msgspec

from objstore.cluster.control.remote_store import Peer
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.server.workers.group import WorkerGroup
from objstore.server.workers.messages import ALL_REFUSED, REFUSED
from objstore.service.iam.denials import DenialLog, Refused

__all__ = ["DenialEndpoint", "ask_owner", "gather_from_nodes", "gather_from_workers"]

CALL_S = 10.0
_NODE_S = 2.0


def gather_from_workers(refused: DenialLog, workers: WorkerGroup) -> None:
    """Let the owner's list be that of all processes; one that does not answer is left out."""

    async def gather() -> list[Refused]:
        found = refused.own()
        for answer in await workers.ask(REFUSED):
            found += msgspec.msgpack.decode(answer, type=list[Refused])
        return found

    refused.gather = gather


def gather_from_nodes(
    refused: DenialLog, others: Sequence[Peer]
) -> Mapping[str, Callable[[bytes], Awaitable[bytes]]]:
    """Let the list of a node, with those of its workers, be that of all; one that does not answer is left out.

    Returns what answers the others.
    """
    of_node = refused.gather

    async def ask(node: Peer) -> list[Refused]:
        try:
            answer = await node.call(REFUSED, b"", deadline_s=_NODE_S)
        except ObjstoreError:
            return []
        return msgspec.msgpack.decode(answer, type=list[Refused])

    async def gather() -> list[Refused]:
        found = await asyncio.gather(*map(ask, others))
        return sum(found, await of_node())

    async def tell(_body: bytes) -> bytes:
        return msgspec.msgpack.encode(await of_node())

    refused.gather = gather
    return {REFUSED: tell}


def ask_owner(refused: DenialLog, owner: Peer) -> None:
    """Let a worker's list be that of the owner, who asks all; its own where the owner does not answer."""

    async def gather() -> list[Refused]:
        try:
            answer = await owner.call(ALL_REFUSED, b"", deadline_s=CALL_S)
        except Unavailable:
            return refused.own()
        return msgspec.msgpack.decode(answer, type=list[Refused])

    refused.gather = gather


class DenialEndpoint:
    """Answers workers with the list of all processes."""

    def __init__(self, refused: DenialLog) -> None:
        self._refused = refused
        self.methods: Mapping[str, Callable[[bytes], Awaitable[bytes]]] = {ALL_REFUSED: self._show}

    async def _show(self, _body: bytes) -> bytes:
        return msgspec.msgpack.encode(await self._refused.gather())
