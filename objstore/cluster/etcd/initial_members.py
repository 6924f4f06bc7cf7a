"""Initial etcd membership: selects the nodes that run a member, and decides when blank nodes may bootstrap etcd. Pure.

    node list      etcd members       tolerated failures
    1 or 2 nodes   the first          none
    3 or 4         the first three    any one of them
    5 and more     the first five     any two

A blank node may be new or may have a replaced drive, and it must never bootstrap a second etcd beside an existing one. So it
first queries the other listed nodes, and joins if any of them has data. It bootstraps only if all required nodes report that they
are not members yet and agree on the initial members. Each of them then starts with that member list. A node that does not respond
does not count as blank.

Once the cluster exists, the same table applies to its nodes with directories, and etcd's own member list says who has a seat.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

__all__ = [
    "MemberState",
    "NodeAddress",
    "Part",
    "Step",
    "first_members",
    "founding_list",
    "members_count",
    "missing_members",
    "next_step",
    "seats_for",
]

CLIENT_OFFSET: Final = 1
MEMBER_OFFSET: Final = 2


@dataclass(frozen=True, slots=True, order=True)
class NodeAddress:
    """Where other nodes reach a node. Its etcd has the two ports above: for clients, and for other members."""

    host: str
    port: int

    @property
    def client_url(self) -> str:
        """Where this node's etcd serves clients."""
        return f"https://{self.bracketed}:{self.port + CLIENT_OFFSET}"

    @property
    def member_url(self) -> str:
        """Where this node's etcd talks to other members."""
        return f"https://{self.bracketed}:{self.port + MEMBER_OFFSET}"

    @property
    def bracketed(self) -> str:
        """The host as it stands in a URL."""
        return f"[{self.host}]" if ":" in self.host else self.host

    def __str__(self) -> str:
        return f"{self.bracketed}:{self.port}"


class MemberState(Enum):
    """The state of a node's etcd member, as reported to other nodes."""

    BLANK = "blank"
    FOUNDING = "founding"
    """It takes part in the founding, and has not heard yet that there is a majority."""
    MEMBER = "member"
    """It has served."""


@dataclass(frozen=True, slots=True)
class Part:
    """A node's report on its etcd member."""

    standing: MemberState
    founding: str
    """The first members as its own list says, see `founding_list`."""
    recoveries: int = 0
    """How often the cluster began anew with another etcd, as far as the node knows."""
    is_serving: bool = True
    """Its etcd member is part of a quorum. Older nodes do not report this."""
    has_program: bool = True
    """It has a directory and the etcd program, so it can run a member. Older nodes do not report this."""


class Step(Enum):
    """What a blank node does next."""

    WAIT = "wait"
    JOIN = "join"
    FOUND = "found"
    COMPARE = "compare"
    """Nothing, before somebody has given all nodes the same list."""


def members_count(nodes_count: int) -> int:
    """Return how many of so many nodes run a member of etcd: an odd number, because an even one survives no more."""
    return next((number for number in (5, 3, 1) if nodes_count >= number), 0)


def first_members(nodes: Sequence[NodeAddress]) -> tuple[NodeAddress, ...]:
    """Return the nodes of the list that run a member of etcd."""
    return tuple(nodes[: members_count(len(nodes))])


def seats_for(
    node: NodeAddress, members: Collection[NodeAddress], candidates: Collection[NodeAddress]
) -> int:
    """Return the size of the etcd cluster that a node may join, or 0 if it has no seat.

    `candidates` are the running nodes that can run a member. An offline member keeps its seat until it is removed.
    """
    seats = members_count(len({*members, *candidates}))
    if node in members:
        return max(seats, len(members))
    return seats if node in candidates and seats > len(members) else 0


def missing_members(
    nodes: Sequence[NodeAddress], members: Sequence[NodeAddress], serving: Collection[NodeAddress]
) -> tuple[NodeAddress, ...]:
    """Return the nodes whose etcd must serve before any one node can be lost: offline members, and nodes for vacant seats."""
    absent = [member for member in members if member not in serving]
    if len(members) - len(absent) - 1 > len(members) // 2:
        return ()
    vacancies = max(0, members_count(len(nodes)) - len(members))
    return (*absent, *[node for node in nodes if node not in members][:vacancies])


def founding_list(nodes: Sequence[NodeAddress]) -> str:
    """Return what all first members of a list start with."""
    return ",".join(f"{each}={each.member_url}" for each in first_members(nodes))


def next_step(nodes: Sequence[NodeAddress], told: Mapping[NodeAddress, Part]) -> Step:
    """Decide for a blank node, its own part among those told.

    A single member has nobody who would know it better: there all on the list are asked.
    """
    if any(part.standing is MemberState.MEMBER for part in told.values()):
        return Step.JOIN
    members = first_members(nodes)
    asked = members if len(members) > 1 else nodes
    if any(part.founding != founding_list(nodes) for part in told.values()):
        return Step.COMPARE
    return Step.FOUND if all(each in told for each in asked) else Step.WAIT
