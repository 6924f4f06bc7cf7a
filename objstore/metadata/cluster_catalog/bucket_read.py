"""A read of a bucket that spans several partitions: one call to each node that leads some of them.

The quorum read check (`objstore.metadata.cluster_catalog.quorum_read`) needs a majority of each partition's voters to confirm its
leader after the read began. In a small cluster the read calls those voters anyway, because they lead other partitions of the
bucket. So the request names the leaders that the caller expects, every response says which of them the node confirms, and the
caller counts the confirmations. That takes one round trip and no further RPC. If a leader is not confirmed by a majority, its
node is called again and runs the check itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, Generic, TypeVar

from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.local_partitions import Votes
from objstore.metadata.cluster_catalog.quorum_read import Claim, is_quorum_confirmed
from objstore.model.names import PartitionId

__all__ = ["BucketRead", "NodeRead"]

T = TypeVar("T")

NodeRead = Callable[[Mapping[str, Any], Sequence[Claim]], Coroutine[Any, Any, tuple[T, Votes]]]
"""A function that runs a `Catalog` read on one node. It takes the read's arguments and the leaders that the caller expects.

It returns the result, and which of those leaders the node's replicas still follow.
"""


class BucketRead(Generic[T]):
    """Reads a bucket's partitions from the nodes that lead them, for one client request.

    A result counts only if a majority of each partition's voters confirms that its leader still leads. If the request needs
    several rounds of reads, the later rounds reuse these confirmations.
    """

    def __init__(self, nodes: Sequence[NodeRead[T]], claims: Sequence[Claim]) -> None:
        self._nodes = nodes
        self._claims = claims
        self._confirmed: dict[PartitionId, set[ReplicaId]] = {c.partition: set() for c in claims}

    async def call(self, arguments: Mapping[int, Mapping[str, Any]]) -> list[T]:
        """Read from several nodes concurrently, and return the results in the order of `arguments`.

        `arguments` has the `Catalog` method arguments for each node, keyed by the node's index in this object's list of nodes.
        """
        results = await self._round(arguments, self._claims)
        for _, votes in results.values():
            for replica, partitions in votes.confirmed.items():
                for partition in partitions:
                    self._confirmed[partition].add(replica)
        unproven = {
            node: arguments[node]
            for node, (_, votes) in results.items()
            if not all(
                is_quorum_confirmed(voters, self._confirmed[partition])
                for partition, voters in votes.unproven.items()
            )
        }
        if unproven:
            results |= await self._round(unproven, ())
        return [result for result, _ in results.values()]

    async def _round(
        self, arguments: Mapping[int, Mapping[str, Any]], claims: Sequence[Claim]
    ) -> dict[int, tuple[T, Votes]]:
        calls = (self._nodes[node](of_node, claims) for node, of_node in arguments.items())
        return dict(zip(arguments, await asyncio.gather(*calls), strict=True))
