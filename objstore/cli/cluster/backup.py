"""Backup and restore of the control store, for `objstore-node cluster`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

import apsw
import msgspec

from objstore.cli.cluster.connection import Given, dial_node
from objstore.cluster.control.copy import ControlCopy
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.drives.control_mirror import FOLDER
from objstore.membership.control_backup import SavedControl, decode_saved, restored_content
from objstore.membership.recovery import fetch_saved
from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.startup import StartupError
from objstore.storage.publish import replace_file

__all__ = [
    "json_of",
    "restore_copy",
    "save_control",
    "time_of",
]


def save_control(
    given: Given, environ: Mapping[str, str], config: Path | None, file: Path
) -> tuple[SavedControl, bool]:
    """Save what the cluster agrees on; return it, and whether it is only what one node knows. Raises `StartupError`."""
    data, is_own = dial_node(given, environ, config, lambda node: fetch_saved(node, is_own=False))
    try:
        replace_file(file.absolute(), data)
    except OSError as error:
        raise StartupError(
            f"{file} cannot be written: {error.strerror}",
            next_step="name a file in a folder that is there",
        ) from error
    return decode_saved(data), is_own


def restore_copy(file: Path, directory: Path) -> SavedControl:
    """Make the copy of a node that does not run from a backup. Raises `StartupError`."""
    try:
        saved = decode_saved(file.read_bytes())
    except OSError as error:
        raise StartupError(f"{file} cannot be read: {error.strerror}") from error
    except (CorruptRecord, UnknownFormat) as error:
        raise StartupError(
            f"{file} is no backup of a cluster, or damaged: {error}",
            next_step="name a file that `objstore-node cluster backup` has written",
        ) from error
    if not directory.is_dir():
        raise StartupError(
            f"{directory} is no directory", next_step="name the first directory of the node"
        )
    path = directory / FOLDER / CONTROL_FILE_NAME
    path.parent.mkdir(mode=0o700, exist_ok=True)
    _refuse_to_lose(path, saved)
    content = restored_content(saved) | {CLUSTER_KEY: saved.cluster.encode("ascii")}
    items = {key: Item(key, value, saved.revision) for key, value in content.items()}
    asyncio.run(_write(path, items, saved.revision))
    return saved


def _refuse_to_lose(path: Path, saved: SavedControl) -> None:
    """Refuse where a copy is there that is as good, or in use."""
    if not path.exists():
        return
    try:
        connection = apsw.Connection(str(path))
        try:
            connection.pragma("locking_mode", "EXCLUSIVE")
            connection.execute("BEGIN IMMEDIATE; ROLLBACK")
        finally:
            connection.close()
        reader = ControlReader(path)
        try:
            revision, cluster = reader.revision(), reader.get(CLUSTER_KEY)
        finally:
            reader.close()
    except apsw.BusyError as error:
        raise StartupError(f"{path} is in use", next_step="end the node first") from error
    except (apsw.Error, CorruptRecord):
        for end in ("", "-wal", "-shm"):
            damaged = path.with_name(path.name + end)
            if damaged.exists():
                damaged.replace(path.with_name(f"{path.name}.damaged{end}"))
        return
    if cluster is not None and cluster.value.decode() != saved.cluster:
        raise StartupError(
            f"{path.parent} belongs to another cluster, {cluster.value.decode()}, and the backup to {saved.cluster}",
            next_step="name the first directory of a node of that cluster",
        )
    if cluster is not None and revision >= saved.revision:
        raise StartupError(
            f"this node knows what is in the backup, and {revision - saved.revision} changes more",
            next_step="start it, and let `objstore-node cluster recover` begin with that",
        )


async def _write(path: Path, items: Mapping[str, Item], revision: int) -> None:
    copy = ControlCopy(str(path.parent), path)
    try:
        await copy.take_over(items, revision)
    finally:
        copy.close()


def json_of(saved: SavedControl, *, is_own: bool) -> str:
    """Describe a backup, without its content."""
    about = {
        "cluster": saved.cluster,
        "revision": saved.revision,
        "at": saved.at,
        "items": len(saved.items),
    }
    return msgspec.json.encode(about | {"is_own": is_own}).decode()


def time_of(at: int) -> str:
    """Return a time in ms for people."""
    return datetime.fromtimestamp(at / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
