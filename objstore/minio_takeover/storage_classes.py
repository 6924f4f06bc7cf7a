"""MinIO's `MINIO_STORAGE_CLASS_*=EC:N`, translated into `initial_data_tolerance`. Pure.

`EC:N` survives any N drives of an erasure set, and so as many nodes as hold no more than N of them. A value that cannot be met
is reported in the banner. It does not stop the start, because a node cannot tell yet whether its store is new.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from math import ceil
from typing import Final

from objstore.cluster.tolerance import can_lose_two_drives
from objstore.model.names import DriveId, NodeId
from objstore.model.plural import counted
from objstore.placement import ONE_ZONE, Member
from objstore.replication.erasure_code_choice import choose_layout
from objstore.replication.scheme import scheme_for, scheme_for_nodes

__all__ = ["REDUCED", "STANDARD", "reduced_notice", "translate_standard"]

STANDARD: Final = "MINIO_STORAGE_CLASS_STANDARD"
REDUCED: Final = "MINIO_STORAGE_CLASS_RRS"
_PARITY: Final = re.compile(r"EC:([0-8])", re.IGNORECASE)
_SET_DRIVES_MAX: Final = 16
"""The size of MinIO's largest erasure set."""


def translate_standard(value: str, drives_by_node: Sequence[int]) -> tuple[str, str]:
    """Return the value of `initial_data_tolerance` that comes closest to MinIO's `EC:N`, and a banner line on the result.

    `drives_by_node` has the number of drives of each node.
    """
    match = _PARITY.fullmatch(value)
    if match is None:
        return "auto", f"REJECTED      {STANDARD} is not EC:0 to EC:8. Correct or unset it."
    parity = int(match[1])
    members = _ring_members(drives_by_node)
    goal = _closest_goal(parity, drives_by_node, members)
    survived = _survived_drive_losses(goal, drives_by_node, members)

    variable = f"{STANDARD}={value}"
    effect = "The numbers of drives and nodes determine the scheme."
    if goal != "auto":
        effect = (
            f"A new cluster gets initial_data_tolerance={goal}. "
            "An existing one keeps its scheme until you run `objstore-node tolerance --survive GOAL`, and `tolerance --drives 2`."
        )
    if parity <= survived:
        return goal, f"Parity        {variable} is met. {effect}"
    return goal, (
        f"NOT MET       {variable} asks that every object survives any {counted(parity, 'drive')}, but here some survive only "
        f"{survived}. {effect} Compare layouts with `objstore-node capacity`, and unset the variable to accept this one."
    )


def reduced_notice(value: str) -> str:
    """Return the banner line for a value of `MINIO_STORAGE_CLASS_RRS`. In objstore, that class always has one parity shard."""
    if value.upper() in {"EC:0", "EC:1"}:
        return f"Parity        {REDUCED}={value}: REDUCED_REDUNDANCY objects have one parity shard."
    return f"NOT MET       {REDUCED}: REDUCED_REDUNDANCY objects survive only one loss. Upload them as STANDARD, and unset it."


def _ring_members(drives_by_node: Sequence[int]) -> list[Member]:
    """Return a made-up ring member for each drive, up to one erasure set in each node, for the placement rules to evaluate."""
    members = []
    for node, drives_count in enumerate(drives_by_node):
        for drive in range(min(drives_count, _SET_DRIVES_MAX)):
            drive_id = DriveId(f"{node}/{drive}")
            members.append(Member(drive_id, NodeId(str(node)), ONE_ZONE))
    return members


def _closest_goal(parity: int, drives_by_node: Sequence[int], members: Sequence[Member]) -> str:
    """Return the value of `initial_data_tolerance` that survives about the same losses as `parity` parity shards in MinIO."""
    node_layout = choose_layout(members, "node")
    if node_layout is None:  # There are too few nodes for a choice.
        return "auto"
    # MinIO loses at most this many shards of an object together with one node.
    shards_on_node = ceil(_erasure_set_size(drives_by_node) / len(drives_by_node))
    if parity >= 2 * shards_on_node:
        return "two-nodes"
    if parity <= min(shards_on_node, node_layout.code.m, 2):
        return "node"
    return "node+drive"


def _survived_drive_losses(
    goal: str, drives_by_node: Sequence[int], members: Sequence[Member]
) -> int:
    """Return how many lost drives every object survives in a new store whose `initial_data_tolerance` is `goal`."""
    if goal in {"node", "node+drive"}:
        layout = choose_layout(members, goal)
        if layout is not None:
            if can_lose_two_drives(members):
                return layout.code.m
            return min(layout.code.m, 2)
    if len(drives_by_node) > 1:
        return scheme_for_nodes(len(drives_by_node)).m
    return scheme_for(drives_by_node[0]).m


def _erasure_set_size(drives_by_node: Sequence[int]) -> int:
    """Return the number of drives that MinIO puts into each erasure set.

    The candidates are the divisors of the number of drives, up to 16. MinIO takes the largest *symmetric* one: it is above 1,
    and a multiple or a divisor of the number of nodes, so it uses all nodes alike. Three nodes with 16 drives each thus get 12,
    not 16. If no candidate is symmetric, the largest one is used.
    """
    nodes = len(drives_by_node)
    drives = sum(drives_by_node)
    sizes = [size for size in range(1, _SET_DRIVES_MAX + 1) if drives % size == 0]
    symmetric = [size for size in sizes if size > 1 and (size % nodes == 0 or nodes % size == 0)]
    return max(symmetric or sizes)
