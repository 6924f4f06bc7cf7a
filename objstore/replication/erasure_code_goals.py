"""The goal of a cluster's data ring, and the rules for when its erasure code is chosen.

Choosing another code rewrites all large objects. It therefore happens only when the operator asks, when the nodes can no longer
hold the current code, and during bootstrap, which lasts until the cluster has a bucket and all its initial storage nodes are in
the ring. During bootstrap a control store item holds the goal. Afterwards only the ring does.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from objstore.cluster.control.keys import INITIAL_GOAL_KEY
from objstore.cluster.control.store import BUCKETS, ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import DRAINED, STORAGE, NodeRecord, list_nodes
from objstore.model.features import DATA_GOALS
from objstore.model.objects import Scheme
from objstore.placement import Member, Ring, count_domains, count_nodes
from objstore.replication.erasure_code_choice import NODES_MIN, Layout, choose_layout, keep_layout
from objstore.replication.erasure_coding import has_code
from objstore.replication.scheme import schemes_of

__all__ = ["TWO_NODES", "default_goal", "end_founding", "founding_item", "next_layout"]

TWO_NODES: Final = "two-nodes"
"""The name under which operators see the empty goal."""
_DEFAULT_NODES_MAX: Final = 5
"""Larger clusters get no default goal, because 4+2 with one shard per node uses as little space and survives two node losses."""


def founding_item(choice: str, founders_count: int) -> dict[str, bytes]:
    """Return the control store item that holds a new cluster's `initial_data_tolerance` during bootstrap."""
    return {} if choice == TWO_NODES else {INITIAL_GOAL_KEY: f"{choice} {founders_count}".encode()}


def default_goal(members: Sequence[Member]) -> str:
    """Return the goal that a new cluster with these drives gets if the operator chooses none."""
    nodes, drives = count_domains(members), sum(not member.is_draining for member in members)
    if not (NODES_MIN <= nodes <= _DEFAULT_NODES_MAX and drives > nodes and has_code()):
        return ""
    layout = choose_layout(members, "node+drive")
    return "node+drive" if layout is not None and layout.code != Scheme(1, 2) else ""


async def end_founding(control: ControlStore, newest: Ring | None, *, is_chosen: bool) -> None:
    """Delete the bootstrap item once bootstrap is over or the operator has chosen a goal."""
    if await control.list(INITIAL_GOAL_KEY) and (
        is_chosen or not await _founding_choice(control, newest)
    ):
        await control.delete(INITIAL_GOAL_KEY)


async def next_layout(
    control: ControlStore,
    newest: Ring | None,
    members: Sequence[Member],
    records: Sequence[NodeRecord],
    goal: str | None,
) -> tuple[str, Layout | None]:
    """Return the goal and the layout of the next ring. `goal` is the operator's new choice, if any."""
    if goal is None:
        goal = await _founding_goal(control, newest, members)
    if goal is None and newest is not None and newest.parity:
        active = {member.node for member in newest.members if not member.is_draining}
        is_drain = any(one.out == DRAINED and one.node_id in active for one in records)
        if kept := keep_layout(members, newest.goal, schemes_of(newest).large, is_strict=is_drain):
            return newest.goal, kept
    if goal is None:
        goal = "" if newest is None else newest.goal
    return goal, choose_layout(members, goal) if goal else None


async def _founding_goal(
    control: ControlStore, newest: Ring | None, members: Sequence[Member]
) -> str | None:
    """During bootstrap, return the goal for which to choose a code now. Return None to keep the current code."""
    choice, gate = await _founding_choice(control, newest), FeatureGate(control)
    if not choice or not await gate.is_supported(DATA_GOALS):
        return None
    has_new_node = newest is None or count_nodes(members) > count_nodes(newest.members)
    if not has_new_node and await control.list(BUCKETS, limit=1):
        return None
    if choice != "auto":
        return choice
    # A default must not prevent the rollback of a standalone store that an older release wrote.
    return default_goal(members) if await gate.could_be_available(DATA_GOALS) else None


async def _founding_choice(control: ControlStore, newest: Ring | None) -> str:
    """Return `initial_data_tolerance` during bootstrap, and an empty string afterwards."""
    items = await control.list(INITIAL_GOAL_KEY)
    if not items:
        return ""
    choice, founders = items[0].value.decode().split()
    records = (await list_nodes(control)).values()
    others = sum(bool(one.roles) and STORAGE not in one.roles for one in records)
    is_complete = newest is not None and count_nodes(newest.members) + others >= int(founders)
    return "" if is_complete and await control.list(BUCKETS, limit=1) else choice
