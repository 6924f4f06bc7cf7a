"""The replicated catalog of a standalone node: each directory holds one catalog file (`ReplicaStore`).

The metadata ring assigns three or five drives to each partition, or one (`objstore.cluster.small_catalog`). The ring changes
when a drive is added, marked or removed, or when the number of drive failures to tolerate changes. `LocalCoordinator` then
moves the replicas.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from itertools import filterfalse
from typing import Final

from objstore.cluster.control.keys import FOUNDED
from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_marks import read_marks
from objstore.cluster.drive_twins import read_twins
from objstore.cluster.ring_builder import local_metadata_ring
from objstore.cluster.small_catalog import is_small
from objstore.cluster.stored_rings import METADATA_RINGS, read_rings
from objstore.cluster.tolerance import domains_needed, read_tolerance
from objstore.consensus import Membership, ReplicaId
from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.large_pages import permit_large_pages
from objstore.drive_management.replica_stores import ReplicaStores
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.hosting.discard_check import can_do_without
from objstore.metadata.replicas.local_coordinator import LocalCoordinator
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.replicas.transfer.transport import LocalTransport
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.instant import Clock
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.placement import METADATA_PARTITIONS, Ring
from objstore.replication.ring_publishing import publish_ring

__all__ = ["NodeReplicas"]

_STANDALONE: Final = NodeId("")


class NodeReplicas(ReplicaStores):
    """Manages the replicated catalog of a standalone node: creates, opens and replaces the catalog file on each drive."""

    def __init__(
        self,
        control: ControlStore,
        *,
        node: NodeId = _STANDALONE,
        unlisted: Sequence[DriveId] = (),
        clock: Clock | None = None,
        keeps_ring: bool = False,
    ) -> None:
        """`unlisted` are this node's drives that hold catalog replicas but were not found in any configured directory.

        With `keeps_ring`, an existing metadata ring is used unchanged, even if the set of drives has changed.
        """
        self._control = control
        self._node = node
        self._clock = clock
        self._unlisted = unlisted
        self._keeps_ring = keeps_ring
        self._ring: Ring | None = None
        self.coordinator = LocalCoordinator(control, {})
        self.catalog = ReplicatedCatalog(self.coordinator, self.coordinator.followers)
        super().__init__(self.coordinator, LocalTransport(), PackingPermit(is_granted=True))

    async def open(self, data_dirs: Sequence[DataDirectory], *, fresh: Collection[DriveId]) -> None:
        """Open the catalog file on each online drive, and assign partition leaders. The drives in `fresh` get a new file."""
        await self.place([data_dir.drive_id for data_dir in data_dirs])
        self.allows_large_pages = await permit_large_pages(self._control, data_dirs)
        is_bootstrapped = await self._control.get(FOUNDED) is not None
        stores = {
            data_dir.drive_id: store
            for data_dir in data_dirs
            if (
                store := self.open_store(
                    data_dir, is_new=not is_bootstrapped or data_dir.drive_id in fresh
                )
            )
        }
        is_new = all(data_dir.drive_id in fresh for data_dir in data_dirs)
        await self.bootstrap([data_dir.drive_id for data_dir in data_dirs], stores, is_new=is_new)
        for store in stores.values():
            self.coordinator.add(store)
        await self.coordinator.open()

    async def place(self, drives: Sequence[DriveId]) -> None:
        """Distribute the catalog replicas over this node's `drives` and the drives of any other nodes.

        If the set of drives has changed, a new version of the metadata ring is published. Drives that are no longer configured on
        this node are dropped from the ring. They stay only if `drives` has fewer data drives than a partition has replicas.
        """
        marks = await read_marks(self._control)
        data_count = sum(not is_catalog_drive(drive) for drive in drives)
        if data_count < domains_needed(await read_tolerance(self._control)):
            drives = [*drives, *filterfalse(is_catalog_drive, self._unlisted)]
        if is_small(drives, marks):
            drives = list(dict.fromkeys([*drives, *self._unlisted]))
        decide = partial(local_metadata_ring, self._control, node=self._node, drives=drives)
        rings = await read_rings(self._control, METADATA_RINGS) if self._keeps_ring else {}
        rings = rings or await publish_ring(self._control, METADATA_RINGS, decide)
        twins = await read_twins(self._control)
        self._ring = rings[max(rings)]
        # A marked drive may return, so it keeps its vote until another replica has taken over.
        self.coordinator.away = frozenset(map(ReplicaId, (*self._unlisted, *marks, *twins)))
        self.coordinator.want(_replicas(self._ring))
        has_others = len(self._ring.members) > len(drives)
        self.stamp = self._clock if has_others else None
        for store in self.coordinator.stores:
            store.stamp_by(self.stamp)

    def is_balanced_for(self, ring_version: int) -> bool:
        """Return whether all partitions have the replicas of this version of the metadata ring, or of a later one."""
        is_applied = self._ring is not None and self._ring.version >= ring_version
        return is_applied and not self.coordinator.unaligned()

    @property
    def sole_drive(self) -> DriveId | None:
        """The drive to which the ring assigns the whole catalog, if it has only one replica."""
        ring = self._ring
        return ring.members[0].drive if ring is not None and ring.width == 1 else None

    def is_only_voter(self, drive: DriveId) -> bool:
        """Return whether a drive has the only replica of some partition."""
        return self.coordinator.is_only_voter(ReplicaId(drive))

    async def assign_control_votes(self, control: ReplicatedControlStore) -> None:
        """Let the control store's voters follow the catalog, so that it needs no other drive. Raises `Unavailable`."""
        if self.sole_drive is not None:
            await control.confine(self.sole_drive)
        else:
            await control.avoid({*await read_marks(control), *await read_twins(control)})

    async def can_do_without(self, drive: DriveId, *, retry_timeout_s: float) -> bool:
        """Return whether every committed log entry would still be on a majority of replicas if `drive` lost its catalog file.

        Waits up to `retry_timeout_s` for the other replicas to catch up.
        """
        return await can_do_without(
            self.coordinator, ReplicaId(drive), retry_timeout_s=retry_timeout_s
        )

    async def close(self) -> None:
        self.catalog.close()
        await super().close()

    async def bootstrap(
        self,
        drives: Sequence[DriveId],
        stores: dict[DriveId, ReplicaStore],
        *,
        is_new: bool,
    ) -> None:
        """Create the initial replicas of all catalog partitions, unless that was done before.

        When an unreplicated catalog becomes replicated, the drive that already holds a partition starts as its only voter.
        A single replica starts on the first drive, which cannot be missing when an interrupted conversion is resumed.
        """
        if await self._control.get(FOUNDED) is not None:
            return
        ring = self._ring
        initial = {
            partition: Membership(tuple(sorted(ReplicaId(d) for d in ring.homes(partition))))
            for partition in map(PartitionId, range(METADATA_PARTITIONS))
            if ring is not None
        }
        if self.sole_drive is not None and not is_new:
            initial = dict.fromkeys(initial, Membership((ReplicaId(drives[0]),)))
        for drive in drives:
            store = stores.get(drive)
            left = [] if store is None else store.reader.partitions()
            for partition in left:
                initial[partition] = Membership((ReplicaId(drive),))
        for drive, store in stores.items():
            local = {p: m for p, m in initial.items() if m.is_voter(ReplicaId(drive))}
            await store.bootstrap(local)
        await self._control.put(FOUNDED, b"1")


def _replicas(ring: Ring) -> dict[PartitionId, tuple[ReplicaId, ...]]:
    return {
        partition: tuple(ReplicaId(drive) for drive in ring.homes(partition))
        for partition in map(PartitionId, range(ring.partitions_count))
    }
