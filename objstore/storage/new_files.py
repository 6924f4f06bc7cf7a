"""Creates, fills and names new shard files, in the fastest way that a drive's filesystem supports. All calls raise `OSError`."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from objstore.model.limits import KIB
from objstore.operating_system import machine
from objstore.operating_system.machine.filesystems import is_copy_on_write, is_zfs, syncs_as_a_whole
from objstore.storage.aligned import ALIGNMENT_BYTES, BUFFERS, is_aligned
from objstore.storage.atomic_files import give_name
from objstore.storage.format import Buffer
from objstore.storage.layout import TMP_NAME
from objstore.storage.system_calls import NO_LINKS, System

__all__ = ["NO_DIRECT_IO", "NewFiles"]

NO_DIRECT_IO: Final = (errno.EINVAL, errno.EOPNOTSUPP)
_NO_UNNAMED_FILES: Final = (errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL, errno.ENOENT)
_BUFFERED_BYTES_MAX: Final = 256 * KIB
"""A payload up to this size that ends in a partial page is written through the page cache, in one request to the device.

Direct I/O would need a second request for that page, which costs a seek on a hard disk and as much CPU time as the copy.
"""
_WHOLE_SYNC_FILES_MIN: Final = 32
"""Fewer files are synced one by one, because a sync of the filesystem also writes back its scattered metadata."""


class NewFiles:
    """The new files of one drive. It remembers which features the filesystem lacks."""

    def __init__(self, directory: Path, system: System, sync: Callable[[int], None]) -> None:
        self._root = directory
        self._system = system
        self._sync = sync
        self._uses_unnamed_files = not is_zfs(directory)
        """ZFS links an unnamed file only with its next transaction group, which can take seconds."""
        self._writes_directly = True

    def create(self, path: Path, prefix: bytes, payload: Buffer) -> None:
        """Write and sync a file under its final name, which one journal commit covers. Raises `FileExistsError` at once."""
        fd = self._system.open_named(path)
        try:
            self._fill(fd, prefix, payload)
            self._sync(fd)
        except Exception:
            with suppress(OSError):
                # If this write was slow, a repair may have replaced the partial file.
                if os.path.samestat(os.fstat(fd), path.stat()):
                    self._system.unlink(path)
            raise
        finally:
            self._system.close(fd)

    def publish(
        self,
        path: Path,
        prefix: bytes,
        payload: Buffer,
        name: Callable[[Callable[[Path], None]], bool],
    ) -> bool:
        """Write and sync a file without a name. Then pass `name` the function that links it, and return the result."""
        temporary, fd = self._open(path.parent, path)
        try:
            with ExitStack() as stack:
                stack.callback(self._system.close, fd)
                self._fill(fd, prefix, payload)
                self._sync(fd)
                if temporary is not None:
                    stack.close()  # Some file servers cannot rename an open file.
                return name(partial(self._link, fd, temporary))
        except OSError as error:
            if temporary is not None or error.errno not in NO_LINKS:
                raise
            self._uses_unnamed_files = False
            return self.publish(path, prefix, payload, name)
        finally:
            if temporary is not None:
                with suppress(FileNotFoundError):  # It was renamed.
                    self._system.unlink(temporary)

    @property
    def takes_batches(self) -> bool:
        """Whether `stage` works, and pays. A copy-on-write filesystem would commit its log for each file that is synced."""
        return self._uses_unnamed_files and (self._syncs_as_a_whole or not self._is_copy_on_write)

    @cached_property
    def _syncs_as_a_whole(self) -> bool:
        return syncs_as_a_whole(self._root)

    @cached_property
    def _is_copy_on_write(self) -> bool:
        return is_copy_on_write(self._root)

    def stage(self, files: ExitStack, parent: Path, prefix: bytes, payload: Buffer) -> int:
        """Write an unnamed file of a batch. `files` closes the returned descriptor.

        The file goes through the page cache, so that it reaches the device in one piece.
        """
        fd = self._system.open_unnamed(parent)
        files.callback(self._system.close, fd)
        self._system.allocate(fd, len(prefix) + len(payload))
        self._system.write(fd, (prefix, payload))
        return fd

    def sync_staged(self, staged: Sequence[int], on_progress: Callable[[], None]) -> None:
        """Make staged files durable with one journal commit, and drop them from the page cache.

        All data goes to the device, in its order, before the first sync. Each further sync then only flushes an empty cache.
        """
        staged = sorted(staged, key=machine.disk_position)
        for waits in (False, True):
            for fd in staged:
                self._system.write_out(fd, waits=waits)
                on_progress()
        files_min = 1 if self._is_copy_on_write else _WHOLE_SYNC_FILES_MIN
        if self._syncs_as_a_whole and len(staged) >= files_min:
            self._system.sync_filesystem(staged[0])
        else:
            for fd in staged:
                self._system.sync(fd)
                on_progress()
        for fd in staged:
            machine.forget_pages(fd)

    def _open(self, parent: Path, path: Path) -> tuple[Path | None, int]:
        """Create the file that will become `path`. Return its temporary path, if it has one, and its descriptor."""
        if self._uses_unnamed_files:
            try:
                return None, self._system.open_unnamed(parent)
            except OSError as error:
                if error.errno not in _NO_UNNAMED_FILES or not parent.is_dir():
                    raise
                self._uses_unnamed_files = False
        temporary = self._root / TMP_NAME / path.name
        temporary.unlink(missing_ok=True)
        return temporary, self._system.open_named(temporary)

    def _fill(self, fd: int, prefix: bytes, payload: Buffer) -> None:
        """Write a shard file's contents, with direct I/O if the buffer is aligned and the filesystem supports it.

        Direct I/O is preferred because copying a large payload into the page cache costs more than the rest of the write.
        """
        if self._writes_directly and _suits_direct_io(payload):
            try:
                self._fill_directly(fd, prefix, memoryview(payload))
            except OSError as error:
                if error.errno not in NO_DIRECT_IO:
                    raise
                self._writes_directly = False
            else:
                return
        self._system.allocate(fd, len(prefix) + len(payload))
        self._system.write(fd, (prefix, payload))

    def _fill_directly(self, fd: int, prefix: bytes, payload: memoryview) -> None:
        """Write the whole pages with direct I/O, and a last partial page through the page cache.

        Padding that page and truncating the file would make the filesystem read it back and write it again.
        """
        head = BUFFERS.take(len(prefix))
        head[:] = prefix
        whole = len(payload) - len(payload) % ALIGNMENT_BYTES
        self._system.write_at(fd, payload[whole:], len(prefix) + whole)
        self._system.write_direct(fd, (head, payload[:whole]))

    def _link(self, fd: int, temporary: Path | None, path: Path) -> None:
        if temporary is None:
            self._system.link_unnamed(fd, path)
        else:
            give_name(temporary, path, self._system)


def _suits_direct_io(payload: Buffer) -> bool:
    is_one_request = len(payload) % ALIGNMENT_BYTES == 0
    return (is_one_request or len(payload) > _BUFFERED_BYTES_MAX) and is_aligned(payload)
