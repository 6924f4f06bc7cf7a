"""Coordinator decisions: assigns partition leaders from the reports of nodes. Pure.

He may be new in his office, cut off, or hear some nodes and not others. So
    * he decides nothing before a majority of the nodes has reported to him;
    * a node is down when most of the others say so, or when it says itself that it reaches no majority, and not because he alone
      does not hear it;
    * of whom he has heard nothing, and nobody says that it is down, he believes that everything is as it was.

The decisions themselves are those of one machine (`replicas.decisions`). Safety is the log's: whoever is named has to win a
majority of his partition, and an epoch is handed out once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

import msgspec

from objstore.consensus import Epoch, Membership, ReplicaId
from objstore.metadata.replicas.decisions import Picture, missing_leaders, next_steps
from objstore.metadata.replicas.leader_assignments import LeaderAssignment
from objstore.metadata.replicas.leader_balance import LeaderBalance
from objstore.metadata.replicas.plan import is_aligned
from objstore.model.names import NodeId, PartitionId

__all__ = ["Coordinator", "NodeReport"]

FRESH_S: Final = 3.0
"""A report counts for so long; nodes report every half second."""
TAKEOVER_S: Final = 3.0
"""How long a named leader may take to serve: it has to hear of it, and to win a majority."""


class NodeReport(msgspec.Struct, frozen=True, array_like=True):
    """What a node tells the coordinator of itself and of the others."""

    node_id: NodeId
    usable: tuple[ReplicaId, ...] = ()
    """Its stores that may lead."""
    serving: dict[PartitionId, Epoch] = {}
    """The partitions that it serves, and since which epoch."""
    promised: dict[PartitionId, Epoch] = {}
    """Epochs above the named one that were met: the next one has to be higher."""
    down: tuple[NodeId, ...] = ()
    """The nodes that it takes for down."""
    members: dict[PartitionId, Membership] = {}
    """As far as it knows, of partitions whose members are not those that are wanted."""
    handed_over: dict[PartitionId, ReplicaId] = {}
    """Partitions that it served, and whose next leader, as the coordinator asked for, has everything."""


class Coordinator:
    """One term of office. Time is monotonic, in seconds."""

    def __init__(
        self,
        nodes: Collection[NodeId],
        homes: Mapping[ReplicaId, NodeId],
        members: Mapping[PartitionId, Membership],
        wanted: Mapping[PartitionId, Sequence[ReplicaId]],
    ) -> None:
        """Begin a term; `homes` tells on which node a replica is."""
        self._nodes = frozenset(nodes)
        self._homes = homes
        self._members = dict(members)
        self._told: set[PartitionId] = set()
        """Partitions whose leader has said who the members are."""
        self._wanted = wanted
        self._reports: dict[NodeId, tuple[float, NodeReport]] = {}
        self._unserved_since: dict[PartitionId, float] = {}
        self.promised: dict[PartitionId, Epoch] = {}
        """Above these the next epochs have to be."""
        self._balance = LeaderBalance()
        self._moves: dict[PartitionId, ReplicaId] = {}
        """Who is to lead instead, where nothing is wrong."""
        self._handed_over: dict[PartitionId, ReplicaId] = {}

    @property
    def partitions(self) -> Collection[PartitionId]:
        """All that have to be led."""
        return self._members.keys()

    def hear(self, report: NodeReport, now: float) -> None:
        """Take a report."""
        self._reports[report.node_id] = (now, report)
        for partition, epoch in report.promised.items():
            self.promised[partition] = max(epoch, self.promised.get(partition, Epoch(0)))
        self._handed_over.update(report.handed_over)
        for partition in report.serving:
            self._told.add(partition)
            voters = tuple(sorted(self._wanted.get(partition, ())))
            self._members[partition] = report.members.get(partition) or Membership(voters)
        for partition, members in report.members.items():
            if partition not in self._told:
                self._members[partition] = members

    def missing(
        self, names: Mapping[PartitionId, LeaderAssignment], now: float
    ) -> dict[PartitionId, ReplicaId]:
        """Return who is to be named, for the partitions that need another leader."""
        fresh, down = self._judge(now)
        if not fresh:
            return {}
        usable = {replica for replica in self._homes if self._may_lead(replica, fresh, down)}
        serving = {
            partition
            for partition, name in names.items()
            if self._is_serving(partition, name, fresh, down)
        }
        self._note_unserved(serving, names, now)
        picture = Picture(
            leader_of=lambda partition: names[partition].leader,
            members=self._members,
            wanted=self._wanted,
            serving=serving,
            eligible=lambda _partition, voters: usable.intersection(voters),
        )
        missing = missing_leaders(picture, is_late=lambda p: self._is_late(p, names[p], now))
        return missing or self._better(picture, usable) or self._level(picture, usable, now)

    def moves_from(
        self, node: NodeId, leader_of: Callable[[PartitionId], ReplicaId]
    ) -> dict[PartitionId, ReplicaId]:
        """Return what a node is to hand over, each move once."""
        of_node = {p: to for p, to in self._moves.items() if self._homes.get(leader_of(p)) == node}
        self._moves = {p: to for p, to in self._moves.items() if p not in of_node}
        return of_node

    def _level(
        self, picture: Picture, usable: Collection[ReplicaId], now: float
    ) -> dict[PartitionId, ReplicaId]:
        """Let replicas lead evenly again; whoever leads goes on until the next one has everything, and is named then."""
        handed_over, self._handed_over = self._handed_over, {}
        self._balance.observe(usable, now)
        if self._balance.is_due(now) and all(p in picture.serving for p in self._members):
            leaders = {partition: picture.leader_of(partition) for partition in self._members}
            voters = {partition: members.voters for partition, members in self._members.items()}
            self._moves = self._balance.moves(leaders, voters, now)
        return {p: to for p, to in handed_over.items() if p in picture.serving and to in usable}

    def _is_late(self, partition: PartitionId, name: LeaderAssignment, now: float) -> bool:
        """Tell whether whoever was named will not begin: he has said that his epoch is spent, or takes too long."""
        is_spent = self.promised.get(partition, 0) >= name.epoch > 0
        return is_spent or now - self._unserved_since.get(partition, now) > TAKEOVER_S

    def _better(
        self, picture: Picture, usable: Collection[ReplicaId]
    ) -> dict[PartitionId, ReplicaId]:
        """Let leaders that nobody wants where they are give way, when all that are wanted can vote."""
        unaligned = [
            p for p, members in self._members.items() if not is_aligned(members, self._wanted[p])
        ]
        return (
            next_steps(picture, unaligned, usable=usable, kept=self._homes).moves
            if unaligned
            else {}
        )

    @property
    def is_balanced(self) -> bool:
        """Whether the leader of every partition has reported the members that the ring assigns."""
        return all(
            partition in self._told and is_aligned(self._members.get(partition), wanted)
            for partition, wanted in self._wanted.items()
        )

    def note_named(self, partitions: Collection[PartitionId], now: float) -> None:
        """Take note that these have a new leader, who needs time to begin."""
        self._unserved_since.update(dict.fromkeys(partitions, now))

    def _judge(self, now: float) -> tuple[Mapping[NodeId, NodeReport], frozenset[NodeId]]:
        """Return the reports that count, and who is down; nothing where they come from too few."""
        fresh = {node: told for node, (at, told) in self._reports.items() if now - at <= FRESH_S}
        if 2 * len(fresh) <= len(self._nodes):
            return {}, frozenset()
        return fresh, frozenset(node for node in self._nodes if self._is_down(node, fresh))

    def _is_down(self, node: NodeId, fresh: Mapping[NodeId, NodeReport]) -> bool:
        own = fresh.get(node)
        if own is not None and 2 * len(own.down) >= len(self._nodes):
            return True
        # Of all others, not of those that are heard: the silent ones may hear it well.
        against = sum(node in told.down for reporter, told in fresh.items() if reporter != node)
        return 2 * against > len(self._nodes) - 1

    def _may_lead(
        self, replica: ReplicaId, fresh: Mapping[NodeId, NodeReport], down: Collection[NodeId]
    ) -> bool:
        home = self._homes[replica]
        report = fresh.get(home)
        return home not in down and (report is None or replica in report.usable)

    def _is_serving(
        self,
        partition: PartitionId,
        name: LeaderAssignment,
        fresh: Mapping[NodeId, NodeReport],
        down: Collection[NodeId],
    ) -> bool:
        home = self._homes.get(name.leader)
        if home is None or home in down:
            return False
        report = fresh.get(home)
        return report is None or report.serving.get(partition) == name.epoch

    def _note_unserved(
        self, serving: Collection[PartitionId], names: Collection[PartitionId], now: float
    ) -> None:
        for partition in names:
            if partition in serving:
                self._unserved_since.pop(partition, None)
            else:
                self._unserved_since.setdefault(partition, now)
