"""The loss limits of the status, compared with trying every set of lost nodes, drives and zones.

`OBJSTORE_SEED` and `OBJSTORE_TOPOLOGIES` select other stores. Writes go through the real `BlockWrite`.
"""

from __future__ import annotations

import os
from dataclasses import replace
from itertools import combinations, count
from random import Random

from objstore.membership.loss_limits import Place, StoreState, Voters, loss_limits
from objstore.model.errors import DriveUnavailable
from objstore.model.fault_tolerance import LossLimit
from objstore.placement import Member, assign
from objstore.replication.scheme import scheme_for, scheme_for_nodes, scheme_of_small
from objstore.replication.write import BlockWrite

FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OBJSTORE_TOPOLOGIES", "60")))


def random_store(random):
    """Return a standalone server or a cluster, with some drives offline or full and some replicas behind."""
    is_cluster, domains = random.random() < 0.8, random.randint(3, 8)
    tolerance = random.choice([1, 2, 2]) if domains >= 5 else 1
    zones_count = random.randint(1, domains)
    places, members = {}, []
    for node in range(domains):
        zone = f"z{random.choice([node % zones_count, random.randrange(zones_count)])}"
        for drive in (f"d{node}.{n}" for n in range(random.choice([1, 1, 2]) if is_cluster else 1)):
            places[drive] = Place(drive, f"n{node}", zone) if is_cluster else Place(drive)
            members.append(Member(drive, f"n{node}", zone if is_cluster else "z"))
    width = (scheme_for_nodes if is_cluster else scheme_for)(domains, tolerance).width
    data = assign(members, None, partitions_count=16, width=width, version=1)
    catalog = assign(members, None, partitions_count=8, width=2 * tolerance + 1, version=1)
    down = random.sample(range(domains), random.choice([0, 0, 0, 1, 1, 2]))
    online = [m.drive for m in members if int(m.node[1:]) not in down and random.random() > 0.03]
    voters = []
    for replicas in map(catalog.homes, range(8)):
        up = tuple(places[drive] for drive in replicas if drive in online)
        current = tuple(place for place in up if random.random() > 0.01)
        voters.append(working(Voters("catalog", len(replicas), up, current)))
    if is_cluster:
        first = [places[f"d{node}.0"] for node in range(domains)]
        seats = random.sample(first, random.choice([3, 5, 5]) if domains >= 5 else 3)
        up = tuple(place for place in seats if place.drive in online)
        voters.append(working(Voters("etcd", len(seats), up, up)))
        up = tuple(p._replace(drive="") for node, p in enumerate(first) if node not in down)
        voters.append(working(Voters("coordinator", domains, up, up, holds_data=False)))
    return StoreState(
        voters=voters,
        rings=[replace(data, tolerance=tolerance)],
        places=places,
        intact=set(online),
        writable={drive for drive in online if random.random() > 0.05},
        is_settled=True,
    )


def working(group):
    return group if 2 * len(group.current) > group.size else group._replace(current=())


def schemes(ring):
    return {scheme_for(ring.width), scheme_of_small(scheme_for(ring.width))}


def write(ring, scheme, partition, working_drives, *, is_hasty=False):
    """Return the drives that hold a block, or None if the write fails. A hasty write stops at its quorum."""
    homes = ring.homes(partition)[: scheme.width]
    nodes = {member.drive: member.node for member in ring.members}
    spares = [drive for drive in nodes if drive not in homes]
    block = BlockWrite(scheme, homes, spares, nodes, tolerance=ring.tolerance)
    sends = list(block.start())
    for send in sends:
        if block.is_lost or (is_hasty and block.is_durable):
            break
        if send.drive in working_drives:
            block.on_stored(send)
        else:
            sends += block.on_failed(send, DriveUnavailable("lost"))
    return (
        [send.drive for send in block.wanted() if send in block.stored()]
        if block.is_durable
        else None
    )


def broken(state, guarantee, kind, lost):
    """Return the components that fail a guarantee without the `lost` domains."""

    def left(places):
        return {place for place in places if getattr(place, kind) not in lost}

    ring, alive, found = state.rings[-1], {p.drive for p in left(state.places.values())}, set()
    for scheme in schemes(ring):
        if guarantee == "writes":
            works = all(write(ring, scheme, p, alive & state.writable) for p in (0, 7))
        else:
            rows = (ring.homes(p)[: scheme.width] for p in range(ring.partitions_count))
            works = all(len(alive & state.intact & set(row)) >= scheme.k for row in rows)
        found |= set() if works else {"data"}
    for group in state.voters:
        majority = group.size // 2 + 1
        if guarantee != "no_data_loss":
            is_needed = lost or guarantee == "writes" or group.component == "catalog"
            works = not is_needed or len(left(group.current)) >= majority
        elif group.holds_data:
            # A working group stores its next entry on any online majority. Otherwise any majority may have the last one.
            offline = [] if group.current else [None] * (group.size - len(group.online))
            copies = [
                *combinations([*group.online, *offline], majority),
                group.current or group.online,
            ]
            works = all(left(filter(None, holders)) for holders in copies)
        else:
            works = True
        found |= set() if works else {group.component}
    return found


def loss_sets(state, kind, size):
    return combinations(sorted({getattr(place, kind) for place in state.places.values()}), size)


def test_limits_equal_brute_force():
    seen = set()
    for seed in SEEDS:
        state = random_store(Random(seed))
        for guarantee, limits in zip(
            ("no_data_loss", "reads", "writes"), loss_limits(state), strict=True
        ):
            for kind in ("node", "drive", "zone"):
                if (limit := getattr(limits, f"{kind}s")) is None:
                    assert len({getattr(place, kind) for place in state.places.values()}) == 1
                    continue
                for size in count():
                    failures = (
                        broken(state, guarantee, kind, s) for s in loss_sets(state, kind, size)
                    )
                    if components := set().union(*failures):
                        break
                assert limit == LossLimit(size - 1, tuple(sorted(components))), (
                    seed,
                    guarantee,
                    kind,
                )
                seen |= {limit.count, *components}
    assert seen == {-1, 0, 1, 2, "catalog", "data", "etcd", "coordinator"}


def test_lower_bounds_hold_for_blocks_with_handoffs_and_missing_shards():
    for seed in SEEDS:
        random = Random(seed)
        state = replace(random_store(random), voters=(), is_settled=False)
        old = replace(state.rings[0], tolerance=random.choice([1, state.rings[0].tolerance]))
        state = replace(state, rings=[old, *state.rings])
        blocks = [
            (
                scheme,
                write(
                    old,
                    scheme,
                    p,
                    {d for d in state.places if random.random() > 0.3},
                    is_hasty=True,
                ),
            )
            for scheme in sorted(schemes(old), key=str)
            for p in range(16)
        ]
        limits = loss_limits(state)[0]
        if state.intact == state.places.keys():
            assert limits.drives.count == old.tolerance, seed
        for kind in ("node", "drive", "zone"):
            limit = getattr(limits, f"{kind}s")
            for lost in loss_sets(state, kind, limit.count) if limit and limit.count >= 0 else ():
                alive = {d for d in state.intact if getattr(state.places[d], kind) not in lost}
                for scheme, drives in blocks:
                    assert drives is None or len(alive & set(drives)) >= scheme.k, (
                        seed,
                        kind,
                        lost,
                    )
