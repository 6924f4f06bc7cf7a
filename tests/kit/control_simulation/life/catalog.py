"""The model of the catalog: partitions are sets of voters, without logs or files.

The product's `open_catalog` runs on these classes, with its partition map, its bootstrap and its coordinator jobs. The product's
`next_change` chooses each membership change. The model chooses the coordinator and the leaders.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import apsw

from objstore.cluster.control.keys import FOUNDED, STORES
from objstore.cluster.control.store import ControlStore
from objstore.cluster.ring_builder import local_metadata_ring
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.consensus import Membership, ReplicaId
from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.metadata.cluster_catalog.bootstrap import (
    bootstrap_replicas,
    complete_bootstrap,
    members_of,
)
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replication_status import (
    Holders,
    ReplicationStatus,
    ReplicationStatusBoard,
)
from objstore.metadata.coordinator.driver import CoordinatorJob
from objstore.metadata.replicas.leaders_and_voters.partition_plan import (
    keeps_quorum,
    matches_target,
    next_change,
)
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId, PartitionId
from objstore.replication.ring_publishing import publish_ring
from objstore.rpc.client import RemoteNode
from objstore.rpc.router import Router
from objstore.runtime.tasks import supervise
from tests.kit.control_simulation.life.contents import MACHINE, Contents

__all__ = ["CatalogNodeModel", "LocalReplicasModel", "StandaloneReplicas", "create_file"]

_TICK_S: Final = 0.5


def create_file(directory: Path) -> None:
    """The startup plan takes a drive without a catalog file for a damaged one."""
    (directory / CATALOG_FILE_NAME).write_bytes(b"a model")


def leader_of(
    contents: Contents, partition: PartitionId, wanted: Collection[str]
) -> ReplicaId | None:
    """Return an online voter, if possible a wanted one, or None if the partition has no quorum."""
    voters = contents.partitions[partition].voters if partition in contents.partitions else ()
    online = [voter for voter in voters if contents.is_online(voter)]
    if 2 * len(online) <= len(voters):
        return None
    return min(online, key=lambda voter: (voter not in wanted, voter))


class StandaloneReplicas:
    """Stands in for `NodeReplicas` at the first start of a server with three or more drives."""

    catalog = sole_drive = None
    coordinator = SimpleNamespace(run=lambda: asyncio.Event().wait())

    def __init__(self, control: ControlStore, *, node: NodeId, **_options: object) -> None:
        self._control = control
        self._node = node

    async def open(self, sites: Sequence[DataDirectory], **_options: object) -> None:
        drives = [site.drive_id for site in sites]
        decide = partial(local_metadata_ring, self._control, node=self._node, drives=drives)
        rings = await publish_ring(self._control, METADATA_RINGS, decide)
        for site in sites:
            create_file(site.directory)
        MACHINE.get().contents.partitions = members_of(rings[max(rings)])
        await self._control.put(FOUNDED, b"1")

    def is_balanced_for(self, _ring_version: int) -> bool:
        """The replicas are where the first ring puts them, and no drive is retired before the server joins a cluster."""
        return True

    def is_only_voter(self, _drive: object) -> bool:
        return False

    async def close(self) -> None:
        """No file is open."""


class _ReplicaStoreModel:
    def __init__(self, replica: ReplicaId) -> None:
        self.replica = replica
        self.log_ends: dict[PartitionId, object] = {}

    async def bootstrap(self, members: Mapping[PartitionId, Membership]) -> None:
        partitions = MACHINE.get().contents.partitions
        for partition, each in members.items():
            partitions.setdefault(partition, each)


class LocalReplicasModel:
    """Stands in for `LocalReplicas`."""

    def __init__(
        self, node: CatalogNodeModel, control: ControlStore, sites: DataDirectories, _permit: object
    ) -> None:
        self.node = node
        self._control = control
        self._sites = sites

    async def open(self) -> list[_ReplicaStoreModel]:
        for site in self._sites.listed:
            create_file(site.directory)
            if await self._control.get(STORES + site.drive_id) is None:
                await self._control.put(STORES + site.drive_id, b"1")
        MACHINE.get().open_drives(self._sites)
        return [_ReplicaStoreModel(ReplicaId(site.drive_id)) for site in self._sites.listed]

    def register(self, _router: Router) -> None:
        """`cluster recover` is no part of a store's ordinary life."""

    async def close(self) -> None:
        """No file is open."""


class _PartitionMapModel(PartitionMap):
    """No leaders are assigned in the control store."""

    @property
    def has_all_leaders(self) -> bool:
        contents = MACHINE.get().contents
        partitions = self.layout.wanted if self.layout else ()
        return all(leader_of(contents, partition, ()) for partition in partitions)


class _StatusBoardModel(ReplicationStatusBoard):
    """Reports the voters of the partitions that this node leads. An offline voter lacks the last entries."""

    async def _local_status(self) -> ReplicationStatus:
        node: Any = self._host
        contents, led = MACHINE.get().contents, {}
        for partition in node.led():
            voters = contents.partitions[partition].voters
            led[partition] = Holders(voters, tuple(filter(contents.is_online, voters)))
        return ReplicationStatus(tuple(store.replica for store in node.stores), led)


class CatalogNodeModel:
    """Stands in for `CatalogNode`, and for its replica host and coordinator driver."""

    def __init__(
        self,
        control: ControlStore,
        node_id: NodeId,
        peers: Sequence[RemoteNode],
        _is_down: Callable[[NodeId], bool],
    ) -> None:
        self._control = control
        self._machine = MACHINE.get()
        self.stores: list[Any] = []
        self.map = _PartitionMapModel(control, node_id, peers)
        # The model polls the map, so it needs none of its notifications.
        self.map.on_assignments = lambda _assignments: None
        self.map.on_ring = lambda _ring: None
        self.map.on_coordinator = lambda: None
        host: Any = self
        self.host = host
        self.coordination = SimpleNamespace(wake=bool, driver=self)
        self.catalog = SimpleNamespace(repairs=lambda **_: asyncio.sleep(0, []))
        self.transport = SimpleNamespace(leader_commits={})
        self.availability = SimpleNamespace(problem=str, notice=str)
        self.replication_status = _StatusBoardModel(self.map, host, peers)

    def add(self, store: _ReplicaStoreModel) -> None:
        self.stores.append(store)

    def voted_by(self, _replica: ReplicaId) -> Sequence[PartitionId]:
        """No log goes backwards, so there is nothing to compare."""
        return ()

    def register(self, router: Router) -> None:
        self.replication_status.register(router)

    async def close(self) -> None:
        """No file is open."""

    @property
    def is_coordinator(self) -> bool:
        return self._machine.is_coordinator

    @property
    def is_balanced(self) -> bool:
        partitions = self._machine.contents.partitions
        return self.is_coordinator and all(
            matches_target(partitions.get(partition), wanted)
            for partition, wanted in self._wanted().items()
        )

    def is_balanced_for(self, ring_version: int) -> bool:
        layout = self.map.layout
        return layout is not None and layout.ring_version >= ring_version and self.is_balanced

    def led(self) -> dict[PartitionId, ReplicaId]:
        """Return the leaders that are on this node."""
        local, contents = {store.replica for store in self.stores}, self._machine.contents
        leaders = {p: leader_of(contents, p, wanted) for p, wanted in self._wanted().items()}
        return {p: leader for p, leader in leaders.items() if leader and leader in local}

    async def found(self, control: ControlStore) -> None:
        if self.map.ring is not None:
            await bootstrap_replicas(control, self.map.node_id, self.map.ring, self.stores)

    async def run(self, jobs: Sequence[CoordinatorJob] = ()) -> None:
        await supervise(self.map.follow, self._reconcile, partial(self._coordinate, jobs))

    def _wanted(self) -> Mapping[PartitionId, tuple[ReplicaId, ...]]:
        return self.map.layout.wanted if self.map.layout else {}

    async def _coordinate(self, jobs: Sequence[CoordinatorJob]) -> None:
        is_bootstrapped = False
        while True:
            if self.is_coordinator:
                with suppress(ObjstoreError, apsw.Error):
                    if not is_bootstrapped and self.map.ring is not None:
                        is_bootstrapped = await complete_bootstrap(self._control, self.map.ring)
                    for job in jobs:
                        await job(self._control)
            await asyncio.sleep(_TICK_S)

    async def _reconcile(self) -> None:
        while True:
            await asyncio.sleep(_TICK_S)
            for _ in range(self._machine.speeds.catalog_changes):
                if not self._change_members():
                    break

    def _change_members(self) -> bool:
        """Make at most one membership change in each partition that this node leads. Return whether any was made."""
        contents, has_changed = self._machine.contents, False
        for partition, leader in self.led().items():
            members, wanted = contents.partitions[partition], self._wanted()[partition]
            offline = [one for one in (*wanted, *members.members) if not contents.is_online(one)]
            change = next_change(
                members, wanted, leader, has_caught_up=contents.is_online, offline=offline
            )
            if change is not None and keeps_quorum(members, change, offline):
                contents.set_members(partition, change.applied_to(members) or members)
                has_changed = True
        return has_changed
