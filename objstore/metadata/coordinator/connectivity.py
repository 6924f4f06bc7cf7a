"""Connectivity between cluster nodes, derived from the reports of their failure detectors. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from objstore.model.names import NodeId

__all__ = ["Connectivity", "is_quorum"]


def is_quorum(nodes: Collection[NodeId], electorate: Collection[NodeId]) -> bool:
    """Return whether `nodes` include a majority of the coordinator's electors (`electorate`). True if there are no electors."""
    return not electorate or 2 * sum(node in nodes for node in electorate) > len(electorate)


class Connectivity:
    """The links between nodes. A link is broken if either end considers the other end down."""

    def __init__(self, down: Mapping[NodeId, Collection[NodeId]]) -> None:
        """`down` maps each reporting node to the nodes that it considers down."""
        self._down = down
        self._cuts: dict[NodeId, set[NodeId]] = {}
        for node, others in down.items():
            for other in others:
                if other in down and other != node:
                    self._cuts.setdefault(node, set()).add(other)
                    self._cuts.setdefault(other, set()).add(node)

    def reaches(self, node: NodeId, other: NodeId) -> bool:
        """Return whether the network link between two nodes works, which means that neither considers the other down.

        `node` must have sent a status report. `other` need not have.
        """
        return node == other or not (other in self._down[node] or other in self.cut_from(node))

    def cut_from(self, node: NodeId) -> Collection[NodeId]:
        return self._cuts.get(node, ())

    def cut_links(self) -> set[tuple[NodeId, NodeId]]:
        """Return the broken network links between nodes that send status reports, each as both (a, b) and (b, a)."""
        return {(node, other) for node, others in self._cuts.items() for other in others}

    def isolated(self) -> set[NodeId]:
        """Return the reporting nodes whose network links to all other reporting nodes are broken.

        An example is a node that was removed from the cluster but still runs.
        """
        return {node for node, cuts in self._cuts.items() if len(cuts) == len(self._down) - 1}
