"""Migration of a standalone store into a new cluster.

Its control store is opened by the rules of every start, and says all that the nodes have to agree on from now on: buckets, users,
drives, rings, keys. Its catalogue stays in its files: the first ring of the cluster has all partitions where they are, and
the coordinator moves them to other nodes from there.

Until `end` nothing of the store is changed, and it goes on alone whenever somebody starts it so. From then on its control store
says what it has become, and a start without the cluster is refused.
"""

from __future__ import annotations

import asyncio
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
from objstore.cluster.rings import METADATA_RINGS, ring_key
from objstore.config.settings import Settings
from objstore.drives.control_mirror import cluster_known_in
from objstore.drives.control_store import open_control
from objstore.drives.directories import DataDirectories
from objstore.drives.discovery import discover_directories
from objstore.drives.file_limit import drive_settings
from objstore.drives.startup_plan import StartupPlan, decide
from objstore.membership.local_replicas import STORES
from objstore.metadata.nodes.bootstrap import FOUNDED
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError
from objstore.placement import Ring
from objstore.storage.layout import remove_files
from objstore.storage.node_mark import read_node, write_node
from objstore.storage.system import System

__all__ = ["StandaloneStore", "content_of", "forget_control", "standalone_store"]

_OF_CONTROL: Final = tuple(f"{CONTROL_FILE_NAME}{end}" for end in ("", "-wal", "-shm", "-room"))
"""The database first: without it nobody takes the others for anything."""


@dataclass(frozen=True, slots=True)
class StandaloneStore:
    """The store, open."""

    sites: DataDirectories
    control: ControlStore
    home: DriveId
    """The drive that has the whole catalogue; empty where it is replicated."""

    @property
    def store_id(self) -> str:
        """Its id, and that of the cluster."""
        return self.sites.cluster_id

    @property
    def node(self) -> NodeId:
        """The name of this machine's part."""
        return self.sites.node_id

    @property
    def directories(self) -> Sequence[Path]:
        """Those that are there, first the one with the catalogue."""
        return [site.directory for site in self.sites.listed if site.drive is not None]

    async def content(self) -> dict[str, bytes]:
        """Return what the control store of the cluster begins with."""
        await asyncio.to_thread(self._keep_name)
        content = content_of(await self.control.list(""), self.node, self.home)
        if RUNS in content:
            there = {site.drive_id for site in self.sites.listed if site.drive is not None}
            content[RUNS] = _without(there, content[RUNS])
        return content

    async def end(self) -> None:
        """Note durably what the store has become: nobody opens it alone any more."""
        await self.control.put(CLUSTER_KEY, self.store_id.encode("ascii"))

    def _keep_name(self) -> None:
        """What is recorded under a name has to be found under it after a crash."""
        for directory in self.directories:
            if read_node(directory, self.store_id) != self.node:
                write_node(directory, self.store_id, self.node)


def content_of(items: Iterable[Item], node: NodeId, home: DriveId) -> dict[str, bytes]:
    """Return the items of a cluster that goes on with the store of a node; `home` as in `StandaloneStore`. Pure."""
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
    """Return the record of a drive; one of a time when there was a single node is this one's."""
    record = msgspec.json.decode(value, type=DriveRecord)
    return record if record.node else msgspec.structs.replace(record, node=node)


def _without(drives: Collection[DriveId], value: bytes) -> bytes:
    """Return what is recorded of starts; these drives have just been found to be current, whatever marks they have."""
    runs = msgspec.json.decode(value, type=Runs)
    others = {drive: run for drive, run in runs.of_drives.items() if drive not in drives}
    return msgspec.json.encode(Runs(runs.last, others))


@asynccontextmanager
async def standalone_store(
    settings: Settings, clock: Clock, system: System
) -> AsyncIterator[StandaloneStore | None]:
    """Open the store that the directories have had alone, for the length of the block; None where there is none.

    Raises `StartupError`.
    """
    directories = settings.storage.dirs
    if not await asyncio.to_thread(_is_there, directories):
        yield None
        return
    opening, is_replicated = await asyncio.to_thread(_look, directories, settings.storage.store_id)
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
    """Tell whether some directories have a control store of their own; what a cluster has left of one is none."""
    has_own = any((directory / CONTROL_FILE_NAME).exists() for directory in directories)
    return has_own and not any(map(cluster_known_in, directories))


def _look(directories: Sequence[Path], wanted: str) -> tuple[StartupPlan, bool]:
    """Return how the store is opened, and whether its catalogue is replicated."""
    seen, known = discover_directories(directories)
    known = known and replace(known, cluster="")  # a start that was cut off goes on
    opening = decide(seen, known, wanted=wanted)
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
    """Remove what a store had alone, once the cluster has it: older versions would open it still. Blocks."""
    for directory in directories:
        if (directory / CONTROL_FILE_NAME).exists():
            with suppress(DriveUnavailable):  # the next start tries again
                remove_files(directory, _OF_CONTROL)
