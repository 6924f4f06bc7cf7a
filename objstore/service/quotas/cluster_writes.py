"""Cluster-wide account quotas: each node counts the writes in flight on all nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from objstore.model.names import CanonicalId
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.service.quotas.writes_in_flight import Turn, WritesInFlight

__all__ = ["WRITES", "cluster_writes"]


class _WritesRequest(msgspec.Struct, frozen=True, array_like=True):
    account: CanonicalId
    turn: Turn
    is_short: bool
    """Whether the quota is nearly used up, so the node must release what it reserved for later writes."""


WRITES: Final = Method[_WritesRequest, tuple[int, int]]("quota.writes", 1.0)
"""Returns the bytes and the number of a node's in-flight writes to an account that began before `turn`."""


def cluster_writes(
    router: Router, address: str, peers: Sequence[Client], first: int
) -> WritesInFlight:
    """Return the write tracker of the node at `address`. It counts the writes of the peers, and reports its own to them.

    A peer that does not respond counts as zero, so that the loss of a node does not block writes.
    """

    async def count_remote(account: CanonicalId, turn: Turn, is_short: bool) -> tuple[int, int]:  # noqa: FBT001 - see `AskOthers`
        results = await WRITES.broadcast(peers, _WritesRequest(account, turn, is_short))
        found = results.responses.values()
        return sum(size for size, _ in found), sum(count for _, count in found)

    async def count_local(request: _WritesRequest) -> tuple[int, int]:
        return writes.count_for(request.account, request.turn, is_short=request.is_short)

    writes = WritesInFlight(count_remote, address, first)
    router.register(WRITES, count_local)
    return writes
