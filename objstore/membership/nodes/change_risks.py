"""The risks of a membership change, and the states of nodes that an operator should know about. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from objstore.cluster.nodes import ABSENT, DRAINED, NEW, REMOVED, STORAGE, NodeRecord
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.tolerance import count_data_nodes, domains_needed
from objstore.membership.health.diagnosis import Problem
from objstore.model.errors import InvalidArgument
from objstore.model.names import NodeId
from objstore.model.plural import counted
from objstore.placement import Ring
from objstore.replication.quorums import layout_limit

__all__ = [
    "change_warnings",
    "idle_nodes",
    "offline_nodes",
    "require_catalog_quorum",
    "require_tolerance",
]

_IDLE: Final = {
    NEW: "has joined and stores no data yet. Run `objstore-node cluster add {0}` to rebalance data to it.",
    DRAINED: "is drained. When `objstore-node cluster wait` returns, stop and remove it; `cluster add {0}` undoes the drain.",
    ABSENT: "was offline too long, so its data is rebuilt on the other nodes. "
    "Start it, or run `objstore-node cluster remove {0}`.",
}
_UNTESTED: Final = (
    "has joined and stores no data yet. It admits itself when its etcd works. "
    "If it shows no etcd problem and keeps waiting, run `objstore-node cluster add {0}`."
)
_LAST_PAIR: Final = (
    "is drained, but the only data node still needs its copy of the catalog. When the rebalance has ended and "
    "`objstore-node cluster check` passes, stop it and run `objstore-node cluster recover --without {0}`; "
    "`cluster add {0}` undoes the drain."
)
_PAIR: Final = 2


def offline_nodes(records: Sequence[NodeRecord], views: Sequence[NodeView]) -> dict[NodeId, str]:
    """Return the address of each node that does not respond."""
    silent = {view.address for view in views if view.state not in {"self", "alive"}}
    return {record.node_id: record.address for record in records if record.address in silent}


def require_catalog_quorum(
    catalog_ring: Ring | None, removed: Collection[NodeId], offline: dict[NodeId, str]
) -> None:
    """Refuse to remove a node that a partition needs for its quorum: only a quorum can replace a replica.

    Raises `InvalidArgument`.
    """
    if catalog_ring is None:
        return
    stuck: list[set[NodeId]] = []
    for row in catalog_ring.rows():
        voters = [catalog_ring.members[index].node for index in row]  # A node may have several.
        silent = offline.keys() & voters
        if 2 * sum(node in silent for node in voters) >= len(row) and not silent.isdisjoint(
            removed
        ):
            stuck.append(silent)
    if stuck:
        needed = sorted({offline[node] for nodes in stuck for node in nodes})
        without = " --without ".join(sorted(offline.values()))
        raise InvalidArgument(
            f"{len(stuck)} catalog partitions have no quorum without {' and '.join(needed)}, and a removal would not restore it. "
            f"Start a missing node first. If they are lost, run `objstore-node cluster recover --without {without}`"
        )


def require_tolerance(
    tolerance: int, before: Sequence[NodeRecord], after: Sequence[NodeRecord]
) -> None:
    """Refuse a change that leaves too few nodes for the chosen tolerance. Raises `InvalidArgument`."""
    needed, left = domains_needed(tolerance), count_data_nodes(after)
    if tolerance > 1 and left < needed <= count_data_nodes(before):
        raise InvalidArgument(
            f"tolerance {tolerance} needs {needed} nodes that store data, and this change would leave {left}. "
            "Add another node first, or run `objstore-node tolerance 1`"
        )


def change_warnings(before: Ring, after: Ring, offline: dict[NodeId, str]) -> Iterator[str]:
    """Yield what is dangerous about a change of the data ring."""
    if after is before:
        return
    old, new = (layout_limit(ring, "node") for ring in (before, after))
    if new < old:
        yield (
            f"this lowers the redundancy: data survives the loss of {counted(new, 'node')} "
            f"instead of {old}. To keep it, add another node first."
        )
    elif before.goal:
        old, new = (layout_limit(ring, "drive_after_node") for ring in (before, after))
        if new < old:
            yield (
                f"this lowers the redundancy: after the loss of a node, data survives {counted(new, 'further drive')} "
                f"instead of {old}. To keep it, add another node first."
            )
    receivers = {member.node for member in after.members if not member.is_draining}
    if silent := sorted(offline[node] for node in receivers & offline.keys()):
        yield f"the rebalance cannot finish until {' and '.join(silent)} responds or is removed."


def idle_nodes(records: Sequence[NodeRecord]) -> Iterator[Problem]:
    texts = dict(_IDLE)
    if sum(record.is_data_node for record in records) <= _PAIR:
        texts[NEW] = _UNTESTED
    if sum(record.has_drives and record.out not in {NEW, REMOVED} for record in records) == _PAIR:
        texts[DRAINED] = _LAST_PAIR
    for record in records:
        if STORAGE in record.roles and record.out in texts:
            text = f"this node {texts[record.out].format(record.address)}"
            yield Problem(name=record.out, text=text, nodes=(record.address,))
