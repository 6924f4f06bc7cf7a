"""The catalog replicas on the drives of a cluster node, as the drive monitor manages them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.cluster.control.keys import STORES
from objstore.cluster.control.store import ControlStore
from objstore.consensus import Epoch, ReplicaId
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.replica_stores import ReplicaStores
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import Unavailable
from objstore.model.names import DriveId, PartitionId
from objstore.node_management.recovery.catalog_copies import import_partitions
from objstore.node_management.recovery.methods import FORCE, IMPORT, OPEN_BUCKETS
from objstore.rpc.router import Router
from objstore.runtime.tasks import shielded
from objstore.service.configurations.propagation import SettingsPropagation
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry

__all__ = ["STORES", "LocalReplicas"]


_BUCKETS_AT_ONCE: Final = 16


class LocalReplicas(ReplicaStores):
    """The coordinator places replicas. It learns of new drives from their records."""

    def __init__(
        self,
        node: CatalogNode,
        control: ControlStore,
        sites: DataDirectories,
        permit: PackingPermit,
    ) -> None:
        super().__init__(node.host, node.transport, permit)
        self.stamp = sites.clock
        self.node = node
        self._control = control
        self._sites = sites
        for site in sites.listed:
            site.databases = (CATALOG_FILE_NAME,)

    def register(self, router: Router) -> None:
        """Serve the catalog steps of `cluster recover`, also while the node waits for leaders."""
        router.register(FORCE, self._force)
        router.register(IMPORT, lambda request: self._import(*request))
        router.register(OPEN_BUCKETS, self._open_buckets)

    async def _force(self, request: dict[ReplicaId, dict[PartitionId, Epoch]]) -> None:
        stores = {store.replica: store for store in self.node.host.stores}
        for replica, epochs in request.items():
            if replica not in stores:
                raise Unavailable("the catalog of a drive is not open", drive=replica)
            await stores[replica].force(epochs)
        self.node.host.find_members()

    async def _import(
        self, source: str, epochs: dict[PartitionId, Epoch]
    ) -> tuple[ReplicaId, list[PartitionId]]:
        usable = {store.replica for store in self.node.host.stores if store.is_usable}
        site = next(
            (each for each in self._sites.listed if ReplicaId(each.drive_id) in usable), None
        )
        if site is None:
            raise Unavailable(f"the node with {source} needs a working drive to copy it to")
        replica, target = ReplicaId(site.drive_id), site.directory / CATALOG_FILE_NAME
        self.leave(site.drive_id, Unavailable("the catalog is being recovered"))
        while not self.is_released(site.drive_id):  # noqa: ASYNC110 - a thread has no event
            await asyncio.sleep(0.05)
        unreadable: list[PartitionId] = []
        copy = partial(import_partitions, Path(source), target, replica, epochs, self.permit)
        try:
            await shielded(asyncio.to_thread(lambda: unreadable.extend(copy())))
        except (apsw.Error, OSError) as error:
            raise Unavailable(f"{source} cannot be copied to {target}: {error}") from error
        finally:
            if all(store.replica != replica for store in self.node.host.stores):
                self.join(site, is_new=False)
        return replica, unreadable

    async def _open_buckets(self, _request: None) -> None:
        catalog, ids, after = self.node.catalog, Ids(os.urandom), ""
        registry = BucketRegistry(self._control, catalog, ids)
        while page := await registry.list(prefix="", after=after, limit=_BUCKETS_AT_ONCE):
            now, after = self._sites.clock.now(), page[-1].name
            buckets = [bucket for bucket in page if not bucket.is_deleting]
            await asyncio.gather(
                *(catalog.submit_all(each, OpenShard, op_id=ids.op(), at=now) for each in buckets)
            )
            for bucket in buckets:
                await SettingsPropagation(registry, self._control).propagate(bucket, now)

    async def open(self) -> list[ReplicaStore]:
        """Open the stores of all drives in service; one that had a store and has none is left to the watch."""
        stores = []
        for site in self._sites.listed:
            is_new = await self._control.get(STORES + site.drive_id) is None
            if (store := self.open_store(site, is_new=is_new)) is not None:
                stores.append(store)
                await self.place([site.drive_id])
        return stores

    async def place(self, drives: Sequence[DriveId]) -> None:
        """Record that each drive has a catalog file, so that a missing file is later recognized as a loss."""
        for drive in drives:
            if await self._control.get(STORES + drive) is None:
                await self._control.put(STORES + drive, b"1")

    async def can_do_without(self, drive: DriveId, *, retry_timeout_s: float) -> bool:
        """Tell whether the others hold all that is committed; waits so long for that."""
        return await self.node.replication_status.can_do_without(
            ReplicaId(drive), retry_timeout_s=retry_timeout_s
        )
