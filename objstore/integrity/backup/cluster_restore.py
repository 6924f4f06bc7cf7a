"""The layout of a cluster backup that is restored onto several drives.

The backup has one copy of each block, placed by ring version 1. That ring is replaced with one over all target drives, so no
record changes. The server then finds a store that has outgrown its scheme, and adds the redundancy as it does for a new drive.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from pathlib import Path

from msgspec.structs import replace

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.rings import DATA_RINGS
from objstore.free_space import space_of
from objstore.integrity.backup.cluster_control import write_control
from objstore.integrity.backup.manifest import SavedDrive
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.replication.locations import block_id
from objstore.storage.format import ShardId

__all__ = ["new_drives", "spread_over"]


def new_drives(saved: SavedDrive, directories: Sequence[Path]) -> dict[SavedDrive, Path]:
    """Give the saved drive to the first directory, and invent one for each of the others."""
    first, *others = directories
    ids = {DriveId(os.urandom(8).hex()): directory for directory in others}
    return {saved: first} | {replace(saved, drive_id=i, slot=i): path for i, path in ids.items()}


def spread_over(source: Path, places: Mapping[SavedDrive, Path]) -> Callable[[ShardId], Path]:
    """Write the control store of the backup's drive `source` for these drives, and return where each shard belongs. Blocks.

    Each drive gets a share in proportion to its free space.
    """
    try:
        with closing(ControlReader(source / CONTROL_FILE_NAME)) as reader:
            found = reader.list("", after="", limit=0)
    except (ObjstoreError, *READ_ERRORS) as error:
        raise StartupError(
            f"{source / CONTROL_FILE_NAME} in the backup is damaged: {error}",
            next_step="empty the directories, and restore into one directory, or restore another backup",
        ) from error
    items = {
        item.key: item.value for item in found if not item.key.startswith((DRIVES, DATA_RINGS))
    }
    paths = {drive.drive_id: directory for drive, directory in places.items()}
    sharing = Counter(directory.stat().st_dev for directory in paths.values())
    free_bytes = {
        drive: max(1, space_of(directory).free_bytes // sharing[directory.stat().st_dev])
        for drive, directory in paths.items()
    }
    records = [DriveRecord(drive, str(directory.absolute())) for drive, directory in paths.items()]
    ring = write_control(next(iter(paths.values())), items, records, free_bytes)

    def directory_of(shard_id: ShardId) -> Path:
        name = block_id(shard_id.data_id, shard_id.part, shard_id.block)
        return paths[ring.homes(ring.partition_for(name))[0]]

    return directory_of
