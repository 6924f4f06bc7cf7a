"""The guard of `cluster recover` for drained nodes. Pure.

An operator drains a working node, so a drained node that does not respond was most likely stopped too early. Its data is then one
start away, and a recovery would discard it permanently.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from objstore.model.errors import InvalidArgument
from objstore.model.plural import counted
from objstore.node_management.recovery.report import ShardLoss

__all__ = ["DrainedNode", "require_no_data"]


class DrainedNode(NamedTuple):
    """A drained node that the operator has named as lost, and what it may still hold."""

    address: str
    sole_partitions: int
    """Metadata partitions of which no responding node has a replica."""
    newer_partitions: int
    """Metadata partitions in which it may have acknowledged writes that the responding nodes lack."""
    is_rebalanced: bool
    """Whether the rebalancer has moved all shards off its drives."""


def require_no_data(nodes: Collection[DrainedNode], loss: ShardLoss | None) -> None:
    """Raise `InvalidArgument` unless the responding nodes are known to have all data of the drained `nodes`."""
    holding = {
        node.address: ", and ".join(data)
        for node in nodes
        if (data := list(_remaining_data(node, loss or ShardLoss())))
    }
    if not holding:
        return
    causes = [
        f"{address} is drained, but its data has not all moved to the other nodes: {data}. "
        for address, data in holding.items()
    ]
    removals = " and ".join(f"`objstore-node cluster remove {address}`" for address in holding)
    raise InvalidArgument(
        f"{''.join(causes)}Start {' and '.join(holding)} again, run `objstore-node cluster wait`, and then {removals}. "
        "If the drives are permanently lost, repeat this command with --discard-drained-data"
    )


def _remaining_data(node: DrainedNode, loss: ShardLoss) -> Iterator[str]:
    if node.sole_partitions:
        yield f"no other node has a replica of {counted(node.sole_partitions, 'metadata partition')}"
    if node.newer_partitions:
        yield f"it may have the latest writes of {counted(node.newer_partitions, 'metadata partition')}"
    if objects := loss.by_node.get(node.address):
        about = "about " if loss.is_estimate else ""
        yield f"its shards are needed for {about}{counted(objects, 'object')}"
    elif (loss.is_estimate or loss.uncounted_partitions) and not node.is_rebalanced:
        yield "the rebalance has not ended, and not all objects could be checked"
