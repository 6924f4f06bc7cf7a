"""The nodes of a cluster, as the admin API tells of them: how they are, which hold data, and what the next loss would cost."""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

from objstore.jobs.rebalance_progress import MoveProgress

__all__ = ["NextLoss", "Node", "Nodes"]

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
