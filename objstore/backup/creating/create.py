"""Backup of a standalone store, running or stopped, in either form.

It copies the databases at one point in time, and then saves the data that they reference. A shard that is deleted meanwhile stays
in the trash of its drive, which is not purged while a backup runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from objstore.backup.creating.all_drives import take_all_drives
from objstore.backup.creating.folder import Backup, Request, backup_errors, write_backup
from objstore.backup.creating.standalone import take_standalone_copy
from objstore.backup.creating.store_drives import find_drives
from objstore.drive_management.startup.read_only import read_files
from objstore.storage.layout import TRASH_NAME
from objstore.storage.trash_lock import suspend_purge

__all__ = ["create_backup"]


def create_backup(
    directories: Sequence[Path],
    request: Request,
    *,
    is_one_copy: bool = False,
    needs_majority: bool = True,
) -> Backup:
    """Back up a store into a new folder. Blocks. Raises `StartupError`.

    A backup that leaves buckets out always has one copy. Without `needs_majority`, one replica of each partition is enough.
    """
    directories = list(dict.fromkeys(directories))
    take = take_standalone_copy if is_one_copy or request.excluded_buckets else take_all_drives

    def create() -> Backup:
        with backup_errors(request.to), ExitStack() as stack:
            sources = find_drives(directories, request.to, needs_majority=needs_majority)
            for directory in sources.drives.values():
                stack.enter_context(suspend_purge(directory / TRASH_NAME))
            return write_backup(request.to, request.keep, partial(take, sources, request))

    return read_files(directories, create)
