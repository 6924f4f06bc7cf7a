"""Writes to accounts with a quota, counted on all nodes: each tells the others what it has under way."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

import msgspec

from objstore.cluster.control.remote_store import Peer
from objstore.model.errors import ObjstoreError
from objstore.model.names import CanonicalId
from objstore.service.account_quota import AccountQuotas
from objstore.service.writes_in_flight import Turn

__all__ = ["WRITES", "count_on_all_nodes"]

WRITES: Final = "quota.writes"
"""Which writes to an account began before one of mine? (`_Asked`) -> their bytes and number."""
_ANSWER_S: Final = 1.0


class _Asked(msgspec.Struct, frozen=True, array_like=True):
    account: CanonicalId
    turn: Turn
    is_short: bool
    """Whether nobody may keep room for later."""


def count_on_all_nodes(
    quotas: AccountQuotas, own: str, others: Sequence[Peer]
) -> Mapping[str, Callable[[bytes], Awaitable[bytes]]]:
    """Let the quotas of a node, named `own`, hold for all. Returns what answers the others.

    One that does not answer counts for nothing: the loss of a machine must not refuse writes.
    """
    writes = quotas.own_writes

    async def ask(node: Peer, question: bytes) -> tuple[int, int]:
        try:
            answer = await node.call(WRITES, question, deadline_s=_ANSWER_S)
        except ObjstoreError:
            return 0, 0
        return msgspec.msgpack.decode(answer, type=tuple[int, int])

    async def ask_all(account: CanonicalId, turn: Turn, is_short: bool) -> tuple[int, int]:  # noqa: FBT001 - as the question has it
        question = msgspec.msgpack.encode(_Asked(account, turn, is_short))
        found = await asyncio.gather(*(ask(node, question) for node in others))
        return sum(size for size, _ in found), sum(count for _, count in found)

    async def tell(body: bytes) -> bytes:
        asked = msgspec.msgpack.decode(body, type=_Asked)
        found = writes.count_for(asked.account, asked.turn, is_short=asked.is_short)
        return msgspec.msgpack.encode(found)

    writes.node = own
    writes.ask_others = ask_all
    return {WRITES: tell}
