"""Temporary storage for the bytes of slow uploads, while memory is short.

All uploads of a process share one unnamed file, which is closed when the last one ends. Pages are encrypted with a key that only
this process has. So a drive never sees the plaintext of an encrypted object, and damage is detected.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import tempfile
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from functools import partial
from pathlib import Path
from threading import Lock
from typing import IO, Final, NamedTuple, TypeVar

import structlog

from objstore.model.errors import DriveUnavailable
from objstore.model.limits import KIB
from objstore.operating_system import machine
from objstore.replication.body_reader import BodyReader
from objstore.runtime import timeouts
from objstore.runtime.lazy_imports import aead, crypto_errors
from objstore.runtime.threads import ThreadCall, Threads

__all__ = ["Spool", "SpoolFile", "SpoolingReader"]

T = TypeVar("T")

_SLOT_BYTES: Final = 64 * KIB
_PAGE_BYTES: Final = _SLOT_BYTES - 16
"""A slot also holds the authentication tag."""
_PAGES_PER_READ: Final = 8
_TIMEOUT_S: Final = 10.0
_THREADS: Final = 4
"""For each directory, so that a hung drive holds none that the others need."""

_log = structlog.get_logger("objstore.http")


class _Page(NamedTuple):
    file: _OpenFile
    slot: int
    nonce: bytes

    def write(self, plain: bytes) -> None:
        sealed = self.file.cipher.encrypt(self.nonce, plain, None)
        if machine.write_at(self.file.descriptor(), sealed, self.slot * _SLOT_BYTES) != len(sealed):
            raise OSError("the drive is full")

    def read(self) -> bytes:
        sealed = machine.read_at(self.file.descriptor(), _SLOT_BYTES, self.slot * _SLOT_BYTES)
        return self.file.cipher.decrypt(self.nonce, sealed, None)


class _OpenFile:
    """One file with its own key. It is closed when no page refers to it."""

    def __init__(self, directory: Path | None, threads: Threads) -> None:
        self.threads = threads
        self._directory = directory
        self._file: IO[bytes] | None = None
        self._opening = Lock()
        self._nonces = itertools.count()
        self._slots = itertools.count()
        self.cipher = aead.AESGCM(os.urandom(32))
        self.free: list[int] = []

    def __del__(self) -> None:
        if self._file is not None:
            self._file.close()

    def descriptor(self) -> int:
        with self._opening:
            if self._file is None:
                self._file = tempfile.TemporaryFile(dir=self._directory, buffering=0)  # noqa: SIM115
            return self._file.fileno()

    def new_page(self) -> _Page:
        slot = self.free.pop() if self.free else next(self._slots)
        return _Page(self, slot, next(self._nonces).to_bytes(12))


class SpoolFile:
    """The file that the uploads share. After an error, they continue in the next directory."""

    def __init__(
        self, directories: Sequence[Path] = (), healthy: Callable[[], Collection[Path]] = lambda: ()
    ) -> None:
        """Without directories, the file is in the system's temporary directory. `healthy` returns the preferred ones."""
        self._healthy = healthy
        self._directories = deque[Path | None](directories) or deque([None])
        self._threads = {one: Threads(_THREADS, "spool") for one in self._directories}
        self._file_reference: weakref.ref[_OpenFile] | None = None

    async def write(self, data: bytes) -> list[_Page]:
        """Store whole pages, and return them. Return none if no directory takes them."""
        for _ in range(len(self._directories)):
            healthy = self._threads.keys() & self._healthy()
            while healthy and self._directories[0] not in healthy:
                self._move_on()
            if (file := self._current()) is None:
                file = _OpenFile(self._directories[0], self._threads[self._directories[0]])
                self._file_reference = weakref.ref(file)
            pages = [file.new_page() for _ in range(len(data) // _PAGE_BYTES)]
            try:
                await _in_thread(file, partial(_write, pages, data))
            except OSError as error:
                _log.debug("spool_failed", error=str(error))
                if self._current() is file:
                    self._move_on()
            else:
                return pages
        return []

    def _move_on(self) -> None:
        self._directories.rotate(-1)
        self._file_reference = None

    def _current(self) -> _OpenFile | None:
        """Return the open file in the current directory. Return None if there is none, as after its last page was dropped."""
        return None if self._file_reference is None else self._file_reference()


class Spool:
    """A queue of bytes, of which less than one page is in memory."""

    def __init__(self, file: SpoolFile) -> None:
        self._file = file
        self._pages: deque[_Page] = deque()
        self._tail = bytearray()

    def __len__(self) -> int:
        return len(self._pages) * _PAGE_BYTES + len(self._tail)

    def __del__(self) -> None:
        _free(self._pages)

    async def append(self, data: bytes | memoryview) -> bool:
        """Add bytes. Return False if they had to stay in memory."""
        self._tail += data
        if len(self._tail) < _PAGE_BYTES:
            return True
        pages = await self._file.write(bytes(self._tail))
        self._pages += pages
        self._tail = self._tail[len(pages) * _PAGE_BYTES :]
        return bool(pages)

    async def take(self) -> bytes:
        """Remove and return the oldest bytes. Raises `DriveUnavailable`."""
        if not self._pages:
            data, self._tail = bytes(self._tail), bytearray()
            return data
        pages = [self._pages.popleft() for _ in range(min(len(self._pages), _PAGES_PER_READ))]
        try:
            return await _in_thread(pages[0].file, lambda: b"".join(page.read() for page in pages))
        except (OSError, crypto_errors.InvalidTag) as error:
            raise DriveUnavailable("the temporary file of an upload cannot be read") from error
        finally:
            _free(pages)


class SpoolingReader:
    """A body whose next block can be collected in a spool, before memory is reserved for it."""

    def __init__(
        self, body: BodyReader, file: SpoolFile, release_buffers: Callable[[], Awaitable[None]]
    ) -> None:
        """`release_buffers` waits until the body's digests no longer need the bytes that have been read."""
        self.size = body.size
        self._body, self._release_buffers = body, release_buffers
        self._spool, self._taken, self._is_ended = Spool(file), b"", False

    async def prefetch(self, size: int) -> bool:
        """Wait until the next `size` bytes have arrived. Return False if no directory takes them."""
        while (missing := size - len(self._spool)) > 0 and not self._is_ended:
            await self._release_buffers()
            page = memoryview(bytearray(min(missing, _PAGE_BYTES)))
            count = await self._body.read_into(page)
            self._is_ended = count < len(page)
            if not await self._spool.append(page[:count]):
                return False
        return True

    async def read_into(self, buffer: memoryview) -> int:
        filled = 0
        while filled < len(buffer) and (self._taken or self._spool):
            data = self._taken or await self._spool.take()
            count = min(len(data), len(buffer) - filled)
            buffer[filled : filled + count] = memoryview(data)[:count]
            filled, self._taken = filled + count, data[count:]
        if filled == len(buffer) or self._is_ended:
            return filled
        return filled + await self._body.read_into(buffer[filled:])


def _write(pages: Sequence[_Page], data: bytes) -> None:
    for number, page in enumerate(pages):
        page.write(data[number * _PAGE_BYTES : (number + 1) * _PAGE_BYTES])


def _free(pages: Iterable[_Page]) -> None:
    for page in pages:
        page.file.free.append(page.slot)


async def _in_thread(file: _OpenFile, work: Callable[[], T]) -> T:
    """Raises `TimeoutError`, which is an `OSError`, for a hung drive."""
    file.threads.submit(call := ThreadCall(work))
    async with asyncio.timeout(_TIMEOUT_S + timeouts.current.spin_up_s):
        return await call.future
