"""The watchdog: a thread that receives the process's signals, and notices when the event loop is blocked.

An unreplicated catalog is read and changed on the event loop (`objstore/metadata/DESIGN.md`), so its drive can block the loop
for as long as it hangs. Handlers that run on the loop would then miss every signal.
"""

from __future__ import annotations

import asyncio
import signal
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from threading import Event, Timer
from typing import Final

import structlog

from objstore.operating_system import machine
from objstore.runtime import timeouts
from objstore.runtime.tasks import supervised_thread

__all__ = ["Watchdog"]

_POLL_S: Final = 2.0
_SIGNALS_PER_READ: Final = 64

_log = structlog.get_logger("objstore.serve")


class Watchdog:
    """Create it on the event loop of the main thread. Both callbacks run on the watchdog's thread.

    `while_blocked` is called repeatedly once the loop has been blocked for `hung_s`. It should wait briefly.
    """

    def __init__(
        self,
        signals: Collection[signal.Signals],
        on_signal: Callable[[int], None],
        while_blocked: Callable[[], None],
    ) -> None:
        self._signals = signals
        self._on_signal = on_signal
        self._while_blocked = while_blocked
        self._loop = asyncio.get_running_loop()
        self._loop_has_run = Event()
        self._is_closed = False

    @contextmanager
    def running(self) -> Iterator[None]:
        """Replace the handlers of the signals during the block."""
        with ExitStack() as stack:
            receiver, sender = map(stack.enter_context, socket.socketpair())
            sender.setblocking(False)
            stack.callback(signal.set_wakeup_fd, signal.set_wakeup_fd(sender.fileno()))
            for number in self._signals:
                # The interpreter writes the number to `sender` at once, even if the handler cannot run.
                stack.callback(signal.signal, number, signal.signal(number, lambda *_: None))
                machine.restart_interrupted_calls(number)
            thread = supervised_thread(lambda: self._run(receiver), "watchdog")
            thread.start()
            try:
                yield
            finally:
                self._is_closed = True
                sender.send(b"\0")
                thread.join()

    def _run(self, receiver: socket.socket) -> None:
        while not self._is_closed:
            self._loop_has_run.clear()
            self._loop.call_soon_threadsafe(self._loop_has_run.set)
            if not self._loop_responds(receiver):
                self._stand_in(receiver)

    def _loop_responds(self, receiver: socket.socket) -> bool:
        """Count the waits instead of reading a clock, which also advances while the whole process is stopped."""
        waited_s = 0.0
        while waited_s < timeouts.current.hung_s:
            if not self._receive(receiver, _POLL_S):
                waited_s += _POLL_S
            if self._is_closed or self._loop_has_run.is_set():
                return True
        return False

    def _stand_in(self, receiver: socket.socket) -> None:
        hint = "check whether the drive that holds the catalog hangs"
        _log_aside(lambda: _log.error("server_blocked", hint=hint))
        while not (self._is_closed or self._loop_has_run.is_set()):
            self._while_blocked()
            self._receive(receiver, 0.0)
        _log_aside(lambda: _log.warning("server_unblocked"))

    def _receive(self, receiver: socket.socket, timeout_s: float) -> bool:
        """Handle the signals that arrive in time. Return whether there were any."""
        machine.take_over_signals(self._signals)
        receiver.settimeout(timeout_s)
        try:
            numbers = receiver.recv(_SIGNALS_PER_READ)
        except (TimeoutError, BlockingIOError):
            return False
        for number in numbers:
            if number in self._signals:
                self._on_signal(number)
        return True


def _log_aside(write: Callable[[], None]) -> None:
    """Log on another thread, because the log may be on the hung drive."""
    timer = Timer(0.0, write)
    timer.daemon = True
    with suppress(RuntimeError):  # A limit on threads.
        timer.start()
