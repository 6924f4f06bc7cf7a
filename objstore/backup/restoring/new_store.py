"""The layout of a store that a restore creates on other drives than the backup's: its drive records, rings and shards.

It is the layout that a server gives a new store on these drives, so the first start has nothing to move.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from objstore.backup.catalog.control_export import write_control, write_files
from objstore.backup.progress import CatalogProgress, Progress
from objstore.backup.restoring.catalog_move import replicate_catalog, run_blocking
from objstore.backup.shards.block_layout import (
    BLOCK_BYTES,
    BlockRead,
    for_each_block,
    read_range,
)
from objstore.backup.shards.copying import write_shard
from objstore.backup.shards.links import forget_origins, link_to_sibling, remember_origin
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import FeatureGate
from objstore.drive_management.startup.plan import REPLICATED_MIN
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, new_drive_id
from objstore.model.errors import UnreadableData
from objstore.model.features import CATALOG_DRIVES
from objstore.model.names import DriveId, NodeId
from objstore.model.objects import Extent
from objstore.operating_system.free_space import UNKNOWN_BYTES, space_of
from objstore.operating_system.machine.mounts import mount_of, read_mounts
from objstore.replication.data_rings import DataRings, open_rings
from objstore.replication.erasure_coding import block_size_for
from objstore.replication.extent_writer import make_shards
from objstore.replication.locations import located, shard_ids
from objstore.storage.format import Buffer
from objstore.storage.layout import complete_drive, shard_path

__all__ = ["DataWriter", "NewStore"]


class NewStore:
    """Empty directories that become a store. The catalog is built in `home`, and replicated last. All methods block."""

    def __init__(self, data_dirs: Sequence[Path], catalog_dirs: Sequence[Path]) -> None:
        self.home = data_dirs[0]
        self.data = {new_drive_id(DATA_ROLE, os.urandom(8)): path for path in data_dirs}
        self.drives = dict(self.data)
        """Also has the catalog drives, once they hold replicas."""
        self._catalog_dirs = catalog_dirs
        self._node = NodeId(os.urandom(8).hex())
        self._files: Mapping[str, bytes] = {}
        for directory in data_dirs:
            complete_drive(directory)

    def create_control(self, items: Mapping[str, bytes], files: Mapping[str, bytes]) -> DataRings:
        """Write the control store and the key files, and return the data ring. Raises `ObjstoreError`."""
        write_control(self.home, items)
        self._files = files
        for directory in self.data.values():
            write_files(directory, files)
        return run_blocking(self._place_data())

    def replicate(self, show: CatalogProgress) -> None:
        """Give the catalog and the control store the replicas that these drives allow. Raises `ObjstoreError`."""
        if len(self.data) < REPLICATED_MIN and not self._catalog_dirs:
            return
        catalog = {new_drive_id(CATALOG_ROLE, os.urandom(8)): path for path in self._catalog_dirs}
        self.drives = catalog | self.data
        for directory in catalog.values():
            complete_drive(directory)
            write_files(directory, self._files)
        if catalog:
            run_blocking(self._add_catalog_drives(catalog))
            # A data drive would keep its rows after the replicas have moved away.
            for name in (CATALOG_FILE_NAME, CONTROL_FILE_NAME):
                for path in self.home.glob(f"{name}*"):
                    shutil.move(path, self._catalog_dirs[0] / path.name)
        replicate_catalog(self.drives, show)

    async def _place_data(self) -> DataRings:
        async with SqliteControlStore.open(self.home / CONTROL_FILE_NAME) as control:
            await self._record(control, self.data)
            return await open_rings(control, self.data)

    async def _add_catalog_drives(self, drives: Mapping[DriveId, Path]) -> None:
        async with SqliteControlStore.open(self.home / CONTROL_FILE_NAME) as control:
            await FeatureGate(control).require(CATALOG_DRIVES)
            await self._record(control, drives)

    async def _record(self, control: ControlStore, drives: Mapping[DriveId, Path]) -> None:
        """Record drives of one role. Those on one filesystem share its size."""
        mounts = read_mounts()
        filesystems = {
            drive: mount_of(path, mounts).device or str(path.stat().st_dev)
            for drive, path in drives.items()
        }
        sharing = Counter(filesystems.values())
        for drive, path in drives.items():
            record = DriveRecord(drive, str(path.absolute()), drive, node=self._node)
            await control.put(DRIVES + drive, msgspec.json.encode(record))
            if (size := space_of(path).total_bytes) != UNKNOWN_BYTES:
                capacity = DriveCapacity(drive, size, sharing[filesystems[drive]])
                await record_capacity(control, drive, capacity, is_count_complete=True)


class DataWriter:
    """Writes extents with the redundancy of a ring. A block that cannot be read is left out."""

    def __init__(
        self, drives: Mapping[DriveId, Path], rings: DataRings, progress: Progress
    ) -> None:
        self.shards_count = 0
        self._drives = drives
        self._rings = rings
        self._progress = progress
        self._total = self._copied_bytes = 0

    def layout(self, extent: Extent) -> Extent:
        """The data ID stays, so linked copies share their files again."""
        scheme = self._rings.schemes.for_size(extent.size)
        block_size = block_size_for(scheme, BLOCK_BYTES)
        return Extent(
            extent.data_id, extent.part, extent.size, block_size, scheme, self._rings.version
        )

    def expect(self, extents: Iterable[Extent]) -> None:
        """Count the work, for the progress. Blocks."""
        self._total += sum(new.blocks_count * new.scheme.width for new in map(self.layout, extents))

    def write(self, extents: Iterable[Extent], read: BlockRead) -> None:
        """Blocks. Raises `OSError`."""
        run_blocking(for_each_block(extents, self.layout, partial(self._write_block, read)))
        for directory in self._drives.values():
            forget_origins(directory)

    async def _write_block(self, read: BlockRead, old: Extent, new: Extent, block: int) -> None:
        offset = block * new.block_size
        length = min(new.block_size, new.size - offset)
        linked, missing = await asyncio.to_thread(self._link, new, block)
        self.shards_count += linked
        if missing:
            try:
                data = await read_range(read, old, offset, length)
            except UnreadableData:
                return
            await asyncio.to_thread(self._write, new, block, data, missing)
            self.shards_count += len(missing)
            self._copied_bytes += length
        self._progress(self.shards_count, max(self.shards_count, self._total), self._copied_bytes)

    def _link(self, extent: Extent, block: int) -> tuple[int, dict[int, Path]]:
        """Link the shards of a block whose origin is already written. Return their number, and where the others belong."""
        linked, missing = 0, {}
        for shard_id, drive in zip(
            shard_ids(extent, block), located(self._rings, extent, block), strict=True
        ):
            if drive is None or shard_path(self._drives[drive], shard_id).exists():
                continue
            if link_to_sibling(self._drives[drive], shard_id, is_backup=False):
                linked += 1
            else:
                missing[shard_id.shard] = self._drives[drive]
        return linked, missing

    @staticmethod
    def _write(extent: Extent, block: int, data: Buffer, directories: Mapping[int, Path]) -> None:
        shards = make_shards(extent, block, data, set())
        for number, directory in directories.items():
            write_shard(directory, shards[number])
            remember_origin(directory, shards[number].header.shard_id, is_backup=False)
