"""Prints the directory for the temporary files of the fast tests and the CI steps.

It is /dev/shm if that has enough free space and allows programs to run, because syncing and deleting files on a disk
takes much of their time. An explicit TMPDIR always wins.
"""

from __future__ import annotations

import os
import shutil

MEMORY = "/dev/shm"
FREE_BYTES_MIN = 8 << 30


def temporary_directory(memory: str = MEMORY) -> str:
    is_usable = (
        os.access(memory, os.W_OK)
        and shutil.disk_usage(memory).free > FREE_BYTES_MIN
        and not os.statvfs(memory).f_flag & os.ST_NOEXEC
    )
    return os.environ.get("TMPDIR") or (memory if is_usable else "/tmp")


if __name__ == "__main__":
    print(temporary_directory())
