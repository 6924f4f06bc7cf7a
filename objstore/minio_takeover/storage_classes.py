"""MinIO's `MINIO_STORAGE_CLASS_*=EC:N`, translated into `initial_data_tolerance`. Pure.

`EC:N` survives any N drives of an erasure set, and so as many nodes as hold no more than N of them. A value that cannot be met
is reported in the banner. It does not stop the start, because a node cannot tell yet whether its store is new.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from objstore.cluster.tolerance import can_lose_two_drives
from objstore.model.names import DriveId, NodeId
from objstore.model.plural import counted
from objstore.placement import ONE_ZONE, Member
from objstore.replication.layouts import choose_layout
from objstore.replication.scheme import scheme_for, scheme_for_nodes

__all__ = ["REDUCED", "STANDARD", "reduced_notice", "translate_standard"]

STANDARD: Final = "MINIO_STORAGE_CLASS_STANDARD"
REDUCED: Final = "MINIO_STORAGE_CLASS_RRS"
_PARITY: Final = re.compile(r"EC:([0-8])", re.IGNORECASE)
_SET_DRIVES_MAX: Final = 16


def translate_standard(value: str, drives_by_node: Sequence[int]) -> tuple[str, str]:
    """Return the value of `initial_data_tolerance` that comes closest to `EC:N`, and a banner line."""
    found = _PARITY.fullmatch(value)
    if found is None:
        return "auto", f"REJECTED      {STANDARD} is not EC:0 to EC:8. Correct or unset it."
    parity, nodes, name = int(found[1]), len(drives_by_node), f"{STANDARD}={value}"
    scheme = scheme_for_nodes(nodes) if nodes > 1 else scheme_for(drives_by_node[0])
    members = [
        Member(DriveId(f"{node}/{drive}"), NodeId(str(node)), ONE_ZONE)
        for node, count in enumerate(drives_by_node)
        for drive in range(min(count, _SET_DRIVES_MAX))
    ]
    goal, survived = _goal(parity, drives_by_node, members), scheme.m
    if goal.startswith("node") and (layout := choose_layout(members, goal)):
        survived = layout.code.m if can_lose_two_drives(members) else min(layout.code.m, 2)
    effect = "The numbers of drives and nodes determine the scheme."
    if goal != "auto":
        effect = (
            f"A new cluster gets initial_data_tolerance={goal}. "
            "An existing one keeps its scheme until you run `objstore-node tolerance --survive GOAL`, and `tolerance --drives 2`."
        )
    if parity <= survived:
        return goal, f"Parity        {name} is met. {effect}"
    return goal, (
        f"NOT MET       {name} asks that every object survives any {counted(parity, 'drive')}, but here some survive only "
        f"{survived}. {effect} Compare layouts with `objstore-node capacity`, and unset the variable to accept this one."
    )


def reduced_notice(value: str) -> str:
    if value.upper() in {"EC:0", "EC:1"}:
        return f"Parity        {REDUCED}={value}: REDUCED_REDUNDANCY objects have one parity shard."
    return f"NOT MET       {REDUCED}: REDUCED_REDUNDANCY objects survive only one loss. Upload them as STANDARD, and unset it."


def _goal(parity: int, drives_by_node: Sequence[int], members: Sequence[Member]) -> str:
    cheapest = choose_layout(members, "node")
    if cheapest is None:
        return "auto"
    on_node = -(-_set_drives(drives_by_node) // len(drives_by_node))
    if parity >= 2 * on_node:
        return "two-nodes"
    return "node" if parity <= min(on_node, cheapest.code.m, 2) else "node+drive"


def _set_drives(drives_by_node: Sequence[int]) -> int:
    """Return the size of MinIO's erasure sets: the largest divisor of the drives, if possible one that treats all nodes alike."""
    nodes = len(drives_by_node)
    sizes = [size for size in range(1, _SET_DRIVES_MAX + 1) if sum(drives_by_node) % size == 0]
    return max(sizes, key=lambda size: (size > 1 and 0 in (size % nodes, nodes % size), size))
