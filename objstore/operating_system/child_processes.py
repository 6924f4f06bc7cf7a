"""The child processes of a running server.

uvloop starts a process with `fork`, which waits for all page faults and meanwhile stops every thread. A fault in the WAL index on
a hung drive would therefore stop the server. `subprocess` uses `vfork`, which copies no memory maps.

But a child also inherits all descriptors, and its parent waits until it has closed them. On FUSE and network filesystems, each
`close` waits for the filesystem's server. A node with such drives therefore calls `start_launcher` before it opens them.
"""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from queue import SimpleQueue
from threading import Thread
from typing import Any, BinaryIO, Final, NamedTuple

from objstore.operating_system import machine

__all__ = ["Child", "kill_children", "start_launcher"]

_POLL_S: Final = 0.1
_READ_BYTES: Final = 65_536
_RUNNING: Final[set[Child]] = set()


class _Launch(NamedTuple):
    command: Sequence[str]
    options: Mapping[str, Any]
    descriptors: Sequence[int]
    """The numbers that `options` refers to."""
    outcome: Future[subprocess.Popen[bytes]]


class _Launcher:
    """A thread with its own table of descriptors, which contains no file of a drive. Its children inherit that table.

    The thread never ends, because etcd stops together with the thread that has started it.
    """

    def __init__(self) -> None:
        """Raises `OSError` if the kernel cannot separate the table, and `RuntimeError` at a limit on threads."""
        self._sender, self._receiver = socket.socketpair(type=socket.SOCK_DGRAM)
        self._launches = SimpleQueue[_Launch]()
        has_started = Future[None]()
        Thread(target=self._run, args=(has_started,), name="launcher", daemon=True).start()
        has_started.result()

    def launch(
        self, command: Sequence[str], options: Mapping[str, Any], descriptors: Sequence[int]
    ) -> subprocess.Popen[bytes]:
        launch = _Launch(command, options, descriptors, Future())
        machine.send_descriptors(self._sender, b"x", descriptors)
        with ExitStack() as stack:
            # A finalizer on the thread would close a descriptor in the wrong table.
            if gc.isenabled():
                gc.disable()
                stack.callback(gc.enable)
            self._launches.put(launch)
            return launch.outcome.result()

    def _run(self, has_started: Future[None]) -> None:
        # A signal handler on this thread could not reach the descriptor that wakes the event loop.
        usual_mask = machine.set_signal_mask(signal.valid_signals())
        try:
            machine.separate_descriptors(keep=self._receiver.fileno())
        except OSError as error:
            has_started.set_exception(error)
            return
        has_started.set_result(None)
        while True:
            launch = self._launches.get()
            try:
                with ExitStack() as stack:
                    self._receive(launch.descriptors, stack)
                    # The child inherits the signal mask.
                    blocked = machine.set_signal_mask(usual_mask)
                    stack.callback(machine.set_signal_mask, blocked)
                    process = _popen(launch.command, launch.options)
                launch.outcome.set_result(process)
            except Exception as error:  # noqa: BLE001 - raised by the future
                launch.outcome.set_exception(error)

    def _receive(self, numbers: Sequence[int], stack: ExitStack) -> None:
        """Give the received descriptors the numbers that they have in the other threads, until the stack is closed."""
        _, received, _ = machine.receive_descriptors(self._receiver, 1, len(numbers))
        copies = []
        with ExitStack() as originals:
            for descriptor in received:
                originals.callback(os.close, descriptor)
            for descriptor in received:  # It may have the number that another one needs.
                copies.append(machine.duplicate_above(descriptor, max(numbers)))
                stack.callback(os.close, copies[-1])
        if len(copies) < len(numbers):
            raise OSError("too many open files")
        for copy, number in zip(copies, numbers, strict=True):
            stack.callback(os.close, os.dup2(copy, number, inheritable=False))


_launchers: Final[list[_Launcher]] = []


def start_launcher() -> None:
    """Keep later children from inheriting the files that this process opens from now on. This needs Linux 5.9."""
    if not _launchers:
        with suppress(OSError, RuntimeError):
            _launchers.append(_Launcher())


def _launch(
    command: Sequence[str], options: Mapping[str, Any], descriptors: Sequence[int]
) -> subprocess.Popen[bytes]:
    if _launchers:
        return _launchers[0].launch(command, options, descriptors)
    return _popen(command, options)


def _popen(command: Sequence[str], options: Mapping[str, Any]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)  # noqa: S603 - no shell


class _PipeReader:
    """Feeds a stream from a pipe.

    uvloop's `connect_read_pipe` closes the descriptor twice. The second close can hit a file that another thread has just opened.
    """

    def __init__(self, pipe: BinaryIO, stream: asyncio.StreamReader) -> None:
        self._pipe = pipe
        self._stream = stream
        self._loop = asyncio.get_running_loop()
        machine.set_blocking(pipe.fileno(), is_blocking=False)
        self._loop.add_reader(pipe.fileno(), self._read)

    def _read(self) -> None:
        with suppress(BlockingIOError):
            if data := os.read(self._pipe.fileno(), _READ_BYTES):
                self._stream.feed_data(data)
            else:
                self.close()

    def close(self) -> None:
        if not self._pipe.closed:
            self._loop.remove_reader(self._pipe.fileno())
            self._pipe.close()
            self._stream.feed_eof()


class Child:
    """A process without standard input. Raises `OSError`.

    `options` are those of `Popen`. The streams that they set to `PIPE` share one pipe, which feeds `output`.
    """

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        descriptors = [*options.get("pass_fds", ())]
        piped = [name for name in ("stdout", "stderr") if options.get(name) == subprocess.PIPE]
        with ExitStack() as on_failure, ExitStack() as stack:
            if piped:
                reading, writing = os.pipe()
                stack.callback(os.close, writing)
                self._pipe = on_failure.enter_context(os.fdopen(reading, "rb", buffering=0))
                options |= dict.fromkeys(piped, writing)
                descriptors.append(writing)
            process = _launch(command, options, descriptors)
            on_failure.pop_all()
        self._process = process
        self.pid, self.kill, self.terminate = process.pid, process.kill, process.terminate
        _RUNNING.add(self)
        self.returncode: int | None = None
        self.output = asyncio.StreamReader()
        self._loop, self._exited = asyncio.get_running_loop(), asyncio.Event()
        try:
            self._loop.add_reader(
                handle := machine.exit_descriptor(self.pid), self._on_exit, handle
            )
        except OSError:
            self._poll()

    def abandon(self) -> None:
        """Kill the process, and release its ports first. Not even SIGKILL ends a process while its drive hangs."""
        machine.release_ports(self.pid)
        self.kill()

    async def open_output(self) -> _PipeReader:
        """Feed `output` from the pipe, until the result is closed."""
        return _PipeReader(self._pipe, self.output)

    async def wait(self) -> int | None:
        await self._exited.wait()
        return self.returncode

    def _on_exit(self, handle: int) -> None:
        self._loop.remove_reader(handle)
        os.close(handle)
        self._poll()

    def _poll(self) -> None:
        self.returncode = self._process.poll()
        if self.returncode is None:
            self._loop.call_later(_POLL_S, self._poll)
        else:
            _RUNNING.discard(self)
            self._exited.set()


def kill_children() -> None:
    """Call this before an abrupt exit. A child that a hung drive blocks would keep its ports from the next start."""
    for child in tuple(_RUNNING):
        child.abandon()
