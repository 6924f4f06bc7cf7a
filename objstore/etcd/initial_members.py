"""Initial etcd membership: selects the nodes that run a member, and decides when blank nodes may bootstrap etcd. No I/O.

    node list      etcd members       tolerated failures
    1 or 2 nodes   the first          none
    3 or 4         the first three    any one of them
    5 and more     the first five     any two

A blank node (one without etcd data) may be new or may have a replaced drive, and it must never bootstrap a second etcd beside an
existing one. So it first queries the other listed nodes, and joins if any of them has data. It bootstraps only if all required
nodes (see `next_step`) report that they are not members yet and agree on the initial members. Each of them then starts with that
member list. A node that does not respond does not count as blank.

Once the cluster exists, the same table applies to the nodes that store data (see `member/plan.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from objstore.config.nodes import members_count

__all__ = [
    "MemberReport",
    "MemberState",
    "NodeAddress",
    "StartAction",
    "first_members",
    "initial_cluster_option",
    "is_lost",
    "is_serving",
    "missing_members",
    "next_step",
]

CLIENT_OFFSET: Final = 1
MEMBER_OFFSET: Final = 2


@dataclass(frozen=True, slots=True, order=True)
class NodeAddress:
    """The address of a node's RPC listener. The node's etcd member listens on `port + 1` for clients and `port + 2` for peers."""

    host: str
    port: int

    @property
    def client_url(self) -> str:
        """The client URL of the node's etcd member."""
        return f"https://{self.bracketed}:{self.port + CLIENT_OFFSET}"

    @property
    def member_url(self) -> str:
        """The peer URL of the node's etcd member."""
        return f"https://{self.bracketed}:{self.port + MEMBER_OFFSET}"

    @property
    def bracketed(self) -> str:
        """The host for use in a URL, with brackets around an IPv6 address."""
        return f"[{self.host}]" if ":" in self.host else self.host

    def __str__(self) -> str:
        return f"{self.bracketed}:{self.port}"


class MemberState(Enum):
    """The state of a node's etcd member, as reported to other nodes."""

    BLANK = "blank"
    FOUNDING = "founding"
    """The etcd member is bootstrapping a new etcd cluster and has not reached a quorum yet."""
    MEMBER = "member"
    """The node has etcd data, or knows from its local state that a cluster was already bootstrapped."""


@dataclass(frozen=True, slots=True)
class MemberReport:
    """The status of a node's etcd member, which other nodes query to decide whether to bootstrap or join etcd."""

    standing: MemberState
    founding: str
    """The initial etcd members according to the reporting node's configuration, in the form of etcd's `--initial-cluster`."""
    recoveries: int = 0
    """How many times `cluster recover` has replaced the etcd cluster, as far as the reporting node knows."""
    is_serving: bool = True
    """Whether the node's etcd process has served a quorum read since it started. Older releases do not send this field."""
    has_program: bool = True
    """Whether the node can run etcd: it has a data directory and the executable, and no join has failed. Older releases do not
    send this field."""
    version: str = ""
    """The version of the node's etcd. Releases up to 0.2.0 send neither this nor the following fields."""
    has_data: bool = True
    is_joining: bool = False
    """Whether the node is adding or promoting a learner."""
    has_drive: bool = False
    """Whether the node could start a new etcd now. Releases up to 0.3.0 send neither this nor the following field."""
    settled: tuple[str, ...] = ()
    """The offline nodes whose changes this node's mirror is known to have. Only release 0.4.0 sends and uses them."""
    generation: int | None = None
    """The number of rebuilds before the etcd that the member's data belongs to. None if unknown, as up to release 0.4.0."""


class StartAction(Enum):
    """The next step for a node that has no etcd data."""

    WAIT = "wait"
    JOIN = "join"
    BOOTSTRAP = "found"
    COMPARE = "compare"
    """The nodes disagree on the initial etcd members, so this node waits until an operator gives all nodes the same node list."""


def first_members(nodes: Sequence[NodeAddress]) -> tuple[NodeAddress, ...]:
    """Return the nodes that run the initial etcd members."""
    return tuple(nodes[: members_count(len(nodes))])


def is_serving(node: NodeAddress, reports: Mapping[NodeAddress, MemberReport]) -> bool:
    """Return whether a node has responded, and reports that its member serves."""
    return node in reports and reports[node].is_serving


def is_lost(nodes: Sequence[NodeAddress], reports: Mapping[NodeAddress, MemberReport]) -> bool:
    """Return whether etcd cannot regain a quorum, even if the nodes without a report return with their data."""
    for report in reports.values():
        if report.is_serving or report.standing is MemberState.FOUNDING:
            return False
    may_have_data = [node for node in nodes if node not in reports or reports[node].has_data]
    return 2 * len(may_have_data) <= members_count(len(nodes))


def missing_members(
    nodes: Sequence[NodeAddress], members: Sequence[NodeAddress], serving: Collection[NodeAddress]
) -> tuple[NodeAddress, ...]:
    """Return the nodes that must start or join etcd so that etcd can survive the loss of one member.

    `serving` are the members that currently serve requests. The result is empty if etcd can already survive such a loss.
    """
    absent = [member for member in members if member not in serving]
    serving_after_a_loss = len(members) - len(absent) - 1
    if serving_after_a_loss > len(members) // 2:
        return ()
    vacancies = max(0, members_count(len(nodes)) - len(members))
    non_members = [node for node in nodes if node not in members]
    return tuple(absent + non_members[:vacancies])


def initial_cluster_option(nodes: Sequence[NodeAddress]) -> str:
    """Return the value of etcd's `--initial-cluster` option for a list of nodes."""
    return ",".join(f"{node}={node.member_url}" for node in first_members(nodes))


def next_step(
    nodes: Sequence[NodeAddress], reports: Mapping[NodeAddress, MemberReport]
) -> StartAction:
    """Decide whether a node without etcd data joins an existing etcd cluster, bootstraps a new one, or waits.

    `reports` has the status of every reachable node, including this one. A bootstrap needs a report from each initial member.
    With only one initial member, it needs a report from all `nodes`, because one of the others may know of an existing cluster.
    """
    if any(report.standing is MemberState.MEMBER for report in reports.values()):
        return StartAction.JOIN
    members = first_members(nodes)
    required = members if len(members) > 1 else nodes
    if any(report.founding != initial_cluster_option(nodes) for report in reports.values()):
        return StartAction.COMPARE
    if all(node in reports for node in required):
        return StartAction.BOOTSTRAP
    return StartAction.WAIT
