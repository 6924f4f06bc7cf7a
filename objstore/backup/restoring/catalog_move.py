"""Changes of the catalog's replicas in a restored store, before it gets its identities.

This is what a server does when drives are added or retired: the coordinator copies each partition to the drives of the ring. An
interruption leaves directories that are no store.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Coroutine, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from time import monotonic
from typing import Any, Final, TypeVar

from objstore.backup.progress import CatalogProgress
from objstore.cluster.control.keys import DRIVE_TWINS, FOUNDED
from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.drive_marks import RETIRED, write_mark
from objstore.cluster.drive_records import DRIVES, records_in
from objstore.cluster.feature_level import mirrored_level
from objstore.drive_management.local_catalog import NodeReplicas
from objstore.metadata.replicas.local_coordinator import TICK_S, LocalCoordinator
from objstore.model.errors import DriveUnavailable, ObjstoreError, StorageFull
from objstore.model.features import LARGE_PAGES
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.runtime.tasks import background

__all__ = ["remove_catalog_drives", "replicate_catalog", "run_blocking"]

T = TypeVar("T")
_NO_PROGRESS_S: Final = 120.0


def remove_catalog_drives(
    files: Mapping[DriveId, Path], leaving: Collection[DriveId], show: CatalogProgress
) -> None:
    """Move the replicas off the drives in `leaving`, and forget those. Blocks. Raises `StartupError`.

    `files` has the directory of each restored drive. A drive that the backup lacks can be leaving too.
    """
    try:
        run_blocking(_align(files, leaving, show))
    except ObjstoreError as error:
        raise StartupError(
            f"the catalog cannot be moved off the backup's catalog drives: {error}",
            next_step="empty the directories, and restore with one --catalog-dir for each catalog drive",
        ) from error


def replicate_catalog(files: Mapping[DriveId, Path], show: CatalogProgress) -> None:
    """Replicate the control store and the catalog of the first drive to the others. Blocks. Raises `ObjstoreError`."""
    run_blocking(_align(files, (), show))


def run_blocking(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on a thread of its own, because the caller may be running an event loop."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, work).result()


async def _align(
    files: Mapping[DriveId, Path], leaving: Collection[DriveId], show: CatalogProgress
) -> None:
    paths = {str(drive): directory / CONTROL_FILE_NAME for drive, directory in files.items()}
    async with ReplicatedControlStore(paths, on_fatal=lambda _error: None) as control:
        for drive in leaving:
            await write_mark(control, drive, RETIRED)
        node = records_in(await control.list(DRIVES))[next(iter(files))].node
        replicas = NodeReplicas(control, node=node)
        replicas.allows_large_pages = await mirrored_level(control) >= LARGE_PAGES.level
        is_new = await control.get(FOUNDED) is None
        try:
            await replicas.place([drive for drive in files if drive not in leaving])
            stores = {}
            for drive, directory in files.items():
                if store := replicas.open_file(directory, drive, is_new=is_new):
                    stores[drive] = store
            await replicas.bootstrap(list(files), stores, is_new=False)
            for store in stores.values():
                replicas.coordinator.add(store)
            await replicas.coordinator.open()
            async with background(replicas.coordinator.run):
                await _await_alignment(replicas.coordinator, show)
            await replicas.assign_control_votes(control)
        finally:
            await replicas.close()
        for drive in leaving:
            await control.delete(DRIVES + drive)
            await control.delete(DRIVE_TWINS + drive)
            await write_mark(control, drive, "")


async def _await_alignment(coordinator: LocalCoordinator, show: CatalogProgress) -> None:
    """Wait until each partition has the replicas of the ring."""
    progress, progress_at = (0, 0), monotonic()
    while left := len(coordinator.unaligned()):
        show("replicating the catalog", coordinator.statistics().image_rows, 0)
        for store in coordinator.stores:
            if fault := coordinator.fault_of(store.replica):
                raise DriveUnavailable(str(fault), drive=str(store.path.parent))
            if store.is_full:
                raise StorageFull("not enough free space", drive=str(store.path.parent))
        if progress != (now := (left, coordinator.statistics().image_rows)):
            progress, progress_at = now, monotonic()
        elif monotonic() - progress_at > _NO_PROGRESS_S:
            raise DriveUnavailable("some partitions cannot be copied", partitions=left)
        await asyncio.sleep(TICK_S)
