"""Detects files in data directories that this process may not access, such as those left by a restore or a run as root."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from stat import S_ISDIR
from typing import Final

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.operating_system.machine import user_name
from objstore.storage.layout import (
    IDENTITY_NAME,
    ORIGINS_NAME,
    QUARANTINE_NAME,
    SHARDS_NAME,
    TMP_NAME,
    TRASH_NAME,
)
from objstore.storage.trash import DATED_NAME

__all__ = ["foreign_files", "foreign_files_error", "require_readable"]

_DATABASES: Final = [
    name + end for name in (CATALOG_FILE_NAME, CONTROL_FILE_NAME) for end in ("", "-wal", "-shm")
]
_NAMES: Final = (
    *_DATABASES,
    *(SHARDS_NAME, TMP_NAME, TRASH_NAME, f"{TRASH_NAME}/{DATED_NAME}", QUARANTINE_NAME),
    ORIGINS_NAME,
)
_READ_NAMES: Final = (*_DATABASES, IDENTITY_NAME, SHARDS_NAME)


def foreign_files(directories: Sequence[Path]) -> dict[Path, str]:
    """Find data directories with a file or folder that this process may not read or write. Return an error message for each.

    Only the server's main files and folders are checked. A directory that is itself not writable is skipped.
    """
    found = {directory: _why_foreign(directory) for directory in directories}
    return {directory: cause for directory, cause in found.items() if cause}


def require_readable(directories: Sequence[Path], names: Sequence[str] = _READ_NAMES) -> None:
    """Raise `StartupError` if the current user may not read a data directory or its main files. That is not damage."""
    for path in (at / name for at in directories for name in ("", *names)):
        with suppress(OSError):  # missing, or a failed disk
            status = path.stat()
            if not _may(path, os.R_OK | (os.X_OK if S_ISDIR(status.st_mode) else 0)):
                owner, who = user_name(status.st_uid), user_name(machine.user_id())
                raise StartupError(
                    f"{path} belongs to {owner}, and {who} may not read it",
                    next_step=f"run the command as {owner}, the user that runs the server",
                )


def foreign_files_error(found: Mapping[Path, str]) -> StartupError:
    who = user_name(machine.user_id())
    where = shlex.join(map(str, found))
    return StartupError(
        *found.values(),
        next_step=f"as root: chown -R {who} {where}; always start the server as {who}",
    )


def _why_foreign(directory: Path) -> str:
    if not _may(directory, os.W_OK):
        return ""
    # An I/O error is a drive fault, which discovery and the monitor report.
    with suppress(OSError):
        for path in (directory / name for name in _NAMES):
            needed = os.R_OK | os.W_OK | (os.X_OK if path.is_dir() else 0)
            if path.exists() and not _may(path, needed):
                owner, who = user_name(path.stat().st_uid), user_name(machine.user_id())
                return f"{path} belongs to {owner}: the server runs as {who}, which has no permission to read and write it"
    return ""


def _may(path: Path, how: int) -> bool:
    return os.access(path, how, effective_ids=os.access in os.supports_effective_ids)
