"""Reads of shard files that bypass the page cache, where a drive's filesystem supports that. All calls raise `OSError`."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from objstore.operating_system import machine
from objstore.storage.format import Buffer, ShardHeader, ShardId
from objstore.storage.new_files import NO_DIRECT_IO
from objstore.storage.open_shards import read_once, read_whole, verify_all

__all__ = ["DirectReads"]

T = TypeVar("T")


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
        return self._directly(fd, partial(verify_all, fd, shard_id))

    def load(self, fd: int, shard_id: ShardId, file_bytes: int) -> tuple[ShardHeader, Buffer]:
        """Return the header and the verified payload of a shard file of this size."""
        return self._directly(fd, partial(read_whole, fd, shard_id, file_bytes))

    def _directly(self, fd: int, read: Callable[[], T]) -> T:
        if self._flag is not None:
            try:
                machine.set_direct(fd, is_direct=True)
                return read()
            except OSError as error:
                if error.errno not in NO_DIRECT_IO:
                    raise
                self._flag = None
                machine.set_direct(fd, is_direct=False)
        return read()
