"""Migration of a standalone store into a new cluster.

The store's control store is opened as at any start, and provides the cluster's initial buckets, users, drives, rings and
keys. The catalog stays in its files: the cluster's first ring leaves all partitions where they are, and the coordinator then
moves them to other nodes.

Until `end`, the store is unchanged and can still be started standalone. After that, its control store records the cluster ID,
and a standalone start is rejected.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import apsw
import msgspec
from msgspec.structs import replace

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY, ControlStore, Item
from objstore.cluster.drive_records import DRIVES, RUNS, DriveRecord, Runs
from objstore.cluster.ring_builder import migrated_metadata_ring
from objstore.cluster.stored_rings import METADATA_RINGS, ring_key
from objstore.config.settings import Settings, StorageSettings
from objstore.drive_management.control_store import open_control
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.file_limit import drive_settings
from objstore.drive_management.startup.control_mirror import cluster_known_in
from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.labels import of_main_store
from objstore.drive_management.startup.plan import StartupPlan, decide
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError
from objstore.node_management.local.replicas import STORES
from objstore.placement import Ring
from objstore.storage.layout import remove_files
from objstore.storage.node_mark import read_node, write_node
from objstore.storage.system_calls import System

__all__ = ["StandaloneStore", "content_of", "forget_control", "standalone_store"]

_OF_CONTROL: Final = tuple(f"{CONTROL_FILE_NAME}{end}" for end in ("", "-wal", "-shm", "-room"))
"""The files of the standalone control store. The database is deleted first, because the others are ignored without it."""


@dataclass(frozen=True, slots=True)
class StandaloneStore:
    """A standalone store that is open for migration."""

    sites: DataDirectories
    control: ControlStore
    home: DriveId
    """The drive that holds the whole catalog; empty if the catalog is replicated."""

    @property
    def store_id(self) -> str:
        return self.sites.cluster_id

    @property
    def node(self) -> NodeId:
        return self.sites.node_id

    @property
    def directories(self) -> Sequence[Path]:
        """The available directories, starting with the one that holds the catalog."""
        return [site.directory for site in self.sites.listed if site.drive is not None]

    async def content(self) -> dict[str, bytes]:
        """Return the initial items of the cluster's control store."""
        await asyncio.to_thread(self._keep_name)
        content = content_of(await self.control.list(""), self.node, self.home)
        if RUNS in content:
            there = {site.drive_id for site in self.sites.listed if site.drive is not None}
            content[RUNS] = _without(there, content[RUNS])
        return content

    async def end(self) -> None:
        """Durably mark the store as migrated, which prevents standalone starts."""
        await self.control.put(CLUSTER_KEY, self.store_id.encode("ascii"))

    def _keep_name(self) -> None:
        """Persist the node ID in every directory, so that records that refer to it remain valid after a crash."""
        for directory in self.directories:
            if read_node(directory, self.store_id) != self.node:
                write_node(directory, self.store_id, self.node)


def content_of(items: Iterable[Item], node: NodeId, home: DriveId) -> dict[str, bytes]:
    """Convert the control items of a standalone store to those of a cluster. `home` is `StandaloneStore.home`. Pure."""
    found = {item.key: item.value for item in items if item.key != CLUSTER_KEY}
    rings = [Ring.decode(found.pop(key)) for key in sorted(found) if key.startswith(METADATA_RINGS)]
    drives = {key: _of_node(found[key], node) for key in found if key.startswith(DRIVES)}
    own = [record.drive_id for record in drives.values() if record.node == node]
    ring = migrated_metadata_ring(rings[-1] if rings else None, home, node)
    return {
        **found,
        **{key: msgspec.json.encode(record) for key, record in drives.items()},
        **dict.fromkeys((STORES + drive for drive in ([home] if home else own)), b"1"),
        ring_key(METADATA_RINGS, ring.version): ring.encode(),
    }


def _of_node(value: bytes, node: NodeId) -> DriveRecord:
    """Decode a drive record. A record from before nodes had IDs is assigned to `node`."""
    record = msgspec.json.decode(value, type=DriveRecord)
    return record if record.node else msgspec.structs.replace(record, node=node)


def _without(drives: Collection[DriveId], value: bytes) -> bytes:
    """Remove `drives` from an encoded `Runs` record. They were just verified as current, whatever their run markers say."""
    runs = msgspec.json.decode(value, type=Runs)
    others = {drive: run for drive, run in runs.of_drives.items() if drive not in drives}
    return msgspec.json.encode(Runs(runs.last, others))


@asynccontextmanager
async def standalone_store(
    settings: Settings, clock: Clock, system: System
) -> AsyncIterator[StandaloneStore | None]:
    """Open the standalone store in the directories, or yield None if there is none. Raises `StartupError`."""
    if not await asyncio.to_thread(_is_there, settings.storage.all_dirs):
        yield None
        return
    opening, is_replicated = await asyncio.to_thread(_look, settings.storage)
    async with AsyncExitStack() as stack:
        sites = DataDirectories(opening, clock, drive_settings(settings), system)
        stack.callback(sites.close)
        await asyncio.to_thread(sites.open)
        control = await (open_control if is_replicated else _open_in_home)(stack, sites)
        if is_replicated and await control.get(FOUNDED) is None:
            raise _unfinished("its conversion to a replicated catalog is unfinished")
        yield StandaloneStore(
            sites, control, DriveId("") if is_replicated else sites.listed[0].drive_id
        )


def _is_there(directories: Sequence[Path]) -> bool:
    """Return whether the directories hold a standalone control store. A leftover of a finished migration does not count."""
    directories = of_main_store(directories)
    has_own = any(os.access(directory / CONTROL_FILE_NAME, os.F_OK) for directory in directories)
    return has_own and not any(map(cluster_known_in, directories))


def _look(storage: StorageSettings) -> tuple[StartupPlan, bool]:
    """Return the store's startup plan, and whether its catalog is replicated."""
    seen, known = discover_directories(
        storage.dirs, catalog_dirs=storage.catalog_dirs, is_shared=storage.bucket_directories
    )
    known = known and replace(known, cluster="")  # resume an interrupted migration
    opening = decide(seen, known, wanted=storage.store_id)
    if known is None or opening.is_bootstrap:
        raise _unfinished("its first start was interrupted")
    if opening.is_live_copy:
        raise _unfinished("it was copied while its server was running")
    return opening, known.is_replicated


def _unfinished(why: str) -> StartupError:
    return StartupError(
        f"the store in these directories is not ready to become a cluster: {why}",
        next_step="start it once without --join, stop it, then repeat this command",
    )


async def _open_in_home(stack: AsyncExitStack, sites: DataDirectories) -> ControlStore:
    home = sites.listed[0]
    if home.drive is None:
        raise StartupError(
            f"{home.directory} cannot be used: {home.cause}",
            next_step="it holds the catalog: stop the other server that uses it, or mount its drive",
        )
    path = home.directory / CONTROL_FILE_NAME
    try:
        return await stack.enter_async_context(SqliteControlStore.open(path))
    except (apsw.Error, ObjstoreError, OSError) as error:
        raise StartupError(
            f"{path} cannot be opened: {error}",
            next_step="fix the drive error, or restore the file from a backup",
        ) from error


def forget_control(directories: Iterable[Path]) -> None:
    """Delete the standalone control store after a migration, because older releases would still open it. Blocks."""
    for directory in directories:
        if (directory / CONTROL_FILE_NAME).exists():
            with suppress(DriveUnavailable):  # the next start tries again
                remove_files(directory, _OF_CONTROL)
