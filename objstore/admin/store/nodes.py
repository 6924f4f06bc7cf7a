"""The admin API operations on cluster nodes: their state, and the changes that `objstore-node cluster` also makes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.peers.peer import NodeView
from objstore.health.node_loss_verdict import NextLoss
from objstore.jobs.healing.rebalance_progress import MoveProgress
from objstore.node_management.changes.requests import (
    ChangeRequest,
    HoldingNode,
    Outlook,
    RingChanges,
)

__all__ = ["ChangeAsked", "Node", "Nodes", "NodesView", "put_together"]


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster node."""

    address: str
    node_id: str
    """Empty if the node has never connected."""
    zone: str
    version: str
    state: str
    """`self` (the responding node), `alive`, `suspect`, `down`, `out`, `refused`, `unreached`, or `unlisted` (it stores data
    but is no longer in `--join`)."""
    problem: str
    """A problem that needs operator action; empty if there is none."""
    holds_data: bool
    """The node has drives."""
    out: str
    """Why the node receives no data: `new` (not added yet), `drained`, `absent` (marked out) or `removed`. Otherwise empty."""
    share: float
    """The node's fraction of all data in the latest ring."""


class Nodes(msgspec.Struct, frozen=True, kw_only=True):
    """All nodes, and the rebalance status."""

    nodes: list[Node]
    next_loss: NextLoss
    is_in_place: bool
    """The data is balanced."""
    pace: int
    """The throttle of repair, rebuild and rebalance, in percent; 0 pauses the rebalance."""
    move: MoveProgress | None
    """Rebalance progress for the current ring; null if none has started."""


class ChangeAsked(ChangeRequest, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A request to add, drain or remove a node, or to set the rebalance throttle."""


class NodesView:
    """Handlers of the node operations."""

    def __init__(
        self,
        views: Callable[[], Sequence[NodeView]],
        changes: RingChanges,
        next_loss: Callable[[], Awaitable[NextLoss]],
    ) -> None:
        self._views = views
        self._changes = changes
        self._next_loss = next_loss

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="nodes",
            summary="Get the cluster nodes, the effect of another node failure, and rebalance progress.",
            serve=self.nodes,
            action="objstore:GetCluster",
        )
        yield Operation(
            method="POST",
            path="nodes",
            summary="Add, drain or remove a node, or throttle the rebalance. `is_trial` requests a dry run.",
            serve=self.change,
            action="objstore:ChangeCluster",
        )

    async def nodes(self, _: AdminPrincipal, __: Nothing) -> Nodes:
        outlook = await self._changes.carry_out(ChangeRequest(is_trial=True))
        nodes = list(put_together(self._views(), outlook.nodes))
        move = outlook.move
        is_of_this_ring = move is not None and move.ring_version == outlook.ring_version
        return Nodes(
            nodes=nodes,
            next_loss=await self._next_loss(),
            is_in_place=outlook.is_in_place,
            pace=outlook.pace,
            move=move if is_of_this_ring else None,
        )

    async def change(self, _: AdminPrincipal, asked: ChangeAsked) -> Outlook:
        """Apply a change, or return its plan for a dry run."""
        return await self._changes.carry_out(asked)


def put_together(views: Sequence[NodeView], holding: Sequence[HoldingNode]) -> Iterator[Node]:
    """Yield each node that is in `--join` or still stores data."""
    left = {node.address: node for node in holding}
    for view in views:
        held = left.pop(view.address, None)
        yield Node(
            address=view.address,
            node_id=view.node_id,
            zone=view.zone,
            version=view.version,
            state=view.state,
            problem=view.problem,
            holds_data=held is not None,
            out="" if held is None else held.out,
            share=0 if held is None else held.share,
        )
    for held in left.values():
        if held.share:
            yield Node(
                address=held.address,
                node_id=held.node_id,
                zone="",
                version="",
                state="unlisted",
                problem="",
                holds_data=True,
                out=held.out,
                share=held.share,
            )
