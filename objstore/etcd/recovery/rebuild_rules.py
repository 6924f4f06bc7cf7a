"""The rules for a rebuild of etcd. Pure.

A rebuild discards the old etcd, and fills a new one from the newest mirror. It can go wrong in two ways: that mirror may lack an
acknowledged change, or the old etcd may regain a quorum and serve beside the new one. `decide` lets the nodes rebuild etcd by
themselves only if neither is possible. `check_operator_rebuild` has the weaker rules for an operator's `cluster recover`.

Terms
    present      A node responds with its recorded ID and a mirror that is not blank. A node on empty volumes is not present,
                 because its real volumes may come back.
    absent       A recorded node with drives is not present.
    data node    A node that `NodeRecord.is_data_node` accepts. A node that is marked out is none.
    settled      After an absent node last responded, the mirror of a present data node reached the revision of etcd. That mirror
                 therefore has every change that the absent node wrote.
    fence        The number of the newest rebuild that a node knows to have begun. The node never uses an earlier etcd again.
    founder      The node that carries out a rebuild. Its member is the first voter of the new etcd.

The nodes rebuild etcd only if it is lost (`_is_lost`) and all three rules hold.

The majority rule: most data nodes are present.
    It guarantees that no change is lost that was acknowledged to a client. Such a change is in the mirrors of at least half of
    the data nodes, and every majority includes one of them.

The settlement rule: every absent node is settled.
    It guarantees that no change is lost that a node made for itself, such as a leader assignment. Such a change needs to be in
    only one mirror, so the majority rule does not cover it. A node that is marked out is no exception, because it can return
    and write before it is marked in again.

The fencing rule: at least half of the old etcd's voters respond and have a drive.
    It guarantees that the old etcd never serves again. These voters store the new fence on their drives, and the others are too
    few for a quorum. After an interrupted rebuild, the rule also applies to the etcd that this rebuild may have created.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from objstore.cluster.nodes import NodeRecord
from objstore.etcd.initial_members import MemberReport
from objstore.etcd.mirror.messages import Position
from objstore.model.errors import InvalidArgument

__all__ = [
    "Decision",
    "EtcdView",
    "Evidence",
    "RecoveryState",
    "check_operator_rebuild",
    "decide",
    "is_named",
]


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """One node's report for the decision on an automatic rebuild. The field names are a wire format."""

    node_id: str
    """The ID under which the node runs. If the ID is recorded, that proves that the node runs on its real volumes."""
    member: MemberReport
    """The state of the node's etcd member. It shows whether the member can still vote, and whether the node can store a fence."""
    position: tuple[int, ...]
    """The `Position` of the node's mirror, which proves which changes the node has. Revision 0 means that the mirror is blank,
    or was restored from a backup. Neither proves anything."""
    fence: int
    """The number of the newest rebuild that the node knows to have begun. It proves that the node has left every earlier etcd."""
    nodes: tuple[NodeRecord, ...]
    """The nodes with drives, according to the node's mirror. The newest mirror's list says which nodes may have changes."""
    owners: Mapping[str, str]
    """The recorded node ID of each drive ID, according to the node's mirror. It shows which IDs may have stored something."""
    drives: tuple[str, ...] = ()
    """The IDs of the drives with which the node has started. It proves that no absent node has these drives."""
    settled: tuple[str, ...] = ()
    """The IDs of offline nodes. It proves that this node's mirror has every change that they wrote."""
    unsettled: tuple[str, ...] = ()
    """The IDs of the other nodes that have responded since this one started. They may have changes that its mirror lacks, so
    this overrules the `settled` of every other node."""
    voters: tuple[str, ...] = ()
    """The addresses of the etcd voters, as last seen while a node was offline or this one had no drive. It shows which nodes the
    fencing rule needs when etcd cannot list its voters. Empty if the node does not know them."""
    founders: tuple[str, ...] = ()
    """The addresses of the nodes that have begun a rebuild of the etcd in this node's mirror. Each may be the only voter of a new
    etcd, so the fencing rule needs each of them."""
    has_space: bool | None = None
    """Whether a new member fits on the node's drive. It only ranks the possible founders. None for an older release."""
    is_open: bool = False
    """Whether that drive is in service. It only ranks the possible founders: a node that is still starting may find that the
    drive is an outdated copy."""

    @property
    def mirror(self) -> Position:
        """The decoded `position`."""
        return Position.of(self.position)


class EtcdView(NamedTuple):
    """What the deciding node has learned from etcd itself."""

    serving: int | None
    """If an etcd has just served a quorum read, the number of the rebuild that created it, or 0 for the first etcd. Else None."""
    voters: Collection[str] | None
    """The addresses of the nodes whose members vote. None if no member can list them."""
    size: int
    """The number of members that etcd should have according to the node records. It stands in for unknown `voters`."""


class Decision(NamedTuple):
    """The result of `decide`."""

    is_lost: bool
    """Whether etcd cannot serve again without a rebuild."""
    needed: Sequence[str]
    """The addresses of the nodes without which a rebuild is not safe. Empty if all three rules hold."""
    founder: str
    """The address of the node that must rebuild etcd now, or an empty string."""


# --- the automatic rebuild


def decide(reports: Mapping[str, Evidence], etcd: EtcdView) -> Decision:
    """Decide whether etcd is lost, which nodes a safe rebuild still needs, and which node carries it out.

    `reports` has the evidence of each node that responds, by its address.
    """
    nodes = _recorded_nodes(reports.values())
    records = {str(node.node_id): node for node in nodes}

    # A node is present if it responds under its recorded ID, and its mirror has a revision of etcd. Otherwise it is absent.
    present: dict[str, Evidence] = {}
    present_data_nodes: dict[str, Evidence] = {}
    for address, report in reports.items():
        if report.node_id in records and report.mirror.revision != 0:
            present[address] = report
            if records[report.node_id].is_data_node:
                present_data_nodes[address] = report
    present_ids = {report.node_id for report in present.values()}
    absent = [node for node in nodes if node.node_id not in present_ids]

    # A node that has missed the last rebuild knows nothing about the etcd that it created, so it is not informed.
    # The fence of a replaced node does not count here, or the cluster would wait forever for its replacement.
    present_fence = max((report.fence for report in present.values()), default=0)
    informed = [report for report in present_data_nodes.values() if report.fence == present_fence]

    # Any node that responds and has a drive can store a fence, even if it is not present.
    fenceable = {
        address: report.member for address, report in reports.items() if report.member.has_drive
    }
    voter_sets = _possible_voter_sets(nodes, fenceable, informed, etcd, present_fence)

    needed = _needed_for_majority(absent, present_data_nodes.values())
    needed |= _needed_for_settlement(absent, present_data_nodes.values(), informed)
    needed |= _needed_for_fencing(voter_sets, fenceable.keys())

    is_lost = _is_lost(reports, etcd)
    founder = ""
    if is_lost and not needed:
        founder = _choose_founder(fenceable.keys() & present_data_nodes.keys(), reports)
    return Decision(is_lost=is_lost, needed=sorted(needed), founder=founder)


def _recorded_nodes(reports: Collection[Evidence]) -> list[NodeRecord]:
    """Return the node records of the newest mirror, except those of nodes that cannot have stored anything.

    A node that starts without its drives registers under a new ID, and takes over their records. That ID ends with the process.
    So an ID counts only if it responds, or if it owns a drive that no responding node has.
    """
    newest = max(reports, key=lambda report: report.mirror.order)
    counted_ids: set[str] = set()
    found_drives: set[str] = set()
    for report in reports:
        counted_ids.add(report.node_id)
        found_drives.update(report.drives)
    for drive_id, owner_id in newest.owners.items():
        if drive_id not in found_drives:
            counted_ids.add(owner_id)
    return [node for node in newest.nodes if node.node_id in counted_ids]


def _needed_for_majority(
    absent: Sequence[NodeRecord], present_data_nodes: Collection[Evidence]
) -> set[str]:
    """Apply the majority rule: return the addresses of the absent data nodes, unless the present ones outnumber them."""
    absent_addresses = [node.address for node in absent if node.is_data_node]
    present_ids = {report.node_id for report in present_data_nodes}
    if len(present_ids) > len(absent_addresses):
        return set()
    return set(absent_addresses)


def _needed_for_settlement(
    absent: Sequence[NodeRecord],
    present_data_nodes: Collection[Evidence],
    informed: Sequence[Evidence],
) -> set[str]:
    """Apply the settlement rule: return the addresses of the absent nodes that may have a change which no present mirror has.

    An absent node is not needed if it is *settled*: after it last responded, a present node's mirror caught up with etcd, and
    so has all of its changes. One of the `informed` nodes, which know of the last rebuild, must report that. No present data
    node may report it as unsettled, which means that it has heard from the node and has not caught up since.
    """
    settled_ids: set[str] = set()
    for report in informed:
        settled_ids.update(report.settled)
    for report in present_data_nodes:
        settled_ids.difference_update(report.unsettled)
    return {node.address for node in absent if node.node_id not in settled_ids}


def _needed_for_fencing(voter_sets: Sequence[set[str]], fenceable: Collection[str]) -> set[str]:
    """Apply the fencing rule: return the addresses of the voters that cannot store a fence, where they could form a quorum.

    A node that has stored the fence, the number of the new rebuild, never uses an old etcd again. `fenceable` are the nodes that
    can do so, because they respond and have a drive. Each of the `voter_sets` may be the membership of an old etcd.
    """
    needed: set[str] = set()
    for voters in voter_sets:
        unfenced = voters.difference(fenceable)
        if _is_majority(len(unfenced), len(voters)):
            needed |= unfenced
    return needed


def _possible_voter_sets(
    nodes: Sequence[NodeRecord],
    fenceable: Mapping[str, MemberReport],
    informed: Sequence[Evidence],
    etcd: EtcdView,
    fence: int,
) -> list[set[str]]:
    """Return every set of addresses that may be the voters of an etcd which could serve again.

    `informed` are the reports of the data nodes that know of the last rebuild, whose number is `fence`.
    """
    voter_sets = [set(report.voters) for report in informed if report.voters]
    if not voter_sets:
        voter_sets.append(_worst_case_voters(nodes, fenceable, fence))
    if etcd.voters:
        voter_sets.append(set(etcd.voters))
    # An interrupted rebuild may have left an etcd whose only voter is its founder.
    for report in informed:
        voter_sets.extend({founder} for founder in report.founders)
    return voter_sets


def _worst_case_voters(
    nodes: Sequence[NodeRecord], fenceable: Mapping[str, MemberReport], fence: int
) -> set[str]:
    """Return the addresses to assume as etcd's voters when no node remembers them.

    `fenceable` are the nodes that can be made to leave the old etcd, because they respond and have a drive. Such a node counts
    only if its member is certainly a voter. Every other node counts, also one that is marked out: it may be the only voter.
    """
    voters = {node.address for node in nodes if node.address not in fenceable}
    for address, member in fenceable.items():
        if member.has_data and not member.is_joining and _is_current(member.generation, fence):
            voters.add(address)
    return voters


def _is_current(generation: int | None, fence: int) -> bool:
    """Return whether a member's data belongs to the etcd of rebuild number `fence` or a later one. Unknown data does.

    A node that has missed a rebuild keeps its old member for some seconds. That member is no voter of the new etcd.
    """
    return generation is None or generation >= fence


def _is_lost(reports: Mapping[str, Evidence], etcd: EtcdView) -> bool:
    """Return whether the members that respond cannot make etcd serve the cluster again."""
    # The fence is the number of the newest rebuild that has begun. The nodes never use an etcd with a lower number.
    fence = max(report.fence for report in reports.values())
    if etcd.serving is not None and etcd.serving >= fence:
        return False
    if all(report.mirror.recoveries < fence for report in reports.values()):
        return True  # A rebuild was interrupted, and the nodes cannot return to the old etcd.

    with_data = {
        address: report.member for address, report in reports.items() if report.member.has_data
    }
    if etcd.voters is not None:
        surviving_voters = [voter for voter in etcd.voters if voter in with_data]
        return not _is_majority(len(surviving_voters), len(etcd.voters))

    # No member has listed the voters, so they are estimated.
    if any(member.is_serving for member in with_data.values()):
        return False  # That member is only slow. It may be the only voter, as after a rebuild.
    probable_voters = [member for member in with_data.values() if not member.is_joining]
    return not _is_majority(len(probable_voters), etcd.size)


def _choose_founder(candidates: Collection[str], reports: Mapping[str, Evidence]) -> str:
    """Return the address of the candidate that rebuilds etcd, or an empty string if there is none.

    The founder's member is the only one at first, so it must last. A node with free space ranks first, then one whose drive is
    in service, then one whose mirror is of the latest etcd. The lowest address breaks a tie, so all nodes choose the same one.
    """
    has_older_release = any(report.has_space is None for report in reports.values())
    if has_older_release:
        return min(candidates, default="")  # An older release always expects this node.

    def rank(address: str) -> tuple[bool, bool, int]:
        report = reports[address]
        return bool(report.has_space), report.is_open, report.mirror.recoveries

    return max(sorted(candidates), key=rank, default="")


def _is_majority(count: int, total: int) -> bool:
    return 2 * count > total


# --- the rebuild by an operator


class RecoveryState(msgspec.Struct, frozen=True, kw_only=True):
    """One node's report on its mirror and its etcd member, from which a rebuild is planned. The field names are a wire format."""

    address: str
    cluster: str = ""
    """The cluster ID in the node's mirror. Empty if the mirror is blank."""
    revision: int = 0
    """The revision of the mirror. Together with `generation`, it shows which mirror is the newest."""
    has_etcd: bool = False
    """Whether the node's member could vote: it has data that the installed version can open, and is at the address that the other
    members expect."""
    generation: tuple[int, ...] = ()
    """The mirror's `Position.generation`. Releases up to 0.4.0 send neither this nor the following fields."""
    fence: int = 0
    """The number of the newest rebuild that the node knows to have begun. The next rebuild needs a higher one."""
    member_generation: int | None = None
    """The number of the rebuild that created the etcd to which the member's data belongs. None if it is unknown."""
    has_drive: bool = False
    """Whether the node has a drive on which it can store a fence."""
    awaits_drives: bool = False
    """Whether none of the node's drives works, and none was replaced. They may return with a member that knows of no rebuild."""


def check_operator_rebuild(
    states: Sequence[RecoveryState],
    silent: Collection[str],
    lost: Collection[str],
    *,
    members_count: int,
) -> None:
    """Raise `InvalidArgument` if the rebuild that an operator requests is needless, or risks more than the operator has accepted.

    All of these must hold:

    - The operator has given up exactly the nodes that do not respond.
    - At most half of the old etcd's members have usable data, so it cannot serve again by itself.
    - The nodes whose drives have all failed do not outnumber the voters that have their data. Otherwise the old etcd could
      regain a quorum when those drives return.
    - Some node has a mirror, and all mirrors belong to the same cluster.

    `states` are from the nodes that respond, and `silent` are the addresses of the others. `lost` are the nodes that the operator
    has given up with `--without`. `members_count` is the number of members of the old etcd.
    """
    _require_silent_nodes_named(states, silent, lost)
    _require_no_quorum(states, members_count)
    _require_fences(states)
    _require_one_cluster(states)


def _require_silent_nodes_named(
    states: Sequence[RecoveryState], silent: Collection[str], lost: Collection[str]
) -> None:
    """Raise unless the operator has given up exactly the nodes that do not respond, which may have the newest changes."""
    responding = [state.address for state in states]
    known = {*silent, *responding}

    def is_known(name: str) -> bool:
        return any(is_named(address, name) for address in known)

    def is_given_up(address: str) -> bool:
        return any(is_named(address, name) for name in lost)

    unknown_names = sorted(name for name in lost if not is_known(name))
    if unknown_names:
        raise InvalidArgument(
            f"{_listed(unknown_names)} is not a node of this cluster, which has {', '.join(sorted(known))}"
        )
    not_lost = [address for address in responding if is_given_up(address)]
    if not_lost:
        raise InvalidArgument(
            f"{_listed(not_lost)} responds, so it is not lost: omit its --without"
        )
    not_given_up = sorted(address for address in silent if not is_given_up(address))
    if not_given_up:
        remedy = "Start it, or if it is" if len(not_given_up) == 1 else "Start them, or if they are"
        raise InvalidArgument(
            f"no response from {_listed(not_given_up)}, which may have changes that the other nodes lack. {remedy} "
            f"permanently lost, add {' '.join(f'--without {address}' for address in not_given_up)}"
        )


def _require_no_quorum(states: Sequence[RecoveryState], members_count: int) -> None:
    """Raise if most members have usable data, because etcd can then serve again without a rebuild."""
    with_data = [state.address for state in states if state.has_etcd]
    if _is_majority(len(with_data), members_count):
        raise InvalidArgument(
            f"the etcd members on {_listed(with_data)} have their data and form a majority. "
            "Their logs show why they do not serve. If the data is damaged, stop these nodes, "
            "move cluster/etcd out of their directories, and start them"
        )


def _require_fences(states: Sequence[RecoveryState]) -> None:
    """Raise if the responding nodes whose drives have all failed outnumber the voters that have their data.

    This is the fencing rule for an operator. A node without a drive cannot store the fence, the record that it has left the old
    etcd. Each such node may be a voter, so the old etcd could have a quorum when their drives return.
    """
    fence = max(state.fence for state in states)
    fenced_voters = [
        state for state in states if state.has_etcd and _is_current(state.member_generation, fence)
    ]
    unfenced = sorted(state.address for state in states if state.awaits_drives)
    if len(unfenced) > len(fenced_voters):
        raise InvalidArgument(
            f"no drive of {_listed(unfenced)} works, and the old etcd could return with those drives. Mount them, or replace "
            f"them with empty ones. To give up the nodes, stop them and add {' '.join(f'--without {each}' for each in unfenced)}"
        )


def _require_one_cluster(states: Sequence[RecoveryState]) -> None:
    """Raise unless some node has a mirror, and all mirrors belong to the same cluster."""
    clusters = sorted({state.cluster for state in states if state.cluster})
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


def is_named(address: str, name: str) -> bool:
    """Return whether an operator's `name` is this address, with or without the port."""
    host, _, _ = address.rpartition(":")
    return name in {address, host}


def _listed(names: Sequence[str]) -> str:
    return " and ".join(names)
