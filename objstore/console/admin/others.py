"""The other nodes, for whoever looks after the cluster at this one."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from objstore.cluster.peers.peer import NodeView
from objstore.membership.changes import RingChanges
from objstore.replication.data_rings import DataRings

if TYPE_CHECKING:
    from objstore.console.admin.operation import Operation

__all__ = ["Others"]


@dataclass(frozen=True, slots=True)
class Others:
    """What this node knows of them."""

    views: Callable[[], Sequence[NodeView]]
    """How this node sees all, itself included."""
    changes: RingChanges

    def operations(self, rings: DataRings) -> Iterator[Operation]:
        """Yield what the admin API does with nodes."""
        from objstore.console.admin.nodes_view import NodesView  # noqa: PLC0415 - with the first question

        return NodesView(self.views, self.changes, rings).operations()
