"""Random clusters that change in random order: every ring on the way is sound, balanced and near
the last one.
"""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.model.names import DriveId, NodeId, PartitionId, Zone
from objstore.placement import Member, Ring, assign, validate, validate_change
from objstore.placement.shares import find_domains, find_shares
from tests.kit.ring_plan import plan

COUNT = 256
BALANCE_MAX = 1.02
MOVES_MAX = 1.05


@st.composite
def clusters(draw: st.DrawFn) -> list[Member]:
    """Between 1 and 60 drives on up to 30 nodes in up to 7 zones."""
    nodes, zones = draw(st.integers(1, 30)), draw(st.integers(1, 7))
    weights = draw(st.lists(st.integers(1, 16), min_size=1, max_size=60))
    return [
        Member(
            DriveId(f"d{at:02}"), NodeId(f"n{at % nodes}"), Zone(f"z{at % nodes % zones}"), weight
        )
        for at, weight in enumerate(weights)
    ]


changes = st.lists(
    st.tuples(
        st.sampled_from(["add", "remove", "weigh", "drain"]),
        st.integers(0, 59),
        st.integers(1, 16),
    ),
    min_size=1,
    max_size=5,
)


def change(
    members: list[Member], what: str, where: int, weight: int, *, stamp: int
) -> list[Member]:
    """Return the members after one change by an operator."""
    at = where % len(members)
    chosen = members[at]
    others = members[:at] + members[at + 1 :]
    if what == "add":
        name = DriveId(f"new-{stamp}")
        return [*members, Member(name, chosen.node, chosen.zone, weight)]
    if what == "remove":
        return others
    is_draining = chosen.is_draining or what == "drain"
    return [*others, Member(chosen.drive, chosen.node, chosen.zone, weight, is_draining)]


def usable(members: list[Member]) -> int:
    """Count the drives that may hold anything."""
    return sum(not member.is_draining for member in members)


@settings(max_examples=40, deadline=None)
@given(members=clusters(), steps=changes, width=st.integers(1, 12))
def test_every_ring_of_a_history_is_sound(members, steps, width):
    """Operators add, remove, weigh and drain in any order; no order may end in an unsound ring."""
    width = min(width, usable(members))
    ring = assign(members, None, partitions_count=COUNT, width=width, version=1)
    assert validate(ring) == []
    for stamp, (what, where, weight) in enumerate(steps, start=2):
        after = change(members, what, where, weight, stamp=stamp)
        if usable(after) < width:
            continue
        following = assign(after, ring, partitions_count=COUNT, width=width, version=stamp)
        assert validate(following) == []
        assert validate_change(ring, following) == []
        check_plan(ring, following)
        members, ring = after, following


def check_plan(old: Ring, new: Ring) -> None:
    """Carry the plan out on a copy of the old table and compare with the new one."""
    table = [list(old.homes(PartitionId(at))) for at in range(COUNT)]
    for step in plan(old, new, [1] * COUNT).steps:
        assert step.source is None or table[step.partition][step.slot] == step.source
        assert step.intact_after >= step.intact_before
        table[step.partition][step.slot] = step.target
    assert [tuple(row) for row in table] == [new.homes(PartitionId(at)) for at in range(COUNT)]


@settings(max_examples=40, deadline=None)
@given(count=st.integers(3, 60), weights=st.lists(st.integers(1, 16), min_size=1, max_size=60))
def test_balance_target(count, weights):
    """Where shares are large enough for a slot to be less than 2 %, no drive is fuller than
    that.
    """
    members = [
        Member(DriveId(f"d{at}"), NodeId(f"n{at}"), Zone("z"), weights[at % len(weights)])
        for at in range(count)
    ]
    ring = assign(members, None, partitions_count=COUNT, width=3, version=1)
    domains = find_domains(ring.members, width=3)
    shares = find_shares(ring.members, domains, partitions_count=COUNT, width=3)
    for load, share in zip(ring.loads(), shares.exact, strict=True):
        assert load / share <= BALANCE_MAX or load < share + 1


@settings(max_examples=30, deadline=None)
@given(count=st.integers(3, 60))
def test_balance_of_equal_drives(count):
    """The headline figure: max/mean at 256 partitions; 47 to 60 drives round worst."""
    members = [Member(DriveId(f"d{at}"), NodeId(f"n{at}"), Zone("z")) for at in range(count)]
    loads = assign(members, None, partitions_count=COUNT, width=3, version=1).loads()
    assert max(loads) == -(-COUNT * 3 // count), "no table of whole slots is more even"


@settings(max_examples=30, deadline=None)
@given(count=st.integers(3, 60), zones=st.integers(3, 7), weight=st.integers(1, 4))
def test_moves_target(count, zones, weight):
    """Adding a drive, and taking it out again, moves what it holds and no more than 5 % above
    that.
    """
    members = [
        Member(DriveId(f"d{at:02}"), NodeId(f"n{at}"), Zone(f"z{at % zones}"))
        for at in range(count)
    ]
    before = assign(members, None, partitions_count=COUNT, width=3, version=1)
    joined = [*members, Member(DriveId("new"), NodeId("new"), Zone("z0"), weight)]
    after = assign(joined, before, partitions_count=COUNT, width=3, version=2)
    assert slots_moved(before, after) <= MOVES_MAX * bound(before, after)
    left = assign(members, after, partitions_count=COUNT, width=3, version=3)
    assert slots_moved(after, left) <= MOVES_MAX * bound(after, left)


def bound(before: Ring, after: Ring) -> int:
    """Return what any table with these loads must move: what each drive gains."""
    had = dict(zip((m.drive for m in before.members), before.loads(), strict=True))
    has = dict(zip((m.drive for m in after.members), after.loads(), strict=True))
    return sum(max(0, load - had.get(drive, 0)) for drive, load in has.items())


def slots_moved(before: Ring, after: Ring) -> int:
    """Count the slots with another drive than before."""
    return sum(
        old != new
        for at in range(COUNT)
        for old, new in zip(
            before.homes(PartitionId(at)), after.homes(PartitionId(at)), strict=True
        )
    )
