"""Asynchronous WAL fsync without a thread: the kernel syncs the file and signals completion on a descriptor.

A thread that waits for the drive competes with a busy event loop for the GIL twice per commit. Linux can sync a file
asynchronously (`io_submit`), and the event loop polls for completion as it does for a socket.
"""

from __future__ import annotations

import asyncio
import os
import select
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

__all__ = ["KernelSync", "Synced", "WalSync"]

Synced = Callable[[OSError | None], None]
"""Hears that all that was written before is durable, or that nobody knows whether it is."""
_NEGATIVE: Final = 2**64
"""Added by the library to what is below zero."""


class WalSync(Protocol):
    """Syncs one file asynchronously, with at most one sync in flight."""

    def begin(self, done: Synced) -> None:
        """Sync what was written, and call back on the event loop. Raises `OSError`."""
        ...

    def close(self) -> None:
        """Give the file up; nothing may be under way."""
        ...


class KernelSync:
    """`WalSync` with Linux' asynchronous I/O. Use from one event loop."""

    def __init__(self, path: Path) -> None:
        """Open the file; raise `OSError` where the machine, or a container's rules, have no such thing. May take long."""
        # Not at the top: the package takes 50 ms to import, and nobody needs it until the server has started.
        try:
            from caio import linux_aio  # noqa: PLC0415 - see above
        except ImportError as error:  # the package is for Linux alone
            raise OSError("asynchronous I/O is not available") from error
        if linux_aio is None:
            raise OSError("asynchronous I/O is not available")
        self._operation = linux_aio.Operation.fdsync
        try:
            self._context = linux_aio.Context(1)
        except SystemError as error:  # how the library reports what the kernel refuses
            raise OSError(str(error)) from error
        self._descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._results: list[int] = []
        self._done: Synced | None = None
        try:
            self._try_out()
        except BaseException:
            os.close(self._descriptor)
            raise

    def begin(self, done: Synced) -> None:
        """See `WalSync`."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
            self._loop.add_reader(self._context.fileno, self._hear)
        self._done = done
        self._submit()

    def close(self) -> None:
        """See `WalSync`."""
        if self._loop is not None and not self._loop.is_closed():
            self._loop.remove_reader(self._context.fileno)
        os.close(self._descriptor)

    def _submit(self) -> None:
        operation = self._operation(self._descriptor)
        operation.set_callback(self._results.append)
        try:
            self._context.submit(operation)
        except Exception as error:  # the library has a class of its own for nearly every number
            raise OSError(str(error)) from error

    def _try_out(self) -> None:
        """Sync once and wait for it: some kernels and filesystems take other requests, and not this one."""
        self._submit()
        answers = select.poll()  # `select` takes no descriptor above 1023
        answers.register(self._context.fileno, select.POLLIN)
        while not self._results:
            answers.poll()
            self._collect()
        error = _error_of(self._results.pop())
        if error is not None:
            raise error

    def _hear(self) -> None:
        self._collect()
        # Not from within the library, which would only print an exception.
        if self._results and self._done is not None:
            done, self._done = self._done, None
            done(_error_of(self._results.pop()))

    def _collect(self) -> None:
        """Take note of what has ended; an interrupted call is made again."""
        with suppress(BlockingIOError):
            self._context.poll()
        while True:
            with suppress(InterruptedError):
                self._context.process_events()
                return


def _error_of(result: int) -> OSError | None:
    """Read what the kernel returned: 0, or the number of an error, below zero."""
    if result == 0:
        return None
    number = _NEGATIVE - result
    return OSError(number, os.strerror(number))
