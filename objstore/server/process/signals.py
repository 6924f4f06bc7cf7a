"""Signal handling for server shutdown and reload.

The first SIGTERM or SIGINT starts a graceful shutdown, and a second one exits immediately. SIGHUP triggers a reload, or a
graceful shutdown if the server's terminal was closed. In that case both the shell and the kernel send it, so a second SIGHUP has
no further effect. If the event loop stays blocked for `hung_s`, a shutdown ends the process without it.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import copy_context
from pathlib import Path
from threading import Timer
from typing import Final

import structlog

from objstore.operating_system import machine
from objstore.operating_system.child_processes import kill_children
from objstore.operating_system.hung_directories import (
    is_late,
    log_late_directories,
    responding,
    survey,
)
from objstore.runtime import timeouts
from objstore.server.process.terminal import StartTerminal
from objstore.server.process.watchdog import Watchdog

__all__ = [
    "EXIT_IN_ORDER",
    "EXIT_REQUESTS_CUT",
    "ShutdownSignals",
    "abandon_blocked_threads",
    "leave_hung_drives",
]

EXIT_IN_ORDER: Final = 0
EXIT_REQUESTS_CUT: Final = 1
UNDO_S: Final = 5.0
"""The time that a cancelled start has to close what it has opened. A hung directory must not keep the process alive."""
_POLL_S: Final = 0.1
_FLUSH_S: Final = 1.0
"""The time for writing the last lines of the log."""
_SIGNALLED: Final = 128
_HANDLED: Final = (*machine.STOP_SIGNALS, *machine.HANG_UP_SIGNALS)

_log = structlog.get_logger("objstore.serve")


async def leave_hung_drives(directories: Sequence[Path], exit_code: int) -> None:
    """Make the shutdown skip hung drives. If all hang, wait for one. End the process if the shutdown remains blocked.

    Every acknowledged write is durable already.
    """
    await asyncio.to_thread(survey, directories, needed=1)
    log_late_directories()
    _exit_if_still_late(directories, exit_code, after_s=timeouts.current.hung_s)
    while any(map(is_late, responding(directories))):  # noqa: ASYNC110 - a mount sends no event
        await asyncio.sleep(_POLL_S)


def abandon_blocked_threads(directories: Sequence[Path], exit_code: int) -> None:
    """Call this when the node has closed. The interpreter's exit would wait for the threads that a hung drive blocks."""
    _exit_if_still_late(directories, exit_code, after_s=_FLUSH_S)


def _exit_if_still_late(directories: Sequence[Path], exit_code: int, *, after_s: float) -> None:
    def check() -> None:
        if any(map(is_late, directories)):
            kill_children()
            os._exit(exit_code)

    if any(map(is_late, directories)):
        timer = Timer(after_s, check)
        timer.daemon = True
        timer.start()


class ShutdownSignals:
    """Records a shutdown request, and cancels a startup that is in progress. Create it in the task that runs the startup."""

    def __init__(self) -> None:
        self.shutdown_requested = asyncio.Event()
        self._is_ending = False
        """Like `shutdown_requested`, but also set while the event loop is blocked."""
        self._starting_task = asyncio.current_task()

    def mark_started(self) -> None:
        """Record that the start is complete. From now on, a signal cancels nothing, and only sets `shutdown_requested`."""
        self._starting_task = None

    @contextmanager
    def handling(
        self, reload: Callable[[], None], reject_requests: Callable[[], None]
    ) -> Iterator[None]:
        """Handle signals during the block. While the event loop is blocked, a thread calls `reject_requests` repeatedly."""
        loop = asyncio.get_running_loop()
        terminal = StartTerminal()
        context = copy_context()

        def on_hang_up() -> None:
            if terminal.was_closed():
                self._request_shutdown()
            else:
                reload()

        def on_signal(number: int) -> None:
            """Pass a signal from the watchdog's thread to the event loop."""
            if number in machine.HANG_UP_SIGNALS:
                loop.call_soon_threadsafe(on_hang_up, context=context)
            elif self._is_ending:
                os._exit(_SIGNALLED + number)  # Every acknowledged write is durable already.
            else:
                self._is_ending = True
                loop.call_soon_threadsafe(self._request_shutdown, context=context)

        def while_blocked() -> None:
            if self._is_ending:
                kill_children()
                os._exit(EXIT_REQUESTS_CUT)
            reject_requests()

        try:
            with Watchdog(_HANDLED, on_signal, while_blocked).running():
                yield
        finally:
            # A hangup must not interrupt the rest of the shutdown.
            for number in machine.HANG_UP_SIGNALS:
                signal.signal(number, signal.SIG_IGN)

    def _request_shutdown(self) -> None:
        if self.shutdown_requested.is_set():
            return
        self._is_ending = True
        self.shutdown_requested.set()
        if self._starting_task is not None:
            _log.info("start_given_up")
            self._starting_task.cancel()
            asyncio.get_running_loop().call_later(UNDO_S, os._exit, EXIT_IN_ORDER)
