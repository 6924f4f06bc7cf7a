"""Decides which etcd a mirror may follow, and to which peers it may send changes instead of all items. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from objstore.cluster.control.lineage import ControlDump, has_write
from objstore.etcd.mirror.messages import Cursor, Link, Position
from objstore.model.errors import ControlStoreUnfit, OtherCluster

__all__ = ["check_identity", "shares_history"]


def check_identity(
    known: ControlDump, found: ControlDump, fence: int, *, is_rebuilding: bool
) -> None:
    """Raise unless the etcd that holds `found` is the current one of the cluster whose mirror holds `known`.

    `fence` is the number of the newest known rebuild, and `is_rebuilding` says that the nodes are carrying it out.
    """
    is_unfinished = not found.cluster or found.recoveries < fence
    if is_unfinished and is_rebuilding:
        raise ControlStoreUnfit("the nodes are rebuilding it: wait for that to end")
    if known.cluster and not found.cluster:
        raise ControlStoreUnfit(
            "it has lost this cluster's data: run `objstore-node cluster recover`",
            own=known.cluster,
        )
    if known.cluster not in {"", found.cluster}:
        raise OtherCluster(
            "this node's etcd belongs to another cluster",
            own=known.cluster,
            found=found.cluster,
        )
    if found.recoveries < fence:
        raise ControlStoreUnfit(
            "it has data from before the last recovery: stop its members, or move its data aside and run "
            "`objstore-node cluster recover`"
        )


def shares_history(own: Position, sessions: Mapping[str, int], cursor: Cursor) -> bool:
    """Return whether a peer's etcd mirror holds the same state as this one, or an earlier state of the same history.

    `cursor` is the peer's position. This mirror must have the peer's newest write. Both mirrors must also have seen equally
    many disaster recoveries and rollback repairs of etcd, because those events renumber revisions.
    """
    other = Position.of(cursor.position)
    return (
        Link.DIVERGED not in {own.link, other.link}
        and own.generation == other.generation
        and other.revision > 0
        and has_write(sessions, cursor.newest_write)
    )
