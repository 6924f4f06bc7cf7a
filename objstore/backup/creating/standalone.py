"""A standalone store as the source of a backup with one copy. It reads the files of the drives, and needs no server."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from objstore.backup.catalog.control_export import ControlExport, export_control
from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.backup.catalog.replica_files import ReplicaFiles
from objstore.backup.creating.folder import Backup, Request
from objstore.backup.creating.one_copy import Cut, take_one_copy
from objstore.backup.creating.store_drives import StoreDrives, copy_metadata, left_out
from objstore.backup.manifest import backups_in
from objstore.backup.shards.block_layout import BlockRead
from objstore.backup.shards.files import ShardFiles
from objstore.backup.shards.unfinished import Unfinished
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.names import PartitionId

__all__ = ["take_standalone_copy"]


def take_standalone_copy(sources: StoreDrives, request: Request, unfinished: Unfinished) -> Backup:
    """Like `take_one_copy`. A missing drive or a damaged file makes the backup incomplete only if it costs data."""
    source = _StandaloneSource(sources, request)
    backup = take_one_copy(source, request, unfinished)
    return backup._replace(
        replica_warnings=tuple(source.damaged), cautions=(*backup.cautions, *source.absent)
    )


class _StandaloneSource:
    is_cluster = False

    def __init__(self, sources: StoreDrives, request: Request) -> None:
        others = [
            (at, one) for at, one in backups_in(request.to, sources.store) if not one.is_one_copy
        ]
        saved = [at / drive.folder for at, one in others[-1:] for drive in one.drives]
        self.originals: Sequence[Path] = [*saved, *sources.drives.values()]
        self.address = next(iter(sources.drives)).path
        self.absent: list[str] = []
        """The directories that the last cut could not use."""
        self.damaged: dict[str, None] = {}
        """The files whose content had to come from other replicas or shards."""
        self._sources = sources
        self._show = request.catalog_progress

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[str]:
        yield self._sources.store

    async def cut(self, wanted: Collection[PartitionId], scratch: Path) -> Cut:  # noqa: ARG002 - a copy of files has them all
        drives = self._sources.drives
        copies = {drive: scratch / drive.folder for drive in drives}
        metadata = copy_metadata(self._sources, copies, self._show)
        self.absent = [text for text, _ in left_out(metadata.layout, self._sources)]
        self.damaged |= dict.fromkeys(metadata.skipped)

        def load(catalog: CatalogCopy, _partitions: Collection[PartitionId]) -> list[str]:
            files = ReplicaFiles({drive.drive_id: path for drive, path in copies.items()})
            files.load(catalog, self._show)
            for drive, directory in drives.items():
                if cause := files.damaged.get(drive.drive_id):
                    self.damaged[f"{directory / CATALOG_FILE_NAME} is damaged ({cause})"] = None
            return metadata.warnings + files.warnings

        control = export_control(self._sources.store, list(copies.values()))
        return Cut(control, load, metadata.is_one_moment)

    @asynccontextmanager
    async def blocks(self, control: ControlExport) -> AsyncIterator[BlockRead]:
        slots = {drive.slot: path for drive, path in self._sources.drives.items()}
        files = ShardFiles(slots, control.data_rings())
        yield files.read
        self.damaged |= {f"{path}: {cause}": None for path, cause in files.faults.items()}
