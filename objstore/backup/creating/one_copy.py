"""The backup with one copy of everything, in the format of a standalone store with one drive.

A pass takes a cut of the catalog and of the control store, and then copies the data. Data that is deleted or moved after the cut
is still read from the trash of its drives. If an extent cannot be read, the trash may have been purged, or a node may just have
failed. The next pass therefore takes a new cut and copies what is missing. An object is reported only if that does not help.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, closing
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from objstore.backup.catalog.chunks import pack_rows
from objstore.backup.catalog.control_export import (
    ControlExport,
    one_drive_items,
    write_control,
    write_files,
)
from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.backup.creating.folder import UNKNOWN_LOSS, Backup, Request
from objstore.backup.manifest import BackupManifest, SavedDrive
from objstore.backup.progress import CatalogProgress, counter
from objstore.backup.selection import Selection
from objstore.backup.shards.block_layout import BlockRead, OneCopyLayout
from objstore.backup.shards.blocks import BlockSaver
from objstore.backup.shards.rotation import next_rotation
from objstore.backup.shards.unfinished import Series, Unfinished
from objstore.integrity.database_check import check_databases, versions_count
from objstore.integrity.live_copy_repair import missing_objects
from objstore.integrity.store_reader import Losses, read_layout
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.names import DataId, DriveId, PartitionId
from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["ALL_PARTITIONS", "Cut", "Source", "take_one_copy"]

PASSES_MAX: Final = 10
PAUSE_S: Final = 2.0
"""Before another pass, so that a restarting node can return."""
ALL_PARTITIONS: Final = tuple(map(PartitionId, range(PARTITIONS_COUNT)))
_DRIVE_FOLDER: Final = "1"


class Cut(NamedTuple):
    """The metadata of a store, ready to be copied. The control store is never older than the catalog."""

    control: ControlExport
    load: Callable[[CatalogCopy, Collection[PartitionId]], Sequence[str]]
    """Replaces these partitions in a catalog, and returns the warnings that make the backup incomplete. Blocks."""
    is_one_moment: bool
    has_all: bool = True
    """False if it has only the partitions that were asked for."""


class Source(Protocol):
    """A standalone store or a cluster. Its methods raise `StartupError` when they give up."""

    address: str
    is_cluster: bool
    originals: Sequence[Path]
    """The folders on this machine that have shard files of the store."""

    def connect(self) -> AbstractAsyncContextManager[str]:
        """Stay in touch with the store for the length of the block, and yield its ID."""
        ...

    async def cut(self, wanted: Collection[PartitionId], scratch: Path) -> Cut:
        """Read at least these partitions into an empty folder."""
        ...

    def blocks(self, control: ControlExport) -> AbstractAsyncContextManager[BlockRead]: ...


def take_one_copy(source: Source, request: Request, unfinished: Unfinished) -> Backup:
    """Write everything but the manifest into the folder of a new backup. Blocks."""
    target = unfinished.path / _DRIVE_FOLDER
    target.mkdir()
    with closing(CatalogCopy(target / CATALOG_FILE_NAME)) as catalog:
        passes = _Passes(source, request, unfinished, catalog)
        control, saver, layout = asyncio.run(passes.run())
        buckets = catalog.keep_buckets(control.buckets())
        if passes.is_repeated:
            saver.keep_only(catalog.extents())
        catalog.finish(layout)
    drive = DriveId(os.urandom(8).hex())
    write_control(target, control.user_items(buckets) | one_drive_items(drive))
    write_files(target, control.files)
    losses, damage = _verify(target, drive, request.catalog_progress)
    machine.return_freed_memory()
    warnings = (*passes.warnings, *damage)
    names = {bucket.name for bucket in control.buckets()}
    manifest = BackupManifest(
        store=control.store,
        made=unfinished.made,
        run=0,
        drives=(SavedDrive(_DRIVE_FOLDER, source.address, drive, unfinished.made, drive),),
        shards=saver.saved,
        unreadable=tuple(losses.unreadable),
        superseded=tuple(losses.superseded),
        problems=warnings,
        is_one_copy=True,
        is_standalone=not source.is_cluster,
        has_store_ids=layout.has_store_ids,
        excluded_buckets=tuple(sorted(names.intersection(request.excluded_buckets))),
        is_one_moment=passes.is_one_moment,
        verified_percent=saver.rotation.percent,
        unverified_shards=saver.unverified,
        rotation_end=saver.rotation.end,
    )
    catalog_bytes = (target / CATALOG_FILE_NAME).stat().st_size
    on_bytes = counter(request.catalog_progress, "packing the catalog", catalog_bytes)
    copied_bytes = saver.copied_bytes + pack_rows(
        target, _pack_bases(passes.backups, manifest), on_bytes
    )
    copied_bytes += sum(path.stat().st_size for path in target.glob("*.sqlite"))
    unknown = sorted(set(request.excluded_buckets) - names)
    cautions = tuple(f"the store has no bucket {name} to leave out" for name in unknown)
    return Backup(
        unfinished.path,
        manifest,
        copied_bytes,
        warnings,
        cautions=cautions,
        buckets_count=len(buckets),
    )


def _pack_bases(backups: Sequence[tuple[Path, BackupManifest]], new: BackupManifest) -> list[Path]:
    """Return the drives whose packs the new backup may link, the most similar first.

    A pack is linked as a whole, so one with the rows of an excluded bucket would bring those along.
    """
    excluded = set(new.excluded_buckets)
    usable = [
        (path, one) for path, one in reversed(backups) if excluded <= set(one.excluded_buckets)
    ]
    usable.sort(key=lambda backup: len(backup[1].excluded_buckets))
    return [path / _DRIVE_FOLDER for path, _ in usable]


def _verify(target: Path, drive: DriveId, show: CatalogProgress) -> tuple[Losses, list[str]]:
    """Check the files as `restore` will. Return the objects that lack data, and the faults of the databases."""
    layout = read_layout([target])
    if layout is None:
        raise StartupError(
            "the backup's copy of the control store cannot be read", next_step="try again"
        )
    on_versions = counter(show, "verifying the catalog", versions_count([target]))
    databases = check_databases(layout, {drive: target}, on_versions, is_temporary=True)
    missing = missing_objects(layout, {drive: target}, {drive: target}, databases.applied)
    damage = [f"{name} is damaged ({cause})" for (_, name), cause in databases.damaged.items()]
    if databases.has_unknown_loss:
        damage.append(UNKNOWN_LOSS)
    return databases.losses + missing, damage


class _Passes:
    """The passes of one backup."""

    def __init__(
        self, source: Source, request: Request, unfinished: Unfinished, catalog: CatalogCopy
    ) -> None:
        self.warnings: list[str] = []
        self.backups: Sequence[tuple[Path, BackupManifest]] = ()
        """The store's earlier backups with one copy, oldest first."""
        self.is_one_moment = True
        self.is_repeated = False
        """Partitions were read again, so some saved blocks may no longer be referenced."""
        self._source = source
        self._request = request
        self._unfinished = unfinished
        self._catalog = catalog
        self._total = 0

    async def run(self) -> tuple[ControlExport, BlockSaver, OneCopyLayout]:
        """Fill the catalog and the drive, and return the control store that belongs to them."""
        async with self._source.connect() as store:
            saver, layout = self._begin(store)
            control, partitions = await self._read_catalog(ALL_PARTITIONS)
            self._total = await asyncio.to_thread(self._count_blocks, layout)
            failures = await self._read_data(saver, partitions, control)
            self.is_repeated = bool(failures)
            for _ in range(PASSES_MAX - 1):
                if not failures:
                    break
                await asyncio.sleep(PAUSE_S)
                failed = await asyncio.to_thread(self._partitions_with, failures)
                try:
                    control, partitions = await self._read_catalog(failed)
                except StartupError as error:  # what is saved so far is worth keeping
                    self.warnings.append(f"the store became unavailable: {error.causes[0]}")
                    break
                before, failures = failures, await self._read_data(saver, partitions, control)
                if failures == before:
                    break
        return control, saver, layout

    def _begin(self, store: str) -> tuple[BlockSaver, OneCopyLayout]:
        unfinished, request = self._unfinished, self._request
        self.backups = backups = unfinished.begin(Series(store, is_one_copy=True))
        manifests = [manifest for _, manifest in backups]
        earlier = [path / _DRIVE_FOLDER for path, _ in reversed(backups)]
        excluded = set(request.excluded_buckets)
        covering = [
            path / _DRIVE_FOLDER
            for path, one in backups
            if excluded.issuperset(one.excluded_buckets)
        ]
        has_store_ids = bool(manifests) and manifests[-1].has_store_ids
        layout = OneCopyLayout(store, earlier[0] if has_store_ids else None)
        saver = BlockSaver(
            unfinished.path / _DRIVE_FOLDER,
            layout,
            earlier,
            list(dict.fromkeys([*earlier[:1], *covering[-1:]])),
            self._source.originals,
            unfinished,
            next_rotation(manifests, request.verify_percent, is_resumed=unfinished.is_resumed),
            lambda saved, copied: request.progress(saved, max(saved, self._total), copied),
        )
        return saver, layout

    async def _read_catalog(
        self, wanted: Collection[PartitionId]
    ) -> tuple[ControlExport, Collection[PartitionId]]:
        """Replace at least the `wanted` partitions. Return the control store, and the partitions that were replaced."""
        with tempfile.TemporaryDirectory(dir=self._unfinished.path / _DRIVE_FOLDER) as folder:
            cut = await self._source.cut(wanted, Path(folder))
            partitions = ALL_PARTITIONS if cut.has_all else wanted
            if excluded := self._request.excluded_buckets:
                buckets = cut.control.buckets()
                kept = {bucket.bucket_id for bucket in buckets if bucket.name not in excluded}
                self._catalog.selection = Selection(kept)
            warnings = await asyncio.to_thread(cut.load, self._catalog, partitions)
        machine.return_freed_memory()
        self.warnings = [*cut.control.warnings, *warnings]
        self.is_one_moment = cut.is_one_moment
        return cut.control, self._catalog.partitions() if cut.has_all else wanted

    async def _read_data(
        self, saver: BlockSaver, partitions: Collection[PartitionId], control: ControlExport
    ) -> set[DataId]:
        async with self._source.blocks(control) as read:
            return await saver.save(self._catalog.extents(partitions), read)

    def _count_blocks(self, layout: OneCopyLayout) -> int:
        return sum(layout(extent).blocks_count for extent in self._catalog.extents())

    def _partitions_with(self, data_ids: Collection[DataId]) -> list[PartitionId]:
        return [
            partition
            for partition in self._catalog.partitions()
            if any(extent.data_id in data_ids for extent in self._catalog.extents([partition]))
        ]
