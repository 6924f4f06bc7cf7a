"""The rules for a rebuild of etcd: `decide` for the nodes, and `judge` for an operator's `cluster recover`. Pure.

A node is *present* if it responds with its recorded ID and a mirror. A node on empty volumes is not, because its real volumes may
come back. A present node that is not out is a *witness*. The nodes rebuild etcd by themselves only if all of this holds:

1. Most data nodes are witnesses. A client's change is acknowledged when half of them have it, so some witness has it.
2. Every other node is present or *settled*: after it last responded, the witnesses' mirrors reached the revision of etcd. That
   covers the changes which a node makes for itself, such as leader assignments, which only one mirror must have.
   A node that is out is no exception, because it can return and write before it is marked in again.
3. Half of the old etcd's voters respond and have a drive. They record that they left it, so it never has a quorum again.
   After an interrupted rebuild, this applies both to the old etcd and to the one that may have been created.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from objstore.cluster.nodes import NodeRecord
from objstore.etcd.initial_members import MemberReport
from objstore.etcd.mirror.messages import Position
from objstore.model.errors import InvalidArgument

__all__ = ["Decision", "EtcdView", "Evidence", "RecoveryState", "decide", "is_named", "judge"]


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """What one node knows."""

    node_id: str
    member: MemberReport
    position: tuple[int, ...]
    fence: int
    """The number of the newest rebuild that has begun."""
    nodes: tuple[NodeRecord, ...]
    """The nodes with drives, according to its mirror."""
    owners: Mapping[str, str]
    """The node of each drive, according to its mirror."""
    drives: tuple[str, ...] = ()
    """The drives with which it has started."""
    settled: tuple[str, ...] = ()
    unsettled: tuple[str, ...] = ()
    """The IDs of the other nodes that have responded since this one started. They may have changes that it lacks."""
    voters: tuple[str, ...] = ()
    """The addresses of the etcd voters, as last seen while a node was offline or this one had no drive."""
    founders: tuple[str, ...] = ()
    """The addresses of the nodes that have begun a rebuild of the etcd in its mirror. Each may be the only voter of a new one."""
    has_space: bool | None = None
    """Whether a new member fits on its drive. None for an older release."""
    is_open: bool = False
    """Whether that drive is in service. A node that is still starting may find that it is an outdated copy."""


class EtcdView(NamedTuple):
    """What the deciding node has learned from etcd itself."""

    serving: int | None
    """The number of rebuilds before the etcd that has served a quorum read. None if none has."""
    voters: Collection[str] | None
    """None if no member can list them."""
    size: int
    """The number of members that the node records call for."""


class Decision(NamedTuple):
    """The result of `decide`."""

    is_lost: bool
    needed: Sequence[str]
    """The addresses of the nodes without which a rebuild is not safe."""
    founder: str
    """The address of the node that must rebuild etcd now, or an empty string."""


def decide(reports: Mapping[str, Evidence], etcd: EtcdView) -> Decision:
    """Decide on a rebuild from the evidence of the nodes that respond, by address."""
    nodes = _recorded_nodes(reports.values())
    recorded = {str(node.node_id): node for node in nodes}
    present = {
        address: each
        for address, each in reports.items()
        if each.node_id in recorded and Position.of(each.position).revision
    }
    witnesses = {at: each for at, each in present.items() if recorded[each.node_id].is_data_node}
    fence = max(each.fence for each in reports.values())
    # A node that has missed the last rebuild knows nothing about the etcd that it created.
    # The fence of a replaced node does not count here, or the cluster would wait forever for its replacement.
    last = max((each.fence for each in present.values()), default=0)
    informed = [each for each in witnesses.values() if each.fence == last]
    able = {address: each.member for address, each in reports.items() if each.member.has_drive}
    needed = _missing_mirrors(nodes, present.values(), witnesses.values(), informed)
    needed |= _unfenced(nodes, able, informed, etcd, last)
    is_lost = _is_lost(reports, etcd, fence)
    founder = _founder(able.keys() & witnesses.keys(), reports) if is_lost and not needed else ""
    return Decision(is_lost, sorted(needed), founder)


def _founder(candidates: Collection[str], reports: Mapping[str, Evidence]) -> str:
    """Prefer a node whose member will last, because it is the only one at first. Older releases expect the first address."""
    if any(each.has_space is None for each in reports.values()):
        return min(candidates, default="")

    def fitness(address: str) -> tuple[bool, bool, int]:
        each = reports[address]
        return bool(each.has_space), each.is_open, Position.of(each.position).recoveries

    return max(sorted(candidates), key=fitness, default="")


def _recorded_nodes(reports: Collection[Evidence]) -> list[NodeRecord]:
    """Return the nodes in the newest mirror, except those that cannot have stored anything.

    A node that starts without its drives registers under a new ID, and takes over their records. That ID ends with the process.
    """
    newest = max(reports, key=lambda each: Position.of(each.position).order)
    found = {drive for each in reports for drive in each.drives}
    real = {each.node_id for each in reports} | {
        node for drive, node in newest.owners.items() if drive not in found
    }
    return [node for node in newest.nodes if node.node_id in real]


def _missing_mirrors(
    nodes: Sequence[NodeRecord],
    present: Collection[Evidence],
    witnesses: Collection[Evidence],
    informed: Sequence[Evidence],
) -> set[str]:
    """Apply rules 1 and 2."""
    heard = {each.node_id for each in present}
    absent = [node for node in nodes if node.node_id not in heard]
    settled = {node for each in informed for node in each.settled}
    settled -= {node for each in witnesses for node in each.unsettled}
    unsettled = {node.address for node in absent if node.node_id not in settled}
    data_nodes = [node.address for node in absent if node.is_data_node]
    is_majority = len({each.node_id for each in witnesses}) > len(data_nodes)
    return unsettled if is_majority else unsettled.union(data_nodes)


def _unfenced(
    nodes: Sequence[NodeRecord],
    able: Mapping[str, MemberReport],
    informed: Sequence[Evidence],
    etcd: EtcdView,
    fence: int,
) -> set[str]:
    """Apply rule 3 to every known list of voters."""
    lists = [set(each.voters) for each in informed if each.voters]
    if not lists:
        # Any other node may be a voter, also one that is out. It may even be the only one.
        others = {node.address for node in nodes} - able.keys()
        known = [at for at, member in able.items() if member.has_data and not member.is_joining]
        lists = [others.union(at for at in known if _is_current(able[at].generation, fence))]
    lists.append(set(etcd.voters or ()))
    lists += [{founder} for each in informed for founder in each.founders]
    return {
        at for voters in lists if 2 * len(rest := voters - able.keys()) > len(voters) for at in rest
    }


def _is_current(generation: int | None, fence: int) -> bool:
    """A node that has missed a rebuild keeps its old member for some seconds. That is no voter of the new etcd."""
    return generation is None or generation >= fence


def _is_lost(reports: Mapping[str, Evidence], etcd: EtcdView, fence: int) -> bool:
    if etcd.serving is not None and etcd.serving >= fence:
        return False
    if all(Position.of(each.position).recoveries < fence for each in reports.values()):
        return True  # A rebuild was interrupted, and the nodes cannot return to the old etcd.
    holders = {address: each.member for address, each in reports.items() if each.member.has_data}
    if etcd.voters is not None:
        return 2 * sum(voter in holders for voter in etcd.voters) <= len(etcd.voters)
    if any(member.is_serving for member in holders.values()):
        return False  # That member is only slow. It may be the only voter, as after a rebuild.
    return 2 * sum(not member.is_joining for member in holders.values()) <= etcd.size


class RecoveryState(msgspec.Struct, frozen=True, kw_only=True):
    """The position of a node's mirror."""

    address: str
    cluster: str = ""
    """Empty if the mirror is blank."""
    revision: int = 0
    has_etcd: bool = False
    """Its etcd member has data that the installed version can open, and is at the address that the other members expect."""
    generation: tuple[int, ...] = ()
    """See `Position`. Releases up to 0.4.0 send neither this nor the following fields."""
    fence: int = 0
    member_generation: int | None = None
    """See `MemberReport.generation`."""
    has_drive: bool = False
    awaits_drives: bool = False
    """None of its drives works, and none was replaced. They may return with a member that knows of no rebuild."""


def judge(
    states: Sequence[RecoveryState],
    silent: Collection[str],
    lost: Collection[str],
    *,
    members_count: int,
) -> None:
    """Raise `InvalidArgument` if a rebuild would needlessly risk changes. Pure."""
    known = {*silent, *(each.address for each in states)}
    if strange := sorted(name for name in lost if not any(is_named(each, name) for each in known)):
        raise InvalidArgument(
            f"{_listed(strange)} is not a node of this cluster, which has {', '.join(sorted(known))}"
        )
    if wrong := [each.address for each in states if any(is_named(each.address, n) for n in lost)]:
        raise InvalidArgument(f"{_listed(wrong)} responds, so it is not lost: omit its --without")
    if missing := sorted(s for s in silent if not any(is_named(s, name) for name in lost)):
        raise InvalidArgument(
            f"no response from {_listed(missing)}, which may have changes that the other nodes lack. Start it, "
            f"or if it is permanently lost, add {' '.join(f'--without {each}' for each in missing)}"
        )
    whole = [each.address for each in states if each.has_etcd]
    if 2 * len(whole) > members_count:
        raise InvalidArgument(
            f"the etcd members on {_listed(whole)} have their data and form a majority. Their logs show why they do not serve. "
            "If the data is damaged, stop these nodes, move cluster/etcd out of their directories, and start them"
        )
    _require_fences(states)
    clusters = sorted({each.cluster for each in states if each.cluster})
    if not clusters:
        raise InvalidArgument(
            "no node has a copy of the control store. Stop the nodes, "
            "run `objstore-node cluster control-store load FILE DIR` on one, "
            "and start them again"
        )
    if len(clusters) > 1:
        raise InvalidArgument(
            f"the nodes belong to several clusters, {_listed(clusters)}: correct their setting `join`"
        )


def _require_fences(states: Sequence[RecoveryState]) -> None:
    """Apply rule 3 to the drives that the operator has not given up. Any node without a drive may be a voter."""
    fence = max(each.fence for each in states)
    voters = sum(each.has_etcd and _is_current(each.member_generation, fence) for each in states)
    if len(unfenced := sorted(each.address for each in states if each.awaits_drives)) > voters:
        raise InvalidArgument(
            f"no drive of {_listed(unfenced)} works, and the old etcd could return with those drives. Mount them, or replace "
            f"them with empty ones. To give up the nodes, stop them and add {' '.join(f'--without {each}' for each in unfenced)}"
        )


def is_named(address: str, name: str) -> bool:
    """Return whether an operator's `name` is this address, with or without the port."""
    return name in {address, address.rpartition(":")[0]}


def _listed(names: Sequence[str]) -> str:
    return " and ".join(names)
