"""Initial etcd membership: selects the nodes that run a member, and decides when blank nodes may bootstrap etcd. Pure.

    node list      etcd members       tolerated failures
    1 or 2 nodes   the first          none
    3 or 4         the first three    any one of them
    5 and more     the first five     any two

A blank node may be new or may have a replaced drive, and it must never bootstrap a second etcd beside an existing one. So it
first queries the other listed nodes, and joins if any of them has data. It bootstraps only if all required nodes report that they
are not members yet and agree on the initial members. Each of them then starts with that member list. A node that does not respond
does not count as blank.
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
    "wanted_members",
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
    """What a node answers that is asked for its part in etcd."""

    standing: MemberState
    founding: str
    """The first members as its own list says, see `founding_list`."""
    recoveries: int = 0
    """How often the cluster began anew with another etcd, as far as the node knows."""
    is_serving: bool = True
    """Its etcd answers for a majority. A node of before does not say."""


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


def wanted_members(
    nodes: Sequence[NodeAddress], removed: Collection[NodeAddress]
) -> tuple[NodeAddress, ...]:
    """Return the nodes that may become members: who was removed makes room for the next one of the list."""
    return tuple(node for node in nodes if node not in removed)[: len(first_members(nodes))]


def missing_members(
    nodes: Sequence[NodeAddress], removed: Collection[NodeAddress], serving: Collection[NodeAddress]
) -> tuple[NodeAddress, ...]:
    """Return whose etcd does not serve, where etcd would have no majority without one more; nobody, where it would."""
    if len(serving) - 1 > members_count(len(nodes)) // 2:
        return ()
    return tuple(node for node in wanted_members(nodes, removed) if node not in serving)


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
