"""Reads of shard files that bypass the page cache, where a drive's filesystem supports that. All calls raise `OSError`."""

from __future__ import annotations

import os
from collections.abc import Callable

from objstore import machine
from objstore.storage.format import Buffer, ShardHeader, ShardId
from objstore.storage.new_files import NO_DIRECT_IO
from objstore.storage.open_shards import read_once, verify_all

__all__ = ["DirectReads"]


class DirectReads:
    """The direct reads of one drive. It remembers if the filesystem lacks them."""

    def __init__(self) -> None:
        self._flag = machine.DIRECT

    def read(
        self, open_with: Callable[[int], int], shard_id: ShardId, start: int, stop: int
    ) -> Buffer | None:
        """Read a range of the file that `open_with` opens with a flag. Return None if direct I/O is unsupported."""
        if (flag := self._flag) is None:
            return None
        try:
            fd = open_with(flag)
            try:
                return read_once(fd, shard_id, start, stop)
            finally:
                os.close(fd)
        except OSError as error:
            if error.errno not in NO_DIRECT_IO:
                raise
            self._flag = None
            return None

    def verify(self, fd: int, shard_id: ShardId) -> ShardHeader:
        """Verify a shard file with direct I/O if possible, because the page cache can hide corruption on the drive.

        Direct I/O also keeps a scrub from evicting frequently read data from the cache.
        """
        if self._flag is not None:
            try:
                machine.set_direct(fd, is_direct=True)
                return verify_all(fd, shard_id)
            except OSError as error:
                if error.errno not in NO_DIRECT_IO:
                    raise
                self._flag = None
                machine.set_direct(fd, is_direct=False)
        return verify_all(fd, shard_id)
