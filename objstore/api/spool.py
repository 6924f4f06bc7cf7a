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
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple, TypeVar

import structlog

from objstore.lazy_imports import aead, crypto_errors
from objstore.machine import ThreadPool
from objstore.model.errors import DriveUnavailable
from objstore.model.limits import KIB

__all__ = ["Spool", "SpoolFile"]

T = TypeVar("T")

_SLOT_BYTES: Final = 64 * KIB
_PAGE_BYTES: Final = _SLOT_BYTES - 16
"""A slot also holds the authentication tag."""
_PAGES_PER_READ: Final = 8
_TIMEOUT_S: Final = 10.0
_THREADS: Final = ThreadPool(2, thread_name_prefix="spool")

_log = structlog.get_logger("objstore.http")


class _Page(NamedTuple):
    slot: int
    nonce: bytes


class _OpenFile:
    """One file with its own key. A write that outlives its upload can only damage a page, which the reader detects."""

    def __init__(self, directories: Sequence[Path | None]) -> None:
        self._directories = directories
        self._file: IO[bytes] | None = None
        self._cipher = aead.AESGCM(os.urandom(32))
        self._nonces = itertools.count()
        self._slots = itertools.count()
        self.free: list[int] = []
        self.opening = asyncio.Lock()

    @property
    def is_open(self) -> bool:
        return self._file is not None

    def open(self) -> None:
        for directory in self._directories:
            if self._file is None:
                try:
                    self._file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115
                except OSError:
                    continue
        if self._file is None:
            raise OSError("no directory takes a temporary file")

    def __del__(self) -> None:
        if self._file is not None:  # No thread uses it any more.
            self._file.close()

    def new_page(self) -> _Page:
        slot = self.free.pop() if self.free else next(self._slots)
        return _Page(slot, next(self._nonces).to_bytes(12))

    def write(self, pages: Sequence[_Page], data: bytes) -> None:
        for number, page in enumerate(pages):
            plain = data[number * _PAGE_BYTES : (number + 1) * _PAGE_BYTES]
            sealed = self._cipher.encrypt(page.nonce, plain, None)
            if os.pwrite(self._descriptor(), sealed, page.slot * _SLOT_BYTES) != len(sealed):
                raise OSError("the drive is full")

    def read(self, pages: Sequence[_Page]) -> bytes:
        return b"".join(
            self._cipher.decrypt(
                page.nonce, os.pread(self._descriptor(), _SLOT_BYTES, page.slot * _SLOT_BYTES), None
            )
            for page in pages
        )

    def _descriptor(self) -> int:
        return -1 if self._file is None else self._file.fileno()


class SpoolFile:
    """Gives each upload its queue in the shared file."""

    def __init__(self, directories: Sequence[Path] = ()) -> None:
        """The first usable directory gets the file. Without any, the system's temporary directory does."""
        self._directories: Sequence[Path | None] = directories or [None]
        self._open: Callable[[], _OpenFile | None] = lambda: None

    def new_spool(self) -> Spool:
        file = self._open()
        if file is None:
            file = _OpenFile(self._directories)
            self._open = weakref.ref(file)
        return Spool(file)


class Spool:
    """A queue of bytes, of which less than one page is in memory."""

    def __init__(self, file: _OpenFile) -> None:
        self._file = file
        self._pages: deque[_Page] = deque()
        self._tail = bytearray()

    def __len__(self) -> int:
        return len(self._pages) * _PAGE_BYTES + len(self._tail)

    def __del__(self) -> None:
        self._file.free += (page.slot for page in self._pages)

    async def append(self, data: bytes) -> bool:
        """Add bytes. Return False if they had to stay in memory."""
        file = self._file
        self._tail += data
        pages = [file.new_page() for _ in range(len(self._tail) // _PAGE_BYTES)]
        if not pages:
            return True
        size = len(pages) * _PAGE_BYTES
        try:
            if not file.is_open:
                async with file.opening:
                    await _in_thread(file.open)
            await _in_thread(partial(file.write, pages, bytes(self._tail[:size])))
        except OSError as error:
            _log.debug("spool_failed", error=str(error))
            return False
        self._pages += pages
        self._tail = self._tail[size:]
        return True

    async def take(self) -> bytes:
        """Remove and return the oldest bytes. Raises `DriveUnavailable`."""
        if not self._pages:
            data, self._tail = bytes(self._tail), bytearray()
            return data
        pages = [self._pages.popleft() for _ in range(min(len(self._pages), _PAGES_PER_READ))]
        try:
            return await _in_thread(partial(self._file.read, pages))
        except (OSError, crypto_errors.InvalidTag) as error:
            raise DriveUnavailable("the temporary file of an upload cannot be read") from error
        finally:
            self._file.free += (page.slot for page in pages)


async def _in_thread(work: Callable[[], T]) -> T:
    """Raises `TimeoutError`, which is an `OSError`, for a hung drive."""
    async with asyncio.timeout(_TIMEOUT_S):
        return await asyncio.get_running_loop().run_in_executor(_THREADS, work)
