"""The roster: which nodes belong to the cluster, and which nodes may bootstrap a new one. Pure.

The members are the nodes whose record in the control store is not marked as removed. A node that has not read any node records
yet uses *provisional* addresses instead: those of the *founders* (the nodes that bootstrap a new cluster), or of the members that
a *seed* (an entry in `--join`) reported.

A node that finds its own address in `--join` takes that list as the founders. Any other node runs discovery against its seeds. It
joins if a seed belongs to a cluster. Otherwise it becomes a founder only if

    * the seeds resolve to this node too, and every address responds, so no silent address can hide a cluster,
    * at least three of the responding nodes have data directories, and
    * it has published the set of responding nodes, and each of them reports the same set.

A node publishes one set at a time, and never changes its set once it is a founder. So two groups cannot both bootstrap a cluster
when one group's set contains the other's, as happens while addresses are added to a DNS name one by one. Once the founders are
agreed, the other nodes adopt that list.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec

from objstore.cluster.nodes import REMOVED, NodeRecord

__all__ = ["FOUNDERS_MIN", "DiscoveryReport", "DiscoveryRound", "Roster"]

FOUNDERS_MIN: Final = 3
"""The minimum number of nodes with drives needed to bootstrap a cluster, unless `--join` lists each node explicitly."""


class DiscoveryReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The response to a discovery request. A starting node uses it to find a cluster, or other nodes to bootstrap one with."""

    members: tuple[str, ...] = ()
    """The addresses of all cluster nodes. Empty unless the responding node already belongs to a cluster."""
    founders: tuple[str, ...] = ()
    seen: tuple[str, ...] = ()
    """The addresses that the responding node reached when it last queried its `--join` entries, including its own address."""
    has_directories: bool = False


class DiscoveryRound(NamedTuple):
    """The result of one discovery round, which queries every address that the seeds (the `--join` entries) resolve to."""

    reports: Mapping[str, DiscoveryReport]
    """The response of each node that was reached, by peer address. This node is included if `--join` resolves to it."""
    failures: Mapping[str, str]
    """The error for each `--join` entry that did not resolve, and for each address that did not respond."""


@dataclass(kw_only=True)
class Roster:
    """The local node's view of which nodes belong to the cluster, or will bootstrap it."""

    address: str
    node_id: str
    seeds: Sequence[str] = ()
    has_directories: bool = False
    records: Sequence[NodeRecord] = ()
    provisional: Sequence[str] = ()
    """Addresses that are treated as cluster nodes even if the control store has no node record for them yet."""
    founders: Sequence[str] = ()
    """The addresses of the nodes that bootstrap the cluster. The first nodes in this list run the initial etcd members."""
    has_cluster: bool = False
    """Whether this node's data directories or its control store show that the cluster already exists."""
    is_joining: bool = False
    """Whether a node reached through `--join` has reported that the cluster already exists."""
    _seen: tuple[str, ...] = field(default=(), init=False)

    @property
    def knows_cluster(self) -> bool:
        """Whether the cluster is known to exist. If so, this node never bootstraps a new one."""
        return self.has_cluster or self.is_joining

    def addresses(self, located: Mapping[str, str]) -> list[str]:
        """Return the addresses of all nodes, including this one: those from `--join` in their order, then the others.

        `located` has the addresses that running nodes announce, by node ID. They override the node records, which cannot be
        updated while etcd is down.
        """
        found, former = {self.address}, set()
        for record in self.records:
            if record.address and record.node_id != self.node_id and record.out != REMOVED:
                found.add(located.get(record.node_id, record.address))
            former.add(record.address)
        found.update(address for address in self.provisional if address not in former)
        listed = [address for address in self.seeds if address in found]
        return listed + _ordered(found.difference(listed))

    def drop_absent(self, connected: Mapping[str, str]) -> None:
        """Prune the provisional members: addresses that count as nodes only because they were configured or found at startup.

        An address stays provisional if its node is connected and has not yet written its node record. Call this once the nodes
        of the first metadata ring have registered. `connected` maps the address of each connected peer to its node ID.
        """
        recorded = {record.node_id for record in self.records if record.address}
        self.provisional = [
            address
            for address in self.provisional
            if address in connected and connected[address] not in recorded
        ]

    def report(self, addresses: Sequence[str]) -> DiscoveryReport:
        """Build the response for a starting node that is looking for a cluster.

        If this node belongs to a cluster, the response lists the members' `addresses`. Otherwise it lists the nodes that this
        node has found for bootstrapping one.
        """
        if self.has_cluster:
            return DiscoveryReport(members=tuple(addresses))
        return DiscoveryReport(
            founders=() if self.is_joining else tuple(self.founders),
            seen=self._seen,
            has_directories=self.has_directories,
        )

    def learn(self, survey: DiscoveryRound, *, is_isolated: bool = False) -> str:
        """Update the list of cluster members from the responses of the nodes in `--join`.

        Return why startup must wait, or an empty string. If the control store already lists members, the responses are ignored
        unless `is_isolated` is set. It means that none of those members is reachable, perhaps because all were replaced while
        this node was offline.
        """
        if not is_isolated and any(record.address for record in self.records):
            return ""
        members = {member for report in survey.reports.values() for member in report.members}
        if members - {self.address}:
            self.is_joining = self.is_joining or not self.has_cluster
            self.provisional = _ordered(members.union(survey.reports))
        elif self.has_cluster and not (self.founders or self.records):
            self.provisional = _ordered({*self.provisional, *survey.reports})
        if self.knows_cluster or self.founders:
            return ""
        return self._agree_on_founders(survey)

    def _agree_on_founders(self, survey: DiscoveryRound) -> str:
        reports = survey.reports
        if proposals := [report.founders for report in reports.values() if report.founders]:
            if self.address not in proposals[0]:
                names = ", ".join(proposals[0])
                return f"waiting for {names} to create the cluster: {self.address} is not one of them, and joins afterwards"
            self.founders = self.provisional = proposals[0]
            return ""
        published, self._seen = self._seen, ()
        if survey.failures:
            causes = "; ".join(f"{seed}: {cause}" for seed, cause in survey.failures.items())
            return f"waiting for the nodes that --join names: {causes}"
        if self.address not in reports:
            return (
                "waiting for a node in --join to belong to a cluster. To create one with this node, --join must "
                f"list {self.address} or a name that resolves to it"
            )
        self._seen = tuple(_ordered(reports))
        founders = [address for address in self._seen if reports[address].has_directories]
        if len(founders) < FOUNDERS_MIN:
            return (
                f"waiting for --join to resolve to {FOUNDERS_MIN} nodes with directories, or to a running cluster: found "
                f"{len(founders)}. To create a smaller cluster, list each node's --peer-address in --join"
            )
        if published != self._seen or any(each.seen != published for each in reports.values()):
            return f"waiting for {', '.join(self._seen)} to find the same nodes: give all of them the same --join"
        self.founders = self.provisional = founders
        return ""

    def gateways(self) -> Collection[str]:
        """Return the addresses of the gateway-only nodes, which have no drives.

        An address is left out if it also appears in the record of a node that has drives.
        """
        storing = {record.address for record in self.records if record.has_drives}
        return {record.address for record in self.records} - storing


def _ordered(addresses: Iterable[str]) -> list[str]:
    """Sort addresses so that `node-9` comes before `node-10`."""
    return sorted(addresses, key=lambda address: (len(address), address))
