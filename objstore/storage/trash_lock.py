"""Advisory lock that keeps deleted shards in the trash while another process, such as a backup, still needs them.

Only the periodic purge respects the lock: a drive that runs out of space purges its trash regardless. The lock also has no
effect on a filesystem that cannot lock directories.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

__all__ = ["lock_folder", "lock_for_purge", "suspend_purge"]


def suspend_purge(trash: Path) -> AbstractContextManager[bool]:
    """Return a context manager that keeps a drive's trash from being purged. It first waits for the current step of a purge."""
    return lock_folder(trash, fcntl.LOCK_SH)


def lock_for_purge(trash: Path) -> AbstractContextManager[bool]:
    """Lock a trash directory for a purge. The context manager yields False if purging is suspended."""
    return lock_folder(trash, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextmanager
def lock_folder(folder: Path, operation: int) -> Iterator[bool]:
    """Hold an `flock` on a folder. Yield False only if another process has a conflicting lock."""
    with ExitStack() as stack:
        is_free = True
        try:
            descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, operation)
        except OSError as error:
            is_free = not isinstance(error, BlockingIOError)
        yield is_free
