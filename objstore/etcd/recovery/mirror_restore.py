"""The restore of a stopped node's mirror of etcd from a backup file, for `objstore-node cluster control-store load`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from pathlib import Path

import apsw

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.replica import ControlReplica
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.drive_management.startup.discovery import missing_mount
from objstore.etcd.recovery.backup_file import SavedControl, decode_saved, restored_content
from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.startup import StartupError
from objstore.sqlite.opening import OBSTACLES
from objstore.storage.layout import IDENTITY_NAME

__all__ = ["restore_copy"]


def restore_copy(file: Path, directory: Path) -> SavedControl:
    """Restore a node's local mirror of etcd from the backup `file`. Raises `StartupError`.

    `directory` is any data directory of the node. The node must be stopped.
    """
    try:
        saved = decode_saved(file.read_bytes())
    except OSError as error:
        raise StartupError(f"{file} cannot be read: {error.strerror}") from error
    except (CorruptRecord, UnknownFormat) as error:
        raise StartupError(
            f"{file} is not a control store backup, or is damaged: {error}",
            next_step="use a file written by `objstore-node cluster control-store save`",
        ) from error
    if not directory.is_dir():
        raise StartupError(
            f"{directory} is not a directory", next_step="pass a data directory of the node"
        )
    if not os.access(directory / IDENTITY_NAME, os.F_OK) and (hint := missing_mount(directory, ())):
        raise StartupError(f"{directory} is empty, but {hint}", next_step="mount its drive")
    path = directory / FOLDER / CONTROL_FILE_NAME
    path.parent.mkdir(mode=0o700, exist_ok=True)
    _check_replaceable(path, saved)
    content = restored_content(saved) | {CLUSTER_KEY: saved.cluster.encode("ascii")}
    items = {key: Item(key, value, saved.revision) for key, value in content.items()}
    asyncio.run(_write(path, items, saved.revision))
    return saved


def _check_replaceable(path: Path, saved: SavedControl) -> None:
    """Raise `StartupError` if the etcd mirror at `path` is in use, is of another cluster, or is not older than the backup.

    A damaged mirror file is renamed, so that the backup can take its place.
    """
    if not path.exists():
        return
    try:
        connection = apsw.Connection(str(path))
        try:
            # Taking the exclusive lock fails with `BusyError` while a node has the mirror open.
            connection.pragma("locking_mode", "EXCLUSIVE")
            connection.execute("BEGIN IMMEDIATE; ROLLBACK")
        finally:
            connection.close()
        reader = ControlReader(path)
        try:
            revision = reader.revision()
            cluster = reader.get(CLUSTER_KEY)
            recoveries = reader.get(RECOVERIES_KEY)
        finally:
            reader.close()
    except apsw.BusyError as error:
        raise StartupError(f"{path} is in use", next_step="stop the node first") from error
    except (*OBSTACLES, apsw.CantOpenError) as error:
        raise StartupError(f"{path} cannot be opened: {error}") from error
    except (apsw.Error, CorruptRecord):
        for end in ("", "-wal", "-shm"):
            damaged = path.with_name(path.name + end)
            if damaged.exists():
                damaged.replace(path.with_name(f"{path.name}.damaged{end}"))
        return
    if cluster is not None and cluster.value.decode() != saved.cluster:
        raise StartupError(
            f"{path.parent} belongs to cluster {cluster.value.decode()}, but the backup is from cluster {saved.cluster}",
            next_step="pass a data directory of a node of the backup's cluster",
        )
    # A rebuild of etcd restarts the revisions, so the number of the last rebuild (`position[0]`) is compared first.
    recoveries_count = 0 if recoveries is None else int(recoveries.value)
    if cluster is not None and (recoveries_count, revision) >= saved.position:
        reason = f"revision {revision}; the backup has {saved.revision}"
        if recoveries_count > saved.position[0]:
            reason = "the backup predates the last `cluster recover`"
        raise StartupError(
            f"this node's mirror is at least as recent as the backup ({reason})",
            next_step="start the node and run `objstore-node cluster recover`, which uses that mirror",
        )


async def _write(path: Path, items: Mapping[str, Item], revision: int) -> None:
    """Replace the content of the mirror at `path` with these items."""
    copy = ControlReplica(str(path.parent), path)
    try:
        await copy.load_dump(items, revision)
    finally:
        copy.close()
