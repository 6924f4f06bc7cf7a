"""Advisory lock that keeps deleted shards in the trash while another process, such as a backup, still needs them.

Only the periodic purge respects the lock: a drive that runs out of space purges its trash regardless. The lock also has no
effect on a filesystem that cannot lock directories.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from objstore.operating_system import machine

__all__ = ["lock_folder", "lock_for_purge", "suspend_purge"]


def suspend_purge(trash: Path) -> AbstractContextManager[bool]:
    """Return a context manager that keeps a drive's trash from being purged. It first waits for the current step of a purge."""
    return lock_folder(trash, is_shared=True, waits=True)


def lock_for_purge(trash: Path) -> AbstractContextManager[bool]:
    """Lock a trash directory for a purge. The context manager yields False if purging is suspended."""
    return lock_folder(trash)


@contextmanager
def lock_folder(folder: Path, *, is_shared: bool = False, waits: bool = False) -> Iterator[bool]:
    """Hold an `flock` on a folder. Yield False only if another process has a conflicting lock."""
    with ExitStack() as stack:
        is_free = True
        try:
            descriptor = machine.open_file(folder, os.O_RDONLY | machine.ONLY_DIRECTORY)
            stack.callback(os.close, descriptor)
            machine.lock_file(descriptor, is_shared=is_shared, waits=waits)
        except OSError as error:
            is_free = not isinstance(error, BlockingIOError)
        yield is_free
