"""Backup of a running cluster, in the format of a standalone store with one drive.

A pass reads a cut of all catalog partitions, then exports the control store, then copies the data. In this order the export
has every ring, bucket and feature level that the cut depends on.

Data that is deleted or moved after the cut is still read from the trash of its drives. If an extent cannot be read, the
trash may have been purged, or a node may just have failed. The next pass therefore takes a new cut and
copies what is missing. An object is reported only if that does not help.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Collection, Iterable
from contextlib import AbstractAsyncContextManager, closing
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from objstore.cluster.drive_records import DriveRecord
from objstore.config.root_keys import root_key_files
from objstore.drives.cluster_drives import ClusterDrives
from objstore.integrity.backup.catalog_chunks import pack_rows
from objstore.integrity.backup.cluster_catalog import CatalogCopy
from objstore.integrity.backup.cluster_control import ControlExport, write_control
from objstore.integrity.backup.cluster_data import BlockSaver, Failures, single_copy
from objstore.integrity.backup.cluster_spool import Spool
from objstore.integrity.backup.file_errors import writing
from objstore.integrity.backup.folder import (
    UNKNOWN_LOSS,
    Backup,
    Progress,
    backup_errors,
    write_backup,
)
from objstore.integrity.backup.manifest import BackupManifest, SavedDrive, backups_in
from objstore.integrity.backup.rotation import next_rotation
from objstore.integrity.copy_check import missing_objects
from objstore.integrity.database_check import check_databases
from objstore.integrity.store_reader import Losses, read_layout
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.partition_rows import Slice
from objstore.model.instant import Instant
from objstore.model.names import DriveId, PartitionId
from objstore.model.startup import StartupError
from objstore.replication.block_reader import BlockReader
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.locations import Ways
from objstore.storage.publish import replace_file

__all__ = ["ALL_PARTITIONS", "ClusterSource", "Reading", "create_cluster_backup"]

PASSES_MAX: Final = 10
PAUSE_S: Final = 2.0
"""Before another pass, so that a restarting node can return."""
_DRIVE_FOLDER: Final = "1"
_NO_CUT: Final = (
    "the partitions were read at different times, because nodes failed or responded too slowly in every attempt to read them "
    "at one moment: run `objstore-node cluster status`, and back up again"
)
ALL_PARTITIONS: Final = tuple(map(PartitionId, range(PARTITIONS_COUNT)))


class Reading(Enum):
    """How the catalog was read."""

    CUT = "all partitions at one moment"
    OLD_NODES = "one partition at a time, because a node cannot take a cut"
    NO_CUT = "one partition at a time, because every cut failed"


class ClusterSource(Protocol):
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


def create_cluster_backup(
    source: ClusterSource,
    to: Path,
    *,
    keep: int = 0,
    verify_percent: int = 100,
    progress: Progress = lambda *_: None,
    catalog_progress: Progress = lambda *_: None,
) -> Backup:
    """Save a cluster into a new folder below `to`, and keep the newest `keep` backups there (0 keeps all); blocks.

    `catalog_progress` counts partitions instead of shards. Raises `StartupError`.
    """
    with backup_errors(to):
        return write_backup(
            to, keep, partial(_take, source, verify_percent, progress, catalog_progress)
        )


def _take(
    source: ClusterSource,
    verify_percent: int,
    progress: Progress,
    catalog_progress: Progress,
    part: Path,
    made: Instant,
) -> Backup:
    target = part / _DRIVE_FOLDER
    target.mkdir()
    with closing(CatalogCopy(target / CATALOG_FILE_NAME)) as catalog:
        download = _Download(source, catalog, target, progress, catalog_progress)
        control = asyncio.run(download.run(verify_percent))
        buckets = catalog.keep_buckets(control.buckets())
        if download.is_repeated:
            download.saver.keep_only(catalog.extents(ALL_PARTITIONS))
        catalog.finish(single_copy)
    drive = DriveId(os.urandom(8).hex())
    write_control(target, control.user_items(buckets), [DriveRecord(drive, "")], {})
    for name, text in root_key_files(control.keys).items():
        with writing(target / name):
            replace_file(target / name, text.encode())
    losses, damage = _verify(target, drive)
    warnings = tuple(filter(None, (control.warning, *download.warnings, *damage)))
    manifest = BackupManifest(
        store=control.cluster,
        made=made,
        run=0,
        drives=(SavedDrive(_DRIVE_FOLDER, source.address, drive, made, drive),),
        shards=download.saver.saved,
        unreadable=tuple(losses.unreadable),
        superseded=tuple(losses.superseded),
        problems=warnings,
        is_cluster=True,
        is_one_moment=download.reading is Reading.CUT,
        verified_percent=download.saver.rotation.percent,
        unverified_shards=download.saver.unverified,
        rotation_end=download.saver.rotation.end,
    )
    database_bytes = pack_rows(target, download.saver.earlier)
    database_bytes += sum(path.stat().st_size for path in target.glob("*.sqlite"))
    return Backup(part, manifest, download.saver.copied_bytes + database_bytes, warnings)


def _verify(target: Path, drive: DriveId) -> tuple[Losses, list[str]]:
    """Check the files as `restore` will. Return the objects that lack data, and the faults of the databases."""
    layout = read_layout([target])
    if layout is None:
        raise StartupError(
            "the backup's copy of the control store cannot be read", next_step="try again"
        )
    databases = check_databases(layout, {drive: target})
    missing = missing_objects(layout, {drive: target}, {drive: target}, databases.applied)
    damage = [f"{name} is damaged ({cause})" for (_, name), cause in databases.damaged.items()]
    if databases.has_unknown_loss:
        damage.append(UNKNOWN_LOSS)
    return databases.losses + missing, damage


class _Download:
    """The passes of one backup."""

    def __init__(
        self,
        source: ClusterSource,
        catalog: CatalogCopy,
        target: Path,
        progress: Progress,
        catalog_progress: Progress,
    ) -> None:
        self.saver = BlockSaver(target, (), self._show)
        self.warnings: list[str] = []
        self.reading = Reading.CUT
        self.is_repeated = False
        """Partitions were read again, so some saved blocks may no longer be referenced."""
        self._source = source
        self._catalog = catalog
        self._progress = progress
        self._catalog_progress = catalog_progress
        self._total = 0

    async def run(self, verify_percent: int) -> ControlExport:
        """Fill the catalog and the drive, and return the control store that belongs to them."""
        async with self._source.connect():
            # Fails early if this version is too old or the secret does not open the keys.
            cluster = (await self._source.control()).cluster
            to = self.saver.target.parents[1]
            self.saver.earlier = _earlier_drives(to, cluster)
            self.saver.rotation = next_rotation(to, cluster, verify_percent)
            control, _ = await self._read_catalog(ALL_PARTITIONS)
            self._total = await asyncio.to_thread(self._count_blocks)
            failures = await self._read_data(ALL_PARTITIONS, control)
            self.is_repeated = bool(failures)
            for _ in range(PASSES_MAX - 1):
                if not failures:
                    break
                await asyncio.sleep(PAUSE_S)
                failed = sorted({partition for partition, _ in failures})
                try:
                    control, partitions = await self._read_catalog(failed)
                except StartupError as error:  # what is saved so far is worth keeping
                    self.warnings.append(f"the cluster became unavailable: {error.causes[0]}")
                    break
                before, failures = failures, await self._read_data(partitions, control)
                if failures == before:
                    break
        if self.reading is Reading.NO_CUT:
            self.warnings.append(_NO_CUT)
        return control

    async def _read_catalog(
        self, wanted: Collection[PartitionId]
    ) -> tuple[ControlExport, Collection[PartitionId]]:
        """Replace at least the `wanted` partitions. Return the control store, and the partitions that were replaced."""
        with tempfile.TemporaryDirectory(dir=self.saver.target) as folder:
            spool = Spool(Path(folder), partial(self._catalog_progress, 0, len(wanted)))
            reading = await self._source.read_catalog(spool, wanted)
            control = await self._source.control()
            self.reading = reading
            partitions = ALL_PARTITIONS if reading is Reading.CUT else wanted
            for done, partition in enumerate(partitions):
                await asyncio.to_thread(self._load, partition, spool.take(partition))
                self._catalog_progress(done, len(partitions), self._catalog.size_bytes)
        return control, partitions

    def _load(self, partition: PartitionId, slices: Iterable[Slice]) -> None:
        self._catalog.begin(partition)
        self._catalog.add(partition, slices)
        self._catalog.install(partition)

    async def _read_data(
        self, partitions: Collection[PartitionId], control: ControlExport
    ) -> Failures:
        async with self._source.drives(control.cluster) as drives:
            reader_of = partial(
                BlockReader,
                drives=drives,
                homes=control.data_rings(),
                on_damage=lambda *_: None,
                ways=Ways(drives.distance, ReadTimes()),
            )
            return await self.saver.save(self._catalog.extents(partitions), reader_of)

    def _count_blocks(self) -> int:
        return sum(
            single_copy(extent).blocks_count for _, extent in self._catalog.extents(ALL_PARTITIONS)
        )

    def _show(self, saved: int, copied_bytes: int) -> None:
        self._progress(saved, max(saved, self._total), copied_bytes)


def _earlier_drives(to: Path, cluster: str) -> list[Path]:
    """Return the drives of the cluster's backups, newest first. Its backups as a standalone store may be erasure-coded."""
    found = [path for path, saved in backups_in(to, cluster) if saved.is_cluster]
    return [path / _DRIVE_FOLDER for path in reversed(found)]
