"""Ring validation: checks a ring, or the change from one ring to the next, against every placement rule.

All violations are returned as data, so a caller that rejects a ring can show the full list. Apart from caps and shares, the
checks share no code with the computation of tables. A wrong table therefore cannot pass because of a bug that both have.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from enum import Enum

from msgspec import Struct
from msgspec.structs import replace

from objstore.model.errors import NotEnoughDrives
from objstore.model.names import PartitionId
from objstore.placement.members import Member, member_problems
from objstore.placement.ring import Ring
from objstore.placement.shares import Domains, find_domains, find_shares

__all__ = ["Rule", "Violation", "validate", "validate_change"]


class Rule(Enum):
    """The placement rules."""

    MEMBERS = "members are distinct, sorted and weighted, and each node is in one zone"
    ENOUGH_DRIVES = "there are enough usable drives for the ring's width"
    DISTINCT_DRIVES = "the primary drives of a partition are distinct"
    NOT_DRAINING = "a draining drive holds nothing"
    NODE_SPREAD = "no node holds more of a partition than it must"
    ZONE_SPREAD = "no zone holds more of a partition than it must"
    BALANCE = "every drive holds its weighted share, within one slot"
    SUCCESSION = "a ring succeeds the previous version and has the same partitions"
    SHARD_ORDER = "a drive that keeps a partition keeps its slot, unless the ring becomes wider"


class Violation(Struct, frozen=True):
    """A violation of a rule. `partition` is None if it concerns the whole ring."""

    rule: Rule
    text: str
    partition: PartitionId | None = None


def validate(ring: Ring, *, distinct_nodes: bool = False) -> list[Violation]:
    """Return every violation of the placement rules in one ring.

    If there are fewer nodes than slots, a node may hold several slots of a partition, unless `distinct_nodes` is set.
    """
    violations = [Violation(Rule.MEMBERS, text) for text in member_problems(ring.members)]
    try:
        domains = find_domains(ring.members, width=ring.width)
    except NotEnoughDrives as error:
        return [*violations, *_check_rows(ring, None), Violation(Rule.ENOUGH_DRIVES, str(error))]
    violations.extend(
        _check_rows(ring, replace(domains, node_cap=1) if distinct_nodes else domains)
    )
    if not any(violation.rule is Rule.MEMBERS for violation in violations):
        violations.extend(_check_balance(ring, domains))
    return violations


def validate_change(previous: Ring, ring: Ring) -> list[Violation]:
    """Return every violation that prevents `ring` from succeeding `previous`."""
    violations = []
    if ring.version <= previous.version:
        text = f"version {ring.version} is not the successor of {previous.version}"
        violations.append(Violation(Rule.SUCCESSION, text))
    if ring.partitions_count != previous.partitions_count:
        text = f"{previous.partitions_count} partitions became {ring.partitions_count}"
        return [*violations, Violation(Rule.SUCCESSION, text)]
    if ring.width > previous.width:
        return violations
    for at in range(ring.partitions_count):
        partition = PartitionId(at)
        slots = {drive: slot for slot, drive in enumerate(previous.homes(partition))}
        for slot, drive in enumerate(ring.homes(partition)):
            was = slots.get(drive, slot)
            if was != slot and was < ring.width:
                text = f"partition {at}: drive {drive} changed from slot {was} to {slot}"
                violations.append(Violation(Rule.SHARD_ORDER, text, partition))
    return violations


def _check_rows(ring: Ring, domains: Domains | None) -> Iterator[Violation]:
    """Check each distinct row only once, because most rings repeat a few rows thousands of times."""
    problems: dict[tuple[int, ...], list[tuple[Rule, str]]] = {}
    for at, row in enumerate(ring.rows()):
        if row not in problems:
            problems[row] = list(_check_row([ring.members[index] for index in row], domains))
        for rule, text in problems[row]:
            yield Violation(rule, f"partition {at}: {text}", PartitionId(at))


def _check_row(homes: Sequence[Member], domains: Domains | None) -> Iterator[tuple[Rule, str]]:
    for member, times in Counter(homes).items():
        if times > 1:
            yield Rule.DISTINCT_DRIVES, f"drive {member.drive} occupies {times} slots"
        if member.is_draining:
            yield Rule.NOT_DRAINING, f"drive {member.drive} is draining"
    if domains is None:
        return
    for node, times in Counter(member.node for member in homes).items():
        if times > domains.node_cap:
            yield Rule.NODE_SPREAD, f"node {node} holds {times}, at most {domains.node_cap}"
    for zone, times in Counter(member.zone for member in homes).items():
        if times > domains.zone_cap:
            yield Rule.ZONE_SPREAD, f"zone {zone} holds {times}, at most {domains.zone_cap}"


def _check_balance(ring: Ring, domains: Domains) -> Iterator[Violation]:
    shares = find_shares(
        ring.members, domains, partitions_count=ring.partitions_count, width=ring.width
    )
    for index, load in enumerate(ring.loads()):
        if not shares.low[index] <= load <= shares.high[index]:
            drive, share = ring.members[index].drive, float(shares.exact[index])
            yield Violation(Rule.BALANCE, f"drive {drive} holds {load} slots, share {share:.2f}")
