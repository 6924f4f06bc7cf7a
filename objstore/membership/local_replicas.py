"""The catalog replicas on the drives of a cluster node, as the drive monitor manages them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.drives.directories import DataDirectories
from objstore.drives.replica_stores import ReplicaStores
from objstore.metadata.nodes.node import CatalogNode
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.names import DriveId

__all__ = ["STORES", "LocalReplicas"]

STORES: Final = "metadata/stores/"
"""Prefix of an item for each drive whose catalogue has been begun."""


class LocalReplicas(ReplicaStores):
    """The coordinator places replicas. It learns of new drives from their records."""

    def __init__(self, node: CatalogNode, control: ControlStore, sites: DataDirectories) -> None:
        """Make it; nothing is open."""
        super().__init__(node.host, node.local, node.transport)
        self.stamp = sites.clock
        self.node = node
        self._control = control
        self._sites = sites
        for site in sites.sites:
            site.databases = (CATALOG_FILE_NAME,)

    async def open(self) -> list[ReplicaStore]:
        """Open the stores of all drives in service; one that had a store and has none is left to the watch."""
        stores = []
        for site in self._sites.sites:
            is_new = await self._control.get(STORES + site.drive_id) is None
            if (store := self.open_store(site, is_new=is_new)) is not None:
                stores.append(store)
                await self.place([site.drive_id])
        return stores

    async def place(self, drives: Sequence[DriveId]) -> None:
        """Note of each drive that its catalogue is begun: one that has none after that has lost it."""
        for drive in drives:
            if await self._control.get(STORES + drive) is None:
                await self._control.put(STORES + drive, b"1")

    async def can_do_without(self, drive: DriveId, *, retry_timeout_s: float) -> bool:
        """Tell whether the others hold all that is committed; waits so long for that."""
        return await self.node.replication_status.can_do_without(
            ReplicaId(drive), retry_timeout_s=retry_timeout_s
        )
