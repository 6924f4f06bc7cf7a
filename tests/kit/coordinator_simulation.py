"""Seeded schedules of faults and membership changes for a simulated cluster, and the checks of its coordinator.

A schedule has a history of random steps, and then a stable period. Its *group* is a set of running nodes that reach etcd and each
other, except for at most one cut link, and that includes a majority of the electorate. The other nodes are off, paused, stuck
in their startup, or partitioned from the group, and the coordinator may be cut from etcd. If no link in the group is cut, one of
the other nodes may keep a single link to it.

Liveness: after 10 stable seconds, every node of the group can read and write each partition that has a majority of its voters in
the group, and that stays so. The exceptions are a partition whose only voters in the group are the ends of the cut link, and
one whose last membership change the group has lost in a disk rollback.
Status: if the loss limits say that any node can be lost, all partitions are available 10 seconds after one is lost.
Readiness: a node that can use all partitions is ready, and a node with a lasting outage reports it.
Safety, with every write: only the coordinator writes, epochs grow, leaders hold a replica, and a healthy node keeps its
partitions and the coordinator role.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from random import Random
from typing import Final

from objstore.cluster.control.keys import LEADERS_KEY
from objstore.cluster.nodes import DRAINED, REMOVED
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.cluster.tolerance import TOLERANCE_KEY
from objstore.health.loss_limits import serving_limit
from objstore.health.voter_survey import (
    cut_off_nodes,
    led_in,
    partition_voters,
    voting_group,
)
from objstore.metadata.cluster_catalog.availability import FAILOVER_S
from objstore.metadata.cluster_catalog.replication_status import ReplicationStatus
from objstore.metadata.coordinator.election import COORDINATOR_KEY
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import decode_assignments
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring
from objstore.replication.quorums import Place
from tests.kit.simulated_cluster import PARTITIONS, TICK_S, Cluster, Mirror, Node, finish

__all__ = ["STEPS", "Schedule"]

STABLE_S: Final = 10.0
STAYS_S: Final = 1.0
STABLE_TICK_S: Final = 1.0
"""Twice the real interval. This halves the cost of the stable period, and makes its deadline harder to meet."""
HEALTHY_S: Final = 4.0
"""A node counts as healthy after this long without a fault, because reports and verdicts can be that old."""
STEPS: Final = (
    *("crash", "crash", "restart", "restart", "power_cut", "pause", "cut", "cut", "split", "heal"),
    *("add", "add", "drain", "remove", "remove", "replace", "roll_back", "etcd_outage", "etcd_cut"),
)
_ALL: Final = tuple(map(PartitionId, range(PARTITIONS)))


class Violation(AssertionError):
    """A check has failed."""


class Schedule:
    """One seeded run."""

    def __init__(self, seed: int, *, tolerance: int = 1) -> None:
        """With tolerance 2, five nodes change from three to five replicas when the faults begin."""
        self.random = Random(seed)
        count, gateways = self.random.choice((3, 3, 3, 4, 4, 5)), self.random.random() < 0.15
        count = count if tolerance == 1 else 5
        self.cluster = Cluster(self.random, count, gateways=gateways)
        if tolerance > 1:
            finish(self.cluster.etcd.put(TOLERANCE_KEY, b"%d" % tolerance))
        self.cluster.on_write = self._check_write
        self.trace = [f"seed {seed}: {count} nodes and {gateways:d} gateways"]
        self.counts: Counter[str] = Counter()
        """How often each step was taken and each check applied."""
        self._backups = {
            node: (dict(node.disk), node.mirror.position) for node in self.cluster.nodes
        }
        self._names = decode_assignments(self.cluster.etcd.items[LEADERS_KEY].value)
        self._named_at = [self.cluster.now] * PARTITIONS
        self._coordinator = self.cluster.nodes[0]
        self._ring_nodes = {node.name for node in self.cluster.homes.values()}
        self._unwanted: set[tuple[PartitionId, Node]] = set()
        """The nodes that some ring has omitted from a partition. Such a leader may be replaced while healthy."""
        self._removed: set[NodeId] = set()
        self._majority_since: dict[Node, float] = {}
        self._uncut_since: dict[Node, float] = {}

    def play(self) -> str:
        """Return the first violation and the steps that led to it, or an empty text."""
        try:
            self._apply()
            self.cluster.is_unsteady = True
            for _ in range(self.random.randint(1, 6)):
                self._step(self.random.choice(STEPS))
                self._wait(self.random.choice((0, 0, 0.5, 0.5, 1, 1.5, 2.5, 4.5)))
            self.cluster.is_unsteady = False
            group = self._stabilize()
            self._check_liveness(group)
            self._check_status(group)
        except Violation as violation:
            return "\n".join([str(violation), *self.trace])
        return ""

    def _wait(self, seconds: float, tick_s: float = TICK_S) -> None:
        for _ in range(round(seconds / tick_s)):
            self.cluster.tick(tick_s)

    def _note(self, event: str, *nodes: Node) -> None:
        self.trace.append(f"{self.cluster.now:4} {event} {' '.join(node.name for node in nodes)}")

    # --- the history

    def _step(self, name: str) -> None:
        cluster = self.cluster
        for node in cluster.running:
            if node.store is not None:
                node.store.write()
        failed = [node for node in cluster.nodes if node.state != "running"]
        node = self._victim(failed if failed and name == "restart" else cluster.nodes)
        if getattr(self, f"_{name}")(node) is not False:
            self.counts[name] += 1
            self._note(name, node)
        self._apply()

    def _victim(self, nodes: Sequence[Node]) -> Node:
        """Choose a node, and the coordinator more often than the others."""
        coordinator = self._coordinator
        is_chosen = coordinator in nodes and self.random.random() < 0.25
        return coordinator if is_chosen else self.random.choice(nodes)

    def _crash(self, node: Node) -> None:
        node.stop()

    def _restart(self, node: Node) -> None:
        node.start()

    def _power_cut(self, missing: Node) -> None:
        for node in self.cluster.nodes:
            node.stop()
            if node is not missing and self.random.random() < 0.9:
                node.start()

    def _pause(self, node: Node) -> bool:
        if node.state not in {"running", "paused"}:
            return False
        node.state = "paused" if node.state == "running" else "running"
        return True

    def _cut(self, node: Node) -> None:
        other = self.random.choice([each for each in self.cluster.nodes if each is not node])
        self.cluster.cuts.add(frozenset((node, other)))
        self._note("cut", other)

    def _split(self, node: Node) -> None:
        side = [node, self.random.choice(self.cluster.nodes)]
        self._note("split", side[1])
        self._separate(side, [each for each in self.cluster.nodes if each not in side])

    def _separate(self, side: Collection[Node], others: Collection[Node]) -> None:
        self.cluster.cuts.update(frozenset((one, other)) for one in side for other in others)

    def _heal(self, _node: Node) -> None:
        self.cluster.cuts.clear()
        self.cluster.etcd.is_up = True

    def _etcd_outage(self, _node: Node) -> None:
        self.cluster.etcd.is_up = not self.cluster.etcd.is_up

    def _etcd_cut(self, node: Node) -> None:
        node.is_cut_from_etcd = not node.is_cut_from_etcd

    def _roll_back(self, node: Node) -> bool:
        """Restart a node with the disk and the mirror that it had before the history."""
        if node not in self._backups:
            return False
        disk, position = self._backups[node]
        self._backups.clear()
        node.disk, node.mirror = disk, Mirror(node, position)
        node.start()
        return True

    def _add(self, _node: Node | None = None) -> bool:
        if not self.cluster.etcd.is_up or len(self.cluster.nodes) >= 6:
            return False
        node = self.cluster.register()
        node.start()
        return True

    def _drain(self, node: Node) -> bool:
        if not self._may_change(node):
            return False
        self.cluster.record(node, out=DRAINED)
        return True

    def _remove(self, node: Node) -> bool:
        if not self._may_change(node):
            return False
        self.cluster.record(node, out=REMOVED)
        self._removed.add(node.name)
        self.cluster.retire(node, keeps_record=True)
        return True

    def _replace(self, node: Node) -> bool:
        """A new machine with an empty drive takes over the address, under a new node ID."""
        if not self._may_change(node):
            return False
        self.cluster.retire(node, keeps_record=False)
        return self._add()

    def _may_change(self, node: Node) -> bool:
        storage = [each for each in self.cluster.nodes if each.replica]
        return self.cluster.etcd.is_up and node in storage and len(storage) >= 3

    def _apply(self) -> None:
        """Apply a step to the network, and note since when each node has been healthy."""
        cluster = self.cluster
        cluster.rewire()
        in_cuts = set().union(*cluster.cuts)
        fit = [node for node in cluster.running if node.reaches_etcd]
        majority = [node for node in fit if self._is_majority(node.linked.intersection(fit))]
        self._majority_since = {n: self._majority_since.get(n, cluster.now) for n in majority}
        self._uncut_since = {
            node: self._uncut_since.get(node, cluster.now)
            for node in majority
            if node not in in_cuts
        }

    # --- the stable period

    def _is_majority(self, nodes: Collection[Node]) -> bool:
        electorate = self._ring_nodes - self._removed
        return 2 * sum(node.name in electorate for node in nodes) > len(electorate)

    def _stabilize(self) -> list[Node]:
        """Choose a group, repair it, and leave the other nodes in some kind of failure."""
        cluster, random = self.cluster, self.random
        cluster.flush_writes(float("inf"))
        self._heal(cluster.nodes[0])
        group = list(cluster.nodes)
        failed = [node for node in group if node.state != "running"]
        for node in dict.fromkeys([*failed, self._victim(group), random.choice(group)]):
            rest = [each for each in group if each is not node]
            if random.random() < (0.7 if node in failed else 0.3) and self._is_majority(rest):
                group = rest
        for node in group:
            node.is_cut_from_etcd = False
            if node.state == "paused":
                node.state = "running"
            elif node.state != "running":
                node.start()
        outsiders = [node for node in cluster.nodes if node not in group]
        for node in outsiders:
            self._leave_out(node, group)
        self._note("stable group", *group)
        if len(group) >= 3 and random.random() < 0.3:
            ends = random.sample(group, 2)
            cluster.cuts.add(frozenset(ends))
            self.counts["stable cut link"] += 1
            self._note("with the cut link", *ends)
        elif outsiders and random.random() < 0.3:
            ends = [outsiders[0], random.choice(group)]
            cluster.cuts.discard(frozenset(ends))
            ends[0].is_cut_from_etcd &= ends[0] is self._coordinator
            self._note("with the link", *ends)
        self._apply()
        return group

    def _leave_out(self, node: Node, group: Sequence[Node]) -> None:
        if node.state == "running":
            # Any other node that is cut from etcd would use it through its peers.
            fates = ("cut from etcd",) * 2 if node is self._coordinator else ()
            fate = self.random.choice(("off", "partitioned", "partitioned", *fates))
        else:
            fate = "starting" if self.random.random() < 0.2 else node.state
        if fate == "partitioned":
            self._separate([node], group)
        elif fate == "cut from etcd":
            node.is_cut_from_etcd = True
        elif fate != "paused":
            node.stop(fate)
        self._note(f"stays {fate}:", node)

    def _expected(self, group: Collection[Node]) -> set[PartitionId]:
        """Return the partitions that the group must serve. An uncommitted membership may still take effect."""
        cluster = self.cluster
        ends = next((cut for cut in cluster.cuts if cut.issubset(group)), frozenset())
        expected = set()
        for partition, committed in cluster.committed.items():
            logs = [log for node in cluster.nodes if (log := node.disk.get(partition))]
            held = [node.disk[partition] for node in group if partition in node.disk]
            if not any(
                log.membership == committed.membership or log.position >= committed.position
                for log in held
            ):
                continue  # A rollback has destroyed the group's only copy of the last membership change.
            possible = [committed, *(log for log in logs if log.position > committed.position)]
            for voters in {log.membership.voters for log in possible}:
                homes = [cluster.homes[voter] for voter in voters]
                inside = {node for node in homes if node in group and partition in node.disk}
                if 2 * len(inside) <= len(voters) or inside <= ends:
                    break
            else:
                expected.add(partition)
        return expected if self._is_majority(group) else set()

    def _unavailable(self, node: Node) -> set[PartitionId]:
        """Return the partitions in which a request to this node would fail."""
        unavailable = set()
        for partition in _ALL:
            leader = self.cluster.homes.get(node.map.names[partition].leader)
            if not (
                leader in node.linked
                and (leader is node or not node.is_down(leader.name))
                and leader.store is not None
                and leader.host.is_serving(partition)
                and leader.store.can_commit(partition)
            ):
                unavailable.add(partition)
        return unavailable

    def _require(
        self, group: Sequence[Node], partitions: Collection[PartitionId], check: str
    ) -> None:
        for node in group:
            if missing := self._unavailable(node).intersection(partitions):
                raise Violation(f"{check}: {node.name} cannot use the partitions {sorted(missing)}")

    def _check_liveness(self, group: Sequence[Node]) -> None:
        expected = self._expected(group)
        self._wait(STABLE_S, STABLE_TICK_S)
        expected &= self._expected(group)
        self._require(group, expected, "liveness")
        self._wait(STAYS_S, STABLE_TICK_S)
        self._require(group, expected & self._expected(group), "liveness")
        self.counts["liveness checks"] += bool(expected)
        self.counts["partitions required"] += len(expected)
        if expected and sum(node.coordination.driver.is_coordinator for node in group) > 1:
            raise Violation("liveness: the group has several coordinators")
        self._check_readiness(self.random.choice(group))

    def _check_readiness(self, node: Node) -> None:
        """Poll twice, as if the current state had lasted."""
        for node.poll_time in (0.0, FAILOVER_S):
            finish(node.availability.poll())
        complaint = node.availability.problem() or node.availability.notice()
        unavailable = self._unavailable(node)
        if complaint and not unavailable:
            raise Violation(f"readiness: {node.name} can use all partitions, and says: {complaint}")
        is_any_starting = any(each.state == "starting" for each in self.cluster.nodes)
        if unavailable and not complaint and not is_any_starting:
            raise Violation(f"readiness: {node.name} does not report its unavailable partitions")

    def _check_status(self, group: Sequence[Node]) -> None:
        """Lose a node if the status allows it. Whether all nodes reach etcd is a separate part of the status."""
        asked = self.random.choice(group)
        nodes = [node for node in self.cluster.running if node in asked.linked]
        statuses = {node.name: _status(node) for node in nodes}
        cut_off = cut_off_nodes(statuses)
        places = {name: Place(node=name) for name in statuses if name not in cut_off}
        usable = {
            replica: place for name, place in places.items() for replica in statuses[name].usable
        }
        groups = [partition_voters(holders, usable) for holders in led_in(statuses).values()]
        electing = tuple(place for name, place in places.items() if name in asked.map.electorate)
        groups.append(voting_group("coordinator", len(asked.map.electorate), electing))
        is_safe = len(groups) > PARTITIONS and all(serving_limit(g, "node") > 0 for g in groups)
        if not is_safe or not all(node.reaches_etcd for node in nodes):
            return
        lost = self._victim(nodes)
        lost.stop()
        self._note("status allows the loss of", lost)
        self._apply()
        self._wait(STABLE_S, STABLE_TICK_S)
        self._require([n for n in nodes if n is not lost and n.name not in cut_off], _ALL, "status")
        self.counts["status checks"] += 1

    # --- safety

    def _is_healthy(self, node: Node, since: dict[Node, float], at: float) -> bool:
        return at - max(since.get(node, at), node.failed_at) > HEALTHY_S

    def _check_write(self, writer: Node, key: str, sent_at: float) -> None:
        holder = self._coordinator
        if key == COORDINATOR_KEY:
            if writer is not holder and self._is_healthy(holder, self._majority_since, sent_at):
                raise Violation(f"safety: {writer.name} replaces a healthy coordinator")
            self._coordinator = writer
            self._note("coordinator", writer)
        elif writer is not holder:
            raise Violation(f"safety: {writer.name} writes {key} and is not the coordinator")
        elif key == LEADERS_KEY:
            self._check_assignments(sent_at)
        elif key.startswith(METADATA_RINGS):
            ring = Ring.decode(self.cluster.etcd.items[key].value)
            self._ring_nodes = {member.node for member in ring.members}
            self._note(f"ring {ring.version} of {' '.join(sorted(self._ring_nodes))}")
            self._unwanted.update(
                (p, node)
                for p in _ALL
                for node in self.cluster.nodes
                if str(node.replica) not in ring.homes(p)
            )
            self._majority_since.clear()
            self._apply()

    def _check_assignments(self, sent_at: float) -> None:
        cluster = self.cluster
        before, self._names = self._names, decode_assignments(cluster.etcd.items[LEADERS_KEY].value)
        for partition, old, new in zip(_ALL, before, self._names, strict=True):
            if new == old:
                continue
            self._note(f"partition {partition}, epoch {new.epoch}:", cluster.homes[new.leader])
            if new.epoch <= old.epoch:
                raise Violation("safety: an epoch is issued twice")
            if partition not in cluster.homes[new.leader].disk and not self.counts["roll_back"]:
                raise Violation("safety: the new leader has no replica")
            node = cluster.homes[old.leader]
            if (
                self._is_healthy(node, self._uncut_since, sent_at)
                and sent_at - self._named_at[partition] > HEALTHY_S
                and node.store is not None
                and node.store.can_commit(partition)
                and partition not in node.store.transfers
                and (partition, node) not in self._unwanted
            ):
                raise Violation(f"safety: {node.name} is healthy and loses partition {partition}")
            self._named_at[partition] = cluster.now


def _status(node: Node) -> ReplicationStatus:
    store = node.store
    led = {p: store.holders(p) for p in _ALL if store is not None and node.host.is_serving(p)}
    return ReplicationStatus(node.host.usable, led, node.host.down)
