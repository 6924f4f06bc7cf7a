"""The download and the summary of a control store backup, for `objstore-node cluster control-store`."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

from objstore.cli.cluster.connection import Given, dial_node
from objstore.etcd.recovery.backup_file import SavedControl, decode_saved
from objstore.etcd.recovery.rebuild import fetch_saved
from objstore.model.startup import StartupError
from objstore.storage.atomic_files import replace_file

__all__ = [
    "save_control",
    "summary_of",
    "time_of",
]


def save_control(
    given: Given, environ: Mapping[str, str], config: Path | None, file: Path
) -> tuple[SavedControl, bool]:
    """Download the control store from a node and write it to `file`. Raises `StartupError`.

    Return the backup, and whether it was read from the node's local mirror of etcd instead of from etcd itself.
    """
    data, is_own = dial_node(given, environ, config, lambda node: fetch_saved(node, is_own=False))
    try:
        replace_file(file.absolute(), data)
    except OSError as error:
        raise StartupError(
            f"{file} cannot be written: {error.strerror}",
            next_step="choose a file in an existing, writable directory",
        ) from error
    return decode_saved(data), is_own


def summary_of(saved: SavedControl, *, is_own: bool) -> dict[str, object]:
    """Return a backup's JSON summary. `is_own` means that the data is that of a node's local mirror, not of etcd itself."""
    return {
        "cluster": saved.cluster,
        "revision": saved.revision,
        "at": saved.at,
        "items": len(saved.items),
        "is_own": is_own,
    }


def time_of(at: int) -> str:
    """Format `at`, in milliseconds since the Unix epoch, as a UTC date and time."""
    return datetime.fromtimestamp(at / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
