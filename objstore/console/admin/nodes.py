"""The admin API operations on cluster nodes: their state, and the changes that `objstore-node cluster` also makes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final, Literal, TypeAlias

import msgspec

from objstore.cluster.peers.peer import NodeView
from objstore.console.admin.operation import Nothing, Operation
from objstore.console.principal import AdminPrincipal
from objstore.jobs.rebalance_progress import MoveProgress
from objstore.membership.changes import ChangeRequest, HoldingNode, Outlook, RingChanges
from objstore.membership.redundancy import Redundancy
from objstore.model.objects import Scheme
from objstore.replication.data_rings import DataRings

__all__ = [
    "ChangeAsked",
    "NextLoss",
    "Node",
    "Nodes",
    "NodesView",
    "loss_by_quorums",
    "next_loss",
    "put_together",
]

_THERE: Final = frozenset({"self", "alive", "suspect"})
NextLoss: TypeAlias = Literal["nothing", "writes", "pause", "data"]
"""What the loss of one more node would cost: nothing; new large objects until it is back; a pause until it is back; or data."""


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """A node."""

    address: str
    node_id: str
    """Empty for one that was never heard."""
    zone: str
    version: str
    state: str
    """`self` for the one that answers, `alive`, `suspect`, `down`, `out`, `refused`, `unreached`, or `unlisted`: it holds data,
    and is no longer in the list that nodes are started with."""
    problem: str
    """What somebody should do something about."""
    holds_data: bool
    """It has drives."""
    out: str
    """Why it gets no data: `new`, nobody has asked for that; `drained`; `absent`, or `removed` for good. Empty where it does."""
    share: float
    """Of all data, as the newest ring has it."""


class Nodes(msgspec.Struct, frozen=True, kw_only=True):
    """All nodes, and where data is on its way."""

    nodes: list[Node]
    next_loss: NextLoss
    is_in_place: bool
    """All data is where it belongs."""
    pace: int
    """How many hundredths of the time a move may take; 0 stops it."""
    move: MoveProgress | None
    """Of the present ring; null where none has begun."""


class ChangeAsked(ChangeRequest, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Which nodes are to hold data, and how fast it may move there."""


class NodesView:
    """Serves them."""

    def __init__(
        self,
        views: Callable[[], Sequence[NodeView]],
        changes: RingChanges,
        rings: DataRings,
        redundancy: Callable[[], Awaitable[Redundancy]],
    ) -> None:
        self._views = views
        self._changes = changes
        self._rings = rings
        self._redundancy = redundancy

    def operations(self) -> Iterator[Operation]:
        """Yield what the admin API does with nodes."""
        yield Operation(
            method="GET",
            path="nodes",
            meaning="The nodes of a cluster, what the next loss would cost, and how far data is that moves.",
            serve=self.nodes,
            gives=Nodes,
            action="objstore:GetCluster",
        )
        yield Operation(
            method="POST",
            path="nodes",
            meaning="Let nodes hold data or give it away, and say how fast it moves; or see what that would be (`is_trial`).",
            serve=self.change,
            takes=ChangeAsked,
            gives=Outlook,
            action="objstore:ChangeCluster",
        )

    async def nodes(self, _: AdminPrincipal, __: Nothing) -> Nodes:
        """Tell how all nodes are, and how far data is that moves."""
        outlook = await self._changes.carry_out(ChangeRequest(is_trial=True))
        nodes = list(put_together(self._views(), outlook.nodes))
        move = outlook.move
        is_of_this_ring = move is not None and move.ring_version == outlook.ring_version
        loss = next_loss(nodes, outlook, self._rings.scheme)
        if loss == "nothing":
            loss = loss_by_quorums(await self._redundancy())
        return Nodes(
            nodes=nodes,
            next_loss=loss,
            is_in_place=outlook.is_in_place,
            pace=outlook.pace,
            move=move if is_of_this_ring else None,
        )

    async def change(self, _: AdminPrincipal, asked: ChangeAsked) -> Outlook:
        """Carry out a change, or say what it would be."""
        return await self._changes.carry_out(asked)


def put_together(views: Sequence[NodeView], holding: Sequence[HoldingNode]) -> Iterator[Node]:
    """Yield each node that is in the list or has data. One that was drained and taken out of the list is gone."""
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


def next_loss(nodes: Sequence[Node], outlook: Outlook, scheme: Scheme) -> NextLoss:
    """Say what the loss of one more node would cost."""
    holding = [node for node in nodes if node.holds_data]
    there = [node for node in holding if node.state in _THERE]
    # What was on a node that is away is made anew elsewhere, and counts until that is done.
    away = [
        node for node in holding if node not in there and (node.share or not outlook.is_in_place)
    ]
    if outlook.losses_max <= len(away):
        return "data"
    if away:
        return "pause"
    taking = [node for node in there if node.share]
    return "writes" if len(taking) <= scheme.durable_shards_min else "nothing"


def loss_by_quorums(redundancy: Redundancy) -> NextLoss:
    """Return the cost of one more loss when all nodes are online. The rings do not show lagging replicas, rebuilds or etcd."""
    if redundancy.is_whole:
        return "nothing"
    if redundancy.rebuilding:
        return "data"
    is_readable = msgspec.structs.replace(redundancy, is_writable=True).is_whole
    return "writes" if is_readable else "pause"
