"""Coordinator decisions: assigns partition leaders from the status reports of nodes. Does no I/O.

* Nothing is decided until a majority of the electorate (the nodes that elect the coordinator) has sent reports, and the other
  nodes have had time to do so.
* A replica can lead if its node reports, its own log lists it as a voter, and it reaches a majority of the voters in that log.
* Of these, only the replicas that the most nodes reach are eligible. If a network link breaks, leadership therefore moves away
  from the nodes at both of its ends.
* An eligible leader stays. One that does not start to serve before a timeout is replaced, and the timeout then doubles.

A wrong decision causes a pause but loses no data, because a leader needs the votes of a majority of the replicas, and each epoch
is issued only once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from objstore.consensus import Epoch, Membership, ReplicaId
from objstore.metadata.coordinator.connectivity import Connectivity, is_quorum
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leaders_and_voters.decisions import (
    ReplicaView,
    missing_leaders,
    next_steps,
)
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignment
from objstore.metadata.replicas.leaders_and_voters.leader_balance import LeaderBalance
from objstore.metadata.replicas.leaders_and_voters.partition_plan import matches_target
from objstore.metadata.replicas.leaders_and_voters.stripe_balance import (
    gathering_moves,
    stripe_swaps,
)
from objstore.model.names import NodeId, PartitionId

__all__ = ["Coordinator", "NodeReport"]

FRESH_S: Final = 3.0
"""How long a node's status report stays valid for the coordinator's decisions. Nodes send a report twice per second."""
GRACE_S: Final = 2.0
"""How long the coordinator waits for the remaining nodes' current status reports before it assigns leaders without them.

The wait starts when the coordinator is elected, when its process resumes after a stall, when the metadata ring changes, or when
it regains the reports of a majority. Without that majority it assigns no leaders at all.
"""
CUT_S: Final = 1.5
"""How long a link between two nodes must stay broken before the coordinator treats it as a network fault.

Both nodes must keep sending status reports during this time, which shows that neither of them has crashed.
"""
TAKEOVER_S: Final = 3.0
"""How long a newly assigned leader may take to learn of its assignment and start serving before it is replaced."""
TAKEOVER_S_MAX: Final = 24.0
"""The maximum time that a new leader gets to start serving. The allowed time doubles after each timeout, up to this value.

The doubling lets a leader on a slow drive succeed eventually.
"""
PREFER_AGAIN_S: Final = 300.0
"""How long a partition stays away from a preferred leader that resigned or failed to take over, as a damaged replica does."""

Assignments = Mapping[PartitionId, LeaderAssignment]
_Cuts = tuple[int, int]
"""A node's number of broken network links, as a pair: (links to nodes that elect the coordinator, links to any node)."""
_NO_CUTS: Final[_Cuts] = (0, 0)


class NodeReport(msgspec.Struct, frozen=True, array_like=True):
    """A node's periodic report to the coordinator: its replicas, the partitions that it leads, and its unreachable peers."""

    node_id: NodeId
    usable: tuple[ReplicaId, ...] = ()
    """IDs of the node's catalog replicas (one ID per drive) that are healthy enough to lead partitions."""
    serving: dict[PartitionId, Epoch] = {}
    """The partitions that the node leads and serves, with their epochs."""
    promised: dict[PartitionId, Epoch] = {}
    """The partitions whose assigned leader on this node has stepped down, cannot lead, or asks to be replaced.

    Each maps to the highest epoch known to be used in that partition. The next leader must be assigned a higher epoch.
    """
    down: tuple[NodeId, ...] = ()
    """The peers that the node's failure detector considers down."""
    members: dict[PartitionId, Membership] = {}
    """Each partition's voters and learners in the node's own log. Partitions that match the metadata ring are omitted."""
    handed_over: dict[PartitionId, ReplicaId] = {}
    """The leadership transfers whose target has caught up, as partition to target replica. The coordinator completes them."""
    ring_version: int | None = None
    """The metadata ring version that the node used for this report. Older releases omit this field and all fields after it."""
    blank: tuple[PartitionId, ...] = ()
    """The partitions that the metadata ring assigns to the node, but for which the node has no replica log yet."""
    epochs_sum: int | None = None
    """The sum of the epochs of all partitions, as this node knows them.

    Each leader assignment raises an epoch. So if the coordinator's own sum is higher, the node has missed an assignment.
    """


class Coordinator:
    """Assigns partition leaders from node status reports. Each `now` argument is a monotonic time in seconds.

    A node creates a new instance each time it is elected coordinator.
    """

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self.promised: dict[PartitionId, Epoch] = {}
        """For each partition, the highest epoch that a node has reported as used. The next leader must get a higher epoch."""
        self._members: dict[PartitionId, Membership] = {}
        """Each partition's voters and learners, as last reported by its leader. Cleared when the metadata ring changes."""
        self._reports: dict[NodeId, tuple[float, NodeReport]] = {}
        self._decided_at = float("-inf")
        self._grace_until = 0.0
        self._broken_since: dict[tuple[NodeId, NodeId], float] = {}
        self._lagging: dict[NodeId, tuple[int, float]] = {}
        """The nodes that have missed leader assignments, each mapped to (epoch sum, time at which it fell behind).

        The epoch sum is the total of all partitions' epochs at that time. The node has caught up once it reports that much.
        """
        self._unserved_since: dict[PartitionId, float] = {}
        self._takeover_s: dict[PartitionId, float] = {}
        self._balance = LeaderBalance()
        self._moves: dict[PartitionId, ReplicaId] = {}
        """The planned leadership transfers (partition to new leader) that have not been sent to the current leader's node yet."""
        self._tried_at: dict[PartitionId, float] = {}
        """For the partitions that do not have their preferred leader, when it last had its chance."""
        self._ready_transfers: dict[PartitionId, ReplicaId] = {}
        self._settled: object = None
        """The inputs of the last leader assignment round. A round with the same inputs is skipped.

        None if that round left work to do or a timeout running, or if a report or the layout has changed since.
        """

    def change_layout(self, layout: Layout) -> None:
        self._settled = None
        if layout.ring_version != self.layout.ring_version:
            self._members.clear()
            self._decided_at = float("-inf")
        self.layout = layout

    def record_report(self, report: NodeReport, now: float) -> bool:
        """Record a node's status report. Return whether leaders should be assigned now instead of at the next periodic run.

        Clients may be waiting for a new leader in these cases, so the result is True:
        * This is the node's first report, or it announces a leadership transfer that is ready to complete.
        * The node's usable replicas, unreachable peers or ring version have changed.
        """
        node = report.node_id
        if node in self._reports and now - self._reports[node][0] > CUT_S:
            # The node was down, which explains its broken links so far.
            self._broken_since = {k: at for k, at in self._broken_since.items() if node not in k}
        _, before = self._reports.get(node, (now, None))
        self._reports[node] = (now, report)
        if report == before and self._settled is not None and not report.handed_over:
            return False
        self._settled = None
        for partition, epoch in report.promised.items():
            self.promised[partition] = max(epoch, self.promised.get(partition, Epoch(0)))
        self._ready_transfers.update(report.handed_over)
        if self._knows_ring(report):
            for partition in report.serving:
                self._members[partition] = _membership(report, partition, self.layout)
        return before is None or bool(report.handed_over) or _health(report) != _health(before)

    @property
    def is_balanced(self) -> bool:
        """Whether the leader of every partition has reported exactly the replicas that the metadata ring assigns to it."""
        return all(
            matches_target(self._members.get(partition), wanted)
            for partition, wanted in self.layout.wanted.items()
        )

    def missing(self, assignments: Assignments, now: float) -> dict[PartitionId, ReplicaId]:
        """Return a new leader for each partition that needs one. Call this about twice per second."""
        fresh = {
            node: report for node, (at, report) in self._reports.items() if now - at <= FRESH_S
        }
        if not self._has_enough_reports(fresh, now):
            return {}
        self._tried_at = {p: at for p, at in self._tried_at.items() if now < at + PREFER_AGAIN_S}
        inputs = fresh.keys(), dict(assignments), self._balance.fit(now), set(self._tried_at)
        if inputs == self._settled:
            return {}
        plans_transfers = self._balance.is_due(now)
        leaders = self._decide(fresh, assignments, now)
        is_waiting = self._moves or self._unserved_since or self._broken_since or self._lagging
        is_idle = not (leaders or is_waiting or self._balance.has_promotions)
        self._settled = inputs if plans_transfers and is_idle else None
        return leaders

    def _decide(
        self, fresh: Mapping[NodeId, NodeReport], assignments: Assignments, now: float
    ) -> dict[PartitionId, ReplicaId]:
        links = Connectivity({node: report.down for node, report in fresh.items()})
        candidates = _Candidates(
            self.layout, fresh, links, self._cuts(links, now), self._behind(fresh, assignments, now)
        )
        serving = {
            p for p, assignment in assignments.items() if candidates.is_serving(p, assignment)
        }
        self._track_unserved(serving, assignments, now)
        eligible = {
            partition: candidates.eligible(partition, assignment, is_serving=partition in serving)
            for partition, assignment in assignments.items()
        }
        picture = ReplicaView(
            leader_of=lambda partition: assignments[partition].leader,
            members={partition: Membership(each) for partition, each in eligible.items()},
            wanted=self.layout.wanted,
            serving=serving,
            eligible=lambda partition, _voters: eligible[partition],
        )
        preferred = self._preferred_among(eligible)
        if missing := missing_leaders(
            replace(picture, wanted={**picture.wanted, **preferred}),
            is_late=lambda p: self._is_late(p, assignments[p], now),
        ):
            self._tried_at |= {
                p: now for p in missing if picture.leader_of(p) in preferred.get(p, ())
            }
            return missing
        healthy = candidates.healthy()
        self._balance.observe(healthy, now)
        # A prepared transfer blocks the writes of its partition, so it never waits for other changes.
        handed_over, self._ready_transfers = self._ready_transfers, {}
        prepared = {p: to for p, to in handed_over.items() if p in serving and to in healthy}
        replaced = self._replace_removed(picture, healthy, candidates)
        if not replaced:
            self._plan_transfers(picture, now)
        return replaced | prepared

    def record_assigned(self, partitions: Collection[PartitionId], now: float) -> None:
        """Start the timeout within which the newly assigned leaders of these partitions must begin to serve."""
        for partition in partitions:
            if self._has_timed_out(partition, now):
                doubled_s = 2 * self._takeover_s.get(partition, TAKEOVER_S)
                self._takeover_s[partition] = min(doubled_s, TAKEOVER_S_MAX)
            self._unserved_since[partition] = now

    def moves_from(
        self, node: NodeId, leader_of: Callable[[PartitionId], ReplicaId]
    ) -> dict[PartitionId, ReplicaId]:
        """Return the planned leadership transfers of the partitions that a node leads. Each transfer is returned only once."""
        homes = self.layout.homes
        of_node = {p: to for p, to in self._moves.items() if homes.get(leader_of(p)) == node}
        for partition, target in of_node.items():
            del self._moves[partition]
            if target in self.layout.preferred.get(partition, ()):
                self._tried_at[partition] = self._decided_at
        return of_node

    # --- nodes

    def _has_enough_reports(self, fresh: Mapping[NodeId, NodeReport], now: float) -> bool:
        """Return whether the coordinator has enough node status reports to assign leaders.

        A majority of the nodes that elect the coordinator must be reporting. During a grace period, all reports must also use the
        current metadata ring, and each silent node must be listed as down in more than half of them. A grace period of `GRACE_S`
        follows each election, stall of this process, ring change or loss of that majority.
        """
        has_quorum = bool(fresh) and is_quorum(fresh, self.layout.electorate)
        if not has_quorum or now - self._decided_at > GRACE_S:
            self._grace_until = now + GRACE_S
        self._decided_at = now
        if not has_quorum:
            return False
        if now >= self._grace_until:
            return True
        return all(map(self._knows_ring, fresh.values())) and all(
            2 * sum(node in report.down for report in fresh.values()) > len(fresh)
            for node in set(self.layout.homes.values()) - fresh.keys()
        )

    def _knows_ring(self, report: NodeReport) -> bool:
        return report.ring_version in {None, self.layout.ring_version}

    def _cuts(self, links: Connectivity, now: float) -> Mapping[NodeId, _Cuts]:
        """Count each node's network links that have been broken for at least `CUT_S`.

        Links to a node that is cut off from all others are not counted, because no choice of leader would help that node.
        """
        self._broken_since = {link: self._broken_since.get(link, now) for link in links.cut_links()}
        isolated = links.isolated()
        cuts: dict[NodeId, _Cuts] = {}
        for (node, client), since in self._broken_since.items():
            both_reported_at = min(self._reports[node][0], self._reports[client][0])
            if both_reported_at - since >= CUT_S and client not in isolated:
                electors, total = cuts.get(node, _NO_CUTS)
                cuts[node] = electors + (client in self.layout.electorate), total + 1
        return cuts

    def _behind(
        self, fresh: Mapping[NodeId, NodeReport], assignments: Assignments, now: float
    ) -> Collection[NodeId]:
        """Return the nodes whose copy of the leader assignments or metadata ring is outdated, as when they cannot reach etcd."""
        newest = sum(assignment.epoch for assignment in assignments.values())
        lagging = {}
        for node, report in fresh.items():
            if report.epochs_sum is not None and report.epochs_sum < newest:
                target, since = self._lagging.get(node, (0, now))
                lagging[node] = (target, since) if report.epochs_sum < target else (newest, now)
        self._lagging = lagging
        behind = {node for node, (_, since) in lagging.items() if now - since > FRESH_S}
        return behind.union(node for node, report in fresh.items() if not self._knows_ring(report))

    # --- takeovers

    def _track_unserved(
        self, serving: Collection[PartitionId], assignments: Assignments, now: float
    ) -> None:
        for partition in assignments:
            if partition in serving:
                self._unserved_since.pop(partition, None)
                self._takeover_s.pop(partition, None)
                if assignments[partition].leader in self.layout.preferred.get(partition, ()):
                    self._tried_at.pop(partition, None)
            else:
                self._unserved_since.setdefault(partition, now)

    def _is_late(self, partition: PartitionId, assignment: LeaderAssignment, now: float) -> bool:
        """Return whether the coordinator should stop waiting for a partition's assigned leader to start serving.

        It stops after a timeout, or when a node reports that the leader has stepped down, cannot lead in the assigned epoch, or
        asks to be replaced.
        """
        is_spent = self.promised.get(partition, 0) >= assignment.epoch > 0
        return is_spent or self._has_timed_out(partition, now)

    def _has_timed_out(self, partition: PartitionId, now: float) -> bool:
        waited_s = now - self._unserved_since.get(partition, now)
        return waited_s > self._takeover_s.get(partition, TAKEOVER_S)

    # --- planned leadership transfers

    def _replace_removed(
        self, picture: ReplicaView, healthy: Collection[ReplicaId], candidates: _Candidates
    ) -> dict[PartitionId, ReplicaId]:
        """Choose a new leader for each partition whose leader is no longer one of its replicas in the metadata ring.

        The old leader stays until all of the partition's replicas in the ring have become voters. The new leader's own log must
        list it as a voter, because it would otherwise refuse to lead after the old leader has already stopped.
        """
        unwanted = [p for p in self._members if picture.leader_of(p) not in picture.wanted[p]]
        if not unwanted:
            return {}
        reported = replace(picture, members=self._members)
        moves = next_steps(reported, unwanted, usable=healthy, kept=self.layout.homes).moves
        return {p: to for p, to in moves.items() if candidates.can_lead(to, p)}

    def _plan_transfers(self, picture: ReplicaView, now: float) -> None:
        """Plan leadership transfers to preferred leaders, and those that even out the number of leaders per drive."""
        if self._balance.is_due(now) and all(p in picture.serving for p in picture.wanted):
            leaders = {partition: picture.leader_of(partition) for partition in self._members}
            voters = {
                partition: [v for v in members.voters if v in picture.wanted[partition]]
                # The leader that sends a copy to a learner can slow down writes for it.
                if not members.learners
                else []
                for partition, members in self._members.items()
            }
            fit = self._balance.fit(now)
            preferred = self._preferred_among({p: fit.intersection(voters[p]) for p in voters})
            leveling = self._balance.moves(leaders, voters | preferred, now)
            if self.layout.preferred:
                due = {p: each for p, each in preferred.items() if p not in self._tried_at}
                self._moves = gathering_moves(leaders, due) or leveling
            else:
                self._moves = leveling or stripe_swaps(leaders, voters, fit, self.layout.homes)

    def _preferred_among(
        self, able: Mapping[PartitionId, Collection[ReplicaId]]
    ) -> dict[PartitionId, list[ReplicaId]]:
        """Return the preferred leaders that are able to lead, for the partitions that have any."""
        return {
            partition: found
            for partition, replicas in self.layout.preferred.items()
            if (found := [one for one in replicas if one in able.get(partition, ())])
        }


class _Candidates:
    """Determines which replicas are eligible to lead partitions, from the nodes' status reports at one point in time."""

    def __init__(
        self,
        layout: Layout,
        fresh: Mapping[NodeId, NodeReport],
        links: Connectivity,
        cuts: Mapping[NodeId, _Cuts],
        behind: Collection[NodeId],
    ) -> None:
        self._layout = layout
        self._fresh = fresh
        self._links = links
        self._cuts = cuts
        self._behind = behind
        self._usable = {
            replica: node for node, report in fresh.items() for replica in report.usable
        }

    def is_serving(self, partition: PartitionId, assignment: LeaderAssignment) -> bool:
        node = self._usable.get(assignment.leader)
        return node is not None and self._fresh[node].serving.get(partition) == assignment.epoch

    def eligible(
        self, partition: PartitionId, assignment: LeaderAssignment, *, is_serving: bool
    ) -> tuple[ReplicaId, ...]:
        """Return the replicas that tie as the best candidates to lead a partition, based on node health and connectivity.

        If the current leader is serving and its node has no broken network links, only that leader is returned.
        """
        if is_serving and not self._links.cut_from(self._usable[assignment.leader]):
            return (assignment.leader,)
        ranks = {
            replica: rank
            for replica in self._possible_voters(partition)
            if (node := self._usable.get(replica)) is not None
            and (node not in self._behind or (is_serving and replica == assignment.leader))
            and (rank := self._rank(replica, partition)) is not None
        }
        best = min(ranks.values(), default=None)
        return tuple(sorted(replica for replica, rank in ranks.items() if rank == best))

    def can_lead(self, replica: ReplicaId, partition: PartitionId) -> bool:
        return self._rank(replica, partition) is not None

    def healthy(self) -> set[ReplicaId]:
        """Return the replicas that may receive a planned leadership transfer.

        A node's replicas are excluded if it is isolated, has a lasting network fault (see `_cuts`), or has outdated leader
        assignments or an outdated metadata ring (see `_behind`).
        """
        unfit = {*self._cuts, *self._behind, *self._links.isolated()}
        return {replica for replica, node in self._usable.items() if node not in unfit}

    def _possible_voters(self, partition: PartitionId) -> set[ReplicaId]:
        voters = set(self._layout.wanted[partition])
        for report in self._fresh.values():
            if (membership := report.members.get(partition)) is not None:
                voters.update(membership.voters)
        return voters

    def _rank(self, replica: ReplicaId, partition: PartitionId) -> tuple[bool, _Cuts] | None:
        """Return a sort key for a replica as a candidate to lead a partition (lower is better), or None if it cannot lead.

        A replica is preferred if a majority of the partition's voters are both healthy and reachable from it. In a tie, the
        replica whose node has fewer broken network links is preferred.
        """
        node = self._usable[replica]
        report, homes = self._fresh[node], self._layout.homes
        logs = [] if partition in report.blank else [_membership(report, partition, self._layout)]
        if report.ring_version is None:
            # Older nodes report outdated memberships of the partitions that they follow.
            logs.append(Membership(self._layout.wanted[partition]))
        for voters in (log.voters for log in logs if replica in log.voters):
            reached = [v for v in voters if v in homes and self._links.reaches(node, homes[v])]
            if 2 * len(reached) > len(voters):
                confirmed = sum(voter in self._usable for voter in reached)
                return 2 * confirmed <= len(voters), self._cuts.get(node, _NO_CUTS)
        return None


def _health(report: NodeReport) -> object:
    return report.usable, report.down, report.ring_version


def _membership(report: NodeReport, partition: PartitionId, layout: Layout) -> Membership:
    return report.members.get(partition) or Membership(layout.wanted.get(partition, ()))
