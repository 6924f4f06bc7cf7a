"""A running cluster as the source of a backup with one copy.

It reads a cut of all catalog partitions, and then exports the control store. In this order the export has every ring, bucket and
feature level that the cut depends on. Blocks are read as a gateway reads them.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from objstore.backup.catalog.cluster_spool import Spool
from objstore.backup.catalog.control_export import ControlExport
from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.backup.creating.folder import Backup, Request, backup_errors, write_backup
from objstore.backup.creating.one_copy import Cut, take_one_copy
from objstore.backup.progress import CatalogProgress, counter, ignore
from objstore.backup.shards.block_layout import BlockRead
from objstore.drive_management.remote_drives import ClusterDrives
from objstore.model.names import PartitionId
from objstore.model.objects import Extent
from objstore.replication.block_reader import BlockReader
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.locations import Ways
from objstore.storage.format import Buffer

__all__ = ["ClusterNodes", "Reading", "create_cluster_backup"]

_NO_CUT: Final = (
    "the partitions were read at different times, because nodes failed or responded too slowly in every attempt to read them "
    "at one moment: run `objstore-node cluster status`, and back up again"
)


class Reading(Enum):
    """How the catalog was read."""

    CUT = "all partitions at one moment"
    OLD_NODES = "one partition at a time, because a node cannot take a cut"
    NO_CUT = "one partition at a time, because every cut failed"


class ClusterNodes(Protocol):
    """The nodes of a cluster. The methods retry, and raise `StartupError` when they give up."""

    address: str

    def connect(self) -> AbstractAsyncContextManager[None]:
        """Keep connections to the nodes for the length of the block."""
        ...

    async def control(self) -> ControlExport: ...

    async def read_catalog(self, spool: Spool, partitions: Collection[PartitionId]) -> Reading:
        """Read a cut of all partitions. If that is impossible, read each of `partitions` separately."""
        ...

    def drives(self, cluster: str) -> AbstractAsyncContextManager[ClusterDrives]:
        """Follow the drives of all nodes for the length of the block."""
        ...


def create_cluster_backup(nodes: ClusterNodes, request: Request) -> Backup:
    """Save a cluster into a new folder. Blocks. Raises `StartupError`."""
    source = _ClusterSource(nodes, request.catalog_progress)
    with backup_errors(request.to):
        return write_backup(request.to, request.keep, partial(take_one_copy, source, request))


class _ClusterSource:
    is_cluster = True
    originals: Sequence[Path] = ()

    def __init__(self, nodes: ClusterNodes, show: CatalogProgress) -> None:
        self.address = nodes.address
        self._nodes = nodes
        self._show = show

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[str]:
        async with self._nodes.connect():
            # Fails early if this version is too old or the secret does not open the keys.
            yield (await self._nodes.control()).store

    async def cut(self, wanted: Collection[PartitionId], scratch: Path) -> Cut:
        spool = Spool(scratch, counter(self._show, "downloading the catalog", 0))
        reading = await self._nodes.read_catalog(spool, wanted)
        is_cut = reading is Reading.CUT

        def load(catalog: CatalogCopy, partitions: Collection[PartitionId]) -> list[str]:
            on_bytes = counter(self._show, "reading the catalog", spool.size_bytes)
            for partition in partitions:
                catalog.replace(partition, spool.take(partition, on_bytes))
            return [_NO_CUT] if reading is Reading.NO_CUT else []

        return Cut(await self._nodes.control(), load, is_one_moment=is_cut, has_all=is_cut)

    @asynccontextmanager
    async def blocks(self, control: ControlExport) -> AsyncIterator[BlockRead]:
        async with self._nodes.drives(control.store) as drives:
            rings, ways = control.data_rings(), Ways(drives.distance, ReadTimes())

            async def read(extent: Extent, block: int, start: int, length: int) -> Buffer:
                reader = BlockReader(
                    extent, drives=drives, homes=rings, on_damage=ignore, ways=ways
                )
                return await reader.read(block, start=start, length=length)

            yield read
