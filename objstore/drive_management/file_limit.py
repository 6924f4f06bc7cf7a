"""The file descriptor budget of the process, which keeps connections from using up the descriptors that drives need.

A drive that cannot open a file looks like a failing drive. So the default connection limit is lowered to what the process may
open, and startup fails if a configured one does not fit. The remaining descriptors keep shard files open between reads.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from objstore.config.settings import ListenSettings, Settings
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.storage.open_shards import GENERATION_MAX
from objstore.storage.posix_drive import DriveSettings

__all__ = ["connections_that_fit", "drive_settings", "fit_connections", "raise_file_limit"]

FILES_BASE: Final = 64
"""File descriptors that a process needs in addition to those for its connections and data directories."""
FILES_PER_DIRECTORY: Final = 32
"""The number of file descriptors reserved for each data directory.

They cover its databases, their WALs and its lock file, plus one descriptor per I/O thread. An idle directory uses 14.
"""


def raise_file_limit(connections_max: int, directories: int) -> None:
    """Raise the soft limit on open files to the hard limit.

    Raises `StartupError` if the limit is too low for `connections_max` connections and this many data `directories`.
    """
    machine.raise_open_files_limit()
    granted = machine.highest_open_files_limit()
    needed = _needed(connections_max, directories)
    if granted < needed:
        raise StartupError(
            f"max_connections is {connections_max}, which requires {needed} open files with "
            f"{counted(directories, 'directory', 'directories')}, but this process may open only {granted} files",
            next_step="lower --max-connections or raise the limit (ulimit -n, LimitNOFILE=)"
            if granted > (fixed := _needed(0, directories))
            else f"raise the limit (ulimit -n, LimitNOFILE=): the server needs {fixed} files before its first connection",
        )


def fit_connections(settings: Settings) -> Settings:
    """Lower the default connection limit if it does not fit. A quarter of the descriptors stays for shard files and peers."""
    fit = connections_that_fit(len(settings.storage.all_dirs))
    wanted = settings.listen.connections_max
    if not 0 < fit < wanted or wanted != ListenSettings().connections_max:
        return settings
    return replace(settings, listen=replace(settings.listen, connections_max=fit - fit // 4))


def connections_that_fit(directories: int) -> int:
    """Return how many client connections the open file limit allows, after reserving descriptors for the data directories."""
    return machine.highest_open_files_limit() - _needed(0, max(1, directories))


def drive_settings(settings: Settings) -> DriveSettings:
    """Return the drive settings. Each drive's cache of open shard files gets an equal share of the spare file descriptors."""
    storage, directories = settings.storage, max(1, len(settings.storage.all_dirs))
    left = machine.open_files_limit() - _needed(settings.listen.connections_max, directories)
    return DriveSettings(
        is_shared=settings.storage.bucket_directories,
        reserve_bytes=storage.reserve_bytes or None,
        cache_size=min(GENERATION_MAX, max(1, left // (2 * directories))),
    )


def _needed(connections_max: int, directories: int) -> int:
    return connections_max + FILES_BASE + FILES_PER_DIRECTORY * directories
