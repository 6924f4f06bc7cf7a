"""The claims of the status, compared with trying every set of lost nodes, drives and zones.

`OBJSTORE_SEED` and `OBJSTORE_TOPOLOGIES` select other stores. The rings come from the product's ring builder, with fewer
partitions, and writes go through the real `BlockWrite`.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from functools import partial
from itertools import combinations, product
from random import Random

import msgspec

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import ABSENT, DRAINED, REMOVED, STORAGE, record_node
from objstore.cluster.ring_builder import ReplicaRule
from objstore.cluster.stored_rings import BALANCED_RING, DATA_RINGS, read_rings
from objstore.cluster.tolerance import store_drive_tolerance, store_tolerance
from objstore.consensus import Membership
from objstore.health.fault_tolerance import Survey, ToleranceHandler
from objstore.health.loss_limits import Voters
from objstore.health.node_loss_verdict import RedundancyHandler
from objstore.jobs.healing.rebuild import mark_for_rebuild
from objstore.metadata.replicas.leaders_and_voters.partition_plan import to_demote
from objstore.model.drive_roles import role_of
from objstore.model.errors import DriveUnavailable
from objstore.model.objects import Extent
from objstore.placement import Member, assign
from objstore.replication import data_rings
from objstore.replication import erasure_code_choice as layouts
from objstore.replication.failure_domains import is_safe
from objstore.replication.locations import block_id
from objstore.replication.quorums import Place
from objstore.replication.scheme import schemes_of
from objstore.replication.write_quorum import BlockWrite
from objstore.storage.offline_drive import OfflineDrive
from tests.unit.health.test_node_loss_verdict import Room, no_etcd_missing

FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OBJSTORE_TOPOLOGIES", "50")))
PARTITIONS = 16
GUARANTEES = ("no_data_loss", "reads", "writes", "older_writes")
KINDS = ("nodes", "drives", "zones", "drives_after_node")
GOALS = ("", "node", "node+drive", "node+drive")
LOSSES_MAX = 3


class Store:
    """A random standalone server or cluster, and the true location of each of its blocks."""

    def __init__(self, control, random):
        self.control, self.random = control, random
        self.is_cluster, self.is_reduced = random.random() < 0.9, random.random() < 0.1
        self.zones_count = random.choice([1, 1, 2, 3, 7]) if self.is_cluster else 1
        self.usual_drives = random.choice([1, 2, 3, 4, 4])
        self.places, self.nodes, self.blocks, self.queue, self.writes = {}, {}, [], [], {}

    async def build(self):
        random = self.random
        for _ in range(random.randint(3, 7) if self.is_cluster else 1):
            await self.add_node(0 if self.is_cluster else random.randint(3, 12))
        if len(self.nodes if self.is_cluster else self.places) >= 5 and random.random() < 0.3:
            await store_tolerance(self.control, 2)
        if random.random() < 0.6:
            await FeatureGate(self.control).finalize()
            await store_drive_tolerance(self.control, 2)
        await data_rings.update_ring(
            self.control, random.choice(GOALS) if self.is_cluster else None
        )
        if random.random() < 0.6:
            await self.change()
        self.rings = list((await read_rings(self.control, DATA_RINGS)).values())
        self.ring = self.rings[-1]
        if random.random() < 0.35:
            await self.control.put(BALANCED_RING, b"%d" % self.ring.version)
            self.rings = [self.ring]
        self.place_blocks()
        await self.fail()
        self.voters = self.elect() if random.random() < 0.5 else []

    async def add_node(self, drives_count=0):
        random, node = self.random, f"n{len(self.nodes)}"
        self.nodes[node] = (
            f"z{random.choice([len(self.nodes), len(self.nodes), random.randrange(7)]) % self.zones_count}"
        )
        for _ in range(
            drives_count or random.choice([self.usual_drives] * 3 + [random.randint(1, 6)])
        ):
            await self.add_drive(node)
        await self.record(node, address=f"{node}:1", roles=(STORAGE,), zone=self.nodes[node])

    async def add_drive(self, node):
        drive = f"d{len(self.places)}"
        self.places[drive] = (
            Place(drive, node, self.nodes[node]) if self.is_cluster else Place(drive)
        )
        await self.control.put(
            DRIVES + drive, msgspec.json.encode(DriveRecord(drive, "/d", node=node))
        )
        size = DriveCapacity(drive, self.random.choice([2, 2, 2, 1, 5]) << 40, 1)
        await record_capacity(self.control, drive, size, is_count_complete=True)

    async def record(self, node, **fields):
        await record_node(self.control, node, partial(msgspec.structs.replace, **fields))

    async def change(self):
        random, goal = self.random, None
        node = random.choice(sorted(self.nodes))
        match (
            random.choice(["drive", "node", "out", "out", "goal", "goal"])
            if self.is_cluster
            else "drive"
        ):
            case "drive":
                await self.add_drive(node)
            case "node":
                await self.add_node()
            case "out":
                await self.record(node, out=random.choice([DRAINED, ABSENT]))
            case "goal":
                goal = random.choice(GOALS)
        await data_rings.update_ring(self.control, goal)

    def schemes(self, ring, *, is_reduced):
        sizes = (1 << 10, 300 << 10, 8 << 20)
        found = {
            schemes_of(ring).for_size(n, is_reduced=r) for n in sizes for r in (False, is_reduced)
        }
        return sorted(found, key=str)

    def place_blocks(self):
        """Fill every partition of every ring. Some blocks have partly moved, and some were written while drives failed."""
        random, is_degraded = self.random, self.random.random() < 0.4
        for ring in self.rings:
            for scheme, partition in product(
                self.schemes(ring, is_reduced=self.is_reduced), range(PARTITIONS)
            ):
                old, new = (homes(each, scheme, partition) for each in (ring, self.ring))
                self.blocks.append((scheme.k, set(old)))
                mixed = [random.choice([old[n], *new[n : n + 1]]) for n in range(len(old))]
                held = {shard: [drive] for shard, drive in enumerate(mixed)}
                # The rebalancer records no other mixture.
                if len(set(mixed)) == len(mixed) and is_safe(
                    scheme, held, nodes_of(self.ring), ring.tolerance
                ):
                    self.blocks.append((scheme.k, set(mixed)))
                if is_degraded and random.random() < 0.2:
                    self.write_degraded(ring, scheme)
        if is_degraded and random.random() < 0.5:
            self.queue = None

    def write_degraded(self, ring, scheme):
        random, data_id = self.random, self.random.randbytes(16)
        down = random.choice([*self.nodes, None])
        working = {
            d for d, place in self.places.items() if place.node != down and random.random() > 0.1
        }
        partition = ring.partition_for(block_id(data_id, 0, 0))
        block = write(ring, scheme, partition, working, is_hasty=random.random() < 0.5)
        if block.is_durable:
            self.blocks.append(
                (scheme.k, {send.drive for send in block.wanted() if send in block.stored()})
            )
            if misplaced := block.misplaced(0):
                self.queue.append(Extent(data_id, 0, 1, 1, scheme, ring.version, misplaced))

    async def fail(self):
        random = self.random
        down = random.sample(
            sorted(self.nodes), random.choice([0, 0, 0, 0, 1, 1, 2]) * self.is_cluster
        )
        dead = random.sample(sorted(self.places), random.choice([0, 0, 0, 1, 1, 2]))
        online = [d for d, place in self.places.items() if place.node not in down and d not in dead]
        self.running = [node for node in self.nodes if node not in down]
        self.intact = {drive for drive in online if random.random() > 0.01}
        self.writable = {drive for drive in online if random.random() > 0.05}
        self.drives = {drive: OfflineDrive(drive, "lost") for drive in self.places}
        self.drives |= {drive: Room(100 * (drive in self.writable), drive) for drive in online}
        for drive in set(online) - self.intact:
            await mark_for_rebuild(self.control, drive)

    def elect(self):
        """Return the catalog, with some replicas behind, and in a cluster also etcd and the coordinator's electorate."""
        random, rule = self.random, ReplicaRule(self.ring.tolerance, self.ring.drive_tolerance)
        members = [Member(d, p.node or d, p.zone or "z") for d, p in self.places.items()]
        size = rule.replicas(members)
        catalog = assign(members, None, partitions_count=8, width=size, version=1)
        groups = []
        for replicas in map(catalog.homes, range(8)):
            up = tuple(self.places[drive] for drive in replicas if drive in self.intact)
            groups.append(
                Voters("catalog", size, up, tuple(p for p in up if random.random() > 0.01))
            )
        if self.is_cluster:
            last = {place.node: place for place in self.places.values()}
            seats = random.sample(
                list(last.values()), random.choice([3, 5]) if len(last) >= 5 else 3
            )
            up = tuple(place for place in seats if place.drive in self.intact)
            mirrors = [self.places[d] for d in sorted(self.intact) if rule.drive_tolerance > 1]
            groups.append(Voters("etcd", len(seats), up, up, mirrors=tuple(mirrors)))
            up = tuple(last[node]._replace(drive="") for node in self.running)
            groups.append(Voters("coordinator", len(last), up, up, holds_data=False))
        return [g if 2 * len(g.current) > g.size else g._replace(current=()) for g in groups]

    def handler(self):
        async def survey():
            return Survey(self.voters, None if self.queue is None else tuple(self.queue))

        domain = "nodes" if self.is_cluster else "directories"
        return ToleranceHandler(
            control=self.control,
            drives=self.drives,
            survey=survey,
            domain=domain,
            is_reduced=self.is_reduced,
        )

    def losses(self, kind, size):
        """Yield each loss as the names that fail first and the names that fail afterwards, together with their drives."""
        field = "drive" if kind == "drives_after_node" else kind[:-1]
        names = {}
        for place in self.places.values():
            names.setdefault(getattr(place, field), set()).update(
                {place.drive, getattr(place, field)}
            )
        firsts = (
            [gone for _, gone in self.losses("nodes", 1)]
            if kind == "drives_after_node"
            else [set()]
        )
        for first, lost in product(firsts, combinations(names.values(), min(size, len(names)))):
            yield first, first.union(*lost)

    def keeps_data(self, gone):
        alive = self.intact - gone
        return all(len(drives & alive) >= needed for needed, drives in self.blocks)

    def takes_data(self, gone):
        """Nodes with the same number of usable drives are interchangeable, so each such shape is tried once."""
        ring, schemes = self.ring, schemes_of(self.ring)
        usable = {
            m.drive: m.node
            for m in ring.members
            if not m.is_draining and m.drive in self.writable - gone
        }
        shape = tuple(sorted(Counter(usable.values()).values()))
        if shape not in self.writes:
            stored = {
                s: write(ring, s, len(gone) % PARTITIONS, usable).is_durable
                for s in self.schemes(ring, is_reduced=False)
            }
            self.writes[shape] = all(stored.values()) or (
                schemes.falls_back and write(ring, schemes.copies, 0, usable).is_durable
            )
        return self.writes[shape]

    def broken(self, guarantee, kind, first, gone):
        """Return the components that fail a guarantee."""
        has_data = self.takes_data(gone) if guarantee == "writes" else self.keeps_data(gone)
        full = self.places.keys() - self.writable if guarantee == "writes" else set()
        failing = {
            g.component
            for g in self.voters
            if not group_holds(g, guarantee, first, gone, full)
            and not (kind.startswith("drives") and is_rebuilt(g, guarantee, gone))
        }
        return failing if has_data else failing | {"data"}


def homes(ring, scheme, partition):
    return ring.table_for(scheme.width).homes(partition)[: scheme.width]


def nodes_of(ring):
    return {member.drive: member.node for member in ring.members}


def write(ring, scheme, partition, working_drives, *, is_hasty=False):
    """Write a block. A hasty write stops at its quorum."""
    primary = homes(ring, scheme, partition)
    spares = [m.drive for m in ring.members if not m.is_draining and m.drive not in primary]
    block = BlockWrite(scheme, primary, spares, nodes_of(ring), tolerance=ring.tolerance)
    sends = list(block.start())
    for send in sends:
        if is_hasty and block.is_durable:
            break
        if send.drive in working_drives:
            block.on_stored(send)
        else:
            sends += block.on_failed(send, DriveUnavailable("lost"))
    return block


def is_rebuilt(group, guarantee, gone):
    """Most voters must keep a drive. The last change may be in only one mirror of each node."""
    mirrors = group.mirrors
    nodes = {place.node for place in mirrors if gone.isdisjoint(place)}
    if 2 * sum(place.node in nodes for place in group.current) <= group.size:
        return False
    if guarantee == "no_data_loss":
        mirrors = {place.node: place for place in mirrors}.values()
    return group.current and any(gone.isdisjoint(place) for place in mirrors)


def group_holds(group, guarantee, first, gone, full):
    def left(places, lost=gone):
        return [place for place in places if lost.isdisjoint(place)]

    majority = usual = group.size // 2 + 1
    if len(group.current) == group.size and group.component == "catalog":
        nodes = {place.drive: place.node for place in group.current}
        demoted = to_demote(Membership(tuple(nodes)), nodes.get, first)
        majority = (group.size - len(demoted)) // 2 + 1
    if guarantee in {"reads", "writes"}:
        is_needed = gone or guarantee == "writes" or group.component == "catalog"
        works = (
            len(left(group.current, first | full)) >= usual
            and len(left(group.current, gone | full)) >= majority
        )
        return not is_needed or works
    if guarantee == "older_writes" and left(group.current):
        return True
    # A working group stores its next entry on any online majority. Otherwise any majority may have the last one.
    online = (
        left(group.online, first) if len(left(group.current, first)) >= majority else group.online
    )
    offline = [] if group.current else [None] * (group.size - len(online))
    copies = [*combinations([*online, *offline], majority), group.current or online]
    return not group.holds_data or all(left(filter(None, holders)) for holders in copies)


def check_limit(store, guarantee, kind, limit, *, is_exact):
    def components(size):
        return set().union(
            *(store.broken(guarantee, kind, *loss) for loss in store.losses(kind, size))
        )

    # Larger sets of drives are too many, and only writes without any voters get that far.
    size_max = (
        LOSSES_MAX - 1 if kind.startswith("drives") and len(store.places) > 12 else LOSSES_MAX + 1
    )
    if limit.count >= 0:
        assert not components(min(limit.count, size_max)), "the claim is too high"
    if is_exact and limit.count < size_max:
        assert components(limit.count + 1) == set(limit.limited_by), "the claim is not exact"


async def check_store(store, seen):
    handler = store.handler()
    report = await handler.report()
    is_exact = len(store.rings) == 1 and store.queue is not None
    assert report.is_lower_bound == (len(store.rings) > 1 or store.queue != [])
    for guarantee, kind in product(GUARANTEES, KINDS):
        if (limit := getattr(getattr(report, guarantee), kind)) is None:
            assert len(set(store.nodes.values())) == 1
            continue
        try:
            check_limit(store, guarantee, kind, limit, is_exact=is_exact or guarantee == "writes")
        except AssertionError as error:
            error.add_note(f"{guarantee}, {kind}: {limit}")
            raise
        seen |= {(kind, limit.count), *limit.limited_by}
    if store.is_cluster and store.voters:
        verdicts = RedundancyHandler(handler, no_etcd_missing)
        safety, cost = await verdicts.redundancy(), await verdicts.next_loss()
        kept, reads, writes, _ = (getattr(report, name).nodes.count > 0 for name in GUARANTEES)
        assert (
            safety.is_whole == (reads and writes and not safety.rebuilding) == (cost == "nothing")
        )
        assert (cost == "data") == (not kept)
        seen.add(cost)
    if store.ring.goal and len(store.rings) == 1 and not (store.is_reduced or store.queue != []):
        check_notes(store, "\n".join(report.notes))
    seen |= {
        store.ring.goal,
        ("several shards on a node", store.ring.widest.width > len(store.nodes), is_exact),
    }


def check_notes(store, notes):
    """The notes describe the layout, so they ignore failed drives."""
    store.intact = set(store.places)

    def survives(kind, size):
        return all(store.keeps_data(gone) for _, gone in store.losses(kind, size))

    is_met = survives("drives_after_node", int(store.ring.goal == "node+drive"))
    assert ("does not meet the goal" in notes) == (not is_met)
    is_coded = schemes_of(store.ring).large.k > 1
    assert ("loss of two nodes" in notes) == (is_coded and not survives("nodes", 2))


class StoreWithCatalogDrives(Store):
    """Some nodes get catalog drives after the data has been placed. They can be offline or full."""

    def elect(self):
        for node, zone in self.nodes.items():
            for number in range(self.random.choice([0, 1, 1, 2, 3])):
                drive = f"cat-{node}-{number}"
                self.places[drive] = Place(drive, node, zone) if self.is_cluster else Place(drive)
                self.drives[drive] = OfflineDrive(drive, "lost")
                if node in self.running and self.random.random() > 0.05:
                    self.intact.add(drive)
                    self.writable |= {drive} if self.random.random() > 0.1 else set()
                    self.drives[drive] = Room(100 * (drive in self.writable), drive)
        return super().elect()

    def losses(self, kind, size):
        if kind in KINDS:
            return super().losses(kind, size)
        drives = [drive for drive in self.places if f"{role_of(drive)}_drives" == kind]
        return ((set(), set(lost)) for lost in combinations(drives, min(size, len(drives))))

    def broken(self, guarantee, _kind, first, gone):
        return super().broken(guarantee, "drives", first, gone)


def test_claims_by_role_are_never_too_high(tmp_path, monkeypatch):
    for builder in (data_rings, layouts):
        monkeypatch.setattr(builder, "DATA_PARTITIONS", PARTITIONS)
    gains = set()

    async def run(seed):
        async with SqliteControlStore(tmp_path / f"{seed}.sqlite", on_fatal=print) as control:
            store = StoreWithCatalogDrives(control, Random(seed))
            await store.build()
            report = await store.handler().report(only_drives=True)
        for guarantee, kind in product(GUARANTEES, ("drives", "data_drives", "catalog_drives")):
            limits = getattr(report, guarantee)
            if (limit := getattr(limits, kind)) and limit.count >= 0:
                losses = store.losses(kind, min(limit.count, LOSSES_MAX - (len(store.places) > 12)))
                broken = [loss for loss in losses if store.broken(guarantee, kind, *loss)]
                assert not broken, f"OBJSTORE_SEED={seed}: {guarantee}, {kind}: {limit}"
                gains.update([kind] * (limit.count > limits.drives.count))

    for seed in SEEDS:
        asyncio.run(run(seed))
    assert gains == {"data_drives", "catalog_drives"}


def test_claims_are_exact_if_all_locations_are_known_and_never_too_high(tmp_path, monkeypatch):
    for builder in (data_rings, layouts):
        monkeypatch.setattr(builder, "DATA_PARTITIONS", PARTITIONS)
    seen = set()

    async def run(seed):
        async with SqliteControlStore(tmp_path / f"{seed}.sqlite", on_fatal=print) as control:
            store = Store(control, Random(seed))
            await store.build()
            await check_store(store, seen)

    for seed in SEEDS:
        try:
            asyncio.run(run(seed))
        except Exception as error:
            error.add_note(f"OBJSTORE_SEED={seed}")
            raise
    assert seen >= {*GOALS, "catalog", "data", "etcd", "coordinator", "nothing", "pause"}
    assert seen >= {
        *product(KINDS, (-1, 0, 1)),
        *product(["several shards on a node"], [True], [False, True]),
    }


def test_the_survivor_of_three_nodes_serves_its_copies_while_they_are_rewritten(
    tmp_path, monkeypatch
):
    for builder in (data_rings, layouts):
        monkeypatch.setattr(builder, "DATA_PARTITIONS", PARTITIONS)

    async def reads(drives_count):
        async with SqliteControlStore(
            tmp_path / f"{drives_count}.sqlite", on_fatal=print
        ) as control:
            store = Store(control, Random(0))
            store.is_cluster, store.is_reduced, store.zones_count, store.voters = True, False, 1, []
            for _ in range(3):
                await store.add_node(drives_count)
            await data_rings.update_ring(control, "node" if drives_count > 1 else None)
            for node in ("n1", "n2"):
                await store.record(node, out=REMOVED)
            await data_rings.update_ring(control)
            store.drives = {
                drive: Room(100, drive) if place.node == "n0" else OfflineDrive(drive, "lost")
                for drive, place in store.places.items()
            }
            report = await store.handler().report()
        assert report.is_lower_bound
        return report.reads.drives.count

    assert asyncio.run(reads(1)) == 0
    assert asyncio.run(reads(3)) == -1  # Erasure-coded objects are lost.
