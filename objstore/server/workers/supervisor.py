"""The supervisor of one worker: starts its process, serves its calls, and restarts it.

A worker is a new process of the same program, never a fork, because open SQLite files do not survive one. It inherits an RPC
socket, a shared page and the channel for its connections, and gets everything else by RPC. A worker that exits is restarted: at
once if it ran for a while, otherwise with exponential backoff.

Once an upgrade has replaced the program on disk, no worker is started, because it might not understand the main process.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field, replace
from itertools import count
from time import monotonic
from typing import Final

import structlog

from objstore.drive_management.drive_list import PublishedDirectory
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.observability.metrics import Metrics
from objstore.operating_system import machine
from objstore.operating_system.child_processes import Child
from objstore.rpc.framed_transport import FramedConnection, TransportLimits, connect
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.runtime.tasks import Changes, until_tick, wait_for_event
from objstore.server.workers.balancer import Balancer
from objstore.server.workers.channel import ChannelSender
from objstore.server.workers.drive_updates import GET_DIRECTORIES
from objstore.server.workers.messages import ASSIGNMENT, SERVING, Assignment
from objstore.server.workers.upgrade_detection import replacement

__all__ = ["START_S", "WorkerSetup", "WorkerSupervisor"]

PROGRAM: Final = "objstore.server.workers.entry"
START_S: Final = 120.0
"""The time limit of a worker's start. On a machine that has just booted, imports alone can take 30 seconds."""
STARTS_MAX: Final = 3
"""After this many failed starts in a row, the log reports that the worker cannot start."""
STABLE_S: Final = 10.0
PAUSE_S: Final = 0.2
PAUSE_S_MAX: Final = 60.0
REPLACED_S: Final = 10.0
"""The interval of checks of a replaced program, which the operator may restore."""
_EXIT_POLL_S: Final = 2.0

_log = structlog.get_logger("objstore.workers")


@dataclass(frozen=True, slots=True)
class WorkerSetup:
    """The parts of the main process that all supervisors share."""

    assignment: Assignment
    cluster_id: str
    router: Router
    """The methods that workers may call. More can be registered until the workers start."""
    page: SharedPage
    metrics: Metrics
    directories: Callable[[], list[PublishedDirectory]]
    forget: Callable[[str], None]
    """Called with the name of each worker process that has exited."""
    starts: Iterator[int] = field(default_factory=lambda: count(1))
    """Numbers the processes."""
    changes: Changes = field(default_factory=Changes)
    """Notified when a worker may need an update."""


class WorkerSupervisor:
    """One worker, across the restarts of its process."""

    def __init__(self, number: int, setup: WorkerSetup) -> None:
        self.number = number
        self.first_start = asyncio.Event()
        """Set once the worker serves or cannot start."""
        self.replaced_by = ""
        """The installed program, if it differs from the running one and keeps the worker from being started."""
        self._setup = setup
        self._stopping = asyncio.Event()
        self._process: Child | None = None
        self._connection: FramedConnection | None = None
        """Set once the current process serves."""
        self._has_exited = False

    @property
    def serving(self) -> FramedConnection | None:
        """The RPC connection, if the worker serves."""
        connection = self._connection
        return None if connection is None or connection.closed.is_set() else connection

    @property
    def is_down(self) -> bool:
        """Whether the worker has exited and does not serve again yet."""
        return self._has_exited and self.serving is None

    async def run(self, balancer: Balancer) -> None:
        """Keep the worker running until `stop_restarting`."""
        pause_s, failed_starts = 0.0, 0
        while not self._stopping.is_set():
            if await self._is_replaced() or self._stopping.is_set():
                continue
            begun_s = monotonic()
            try:
                code = await self._run_process(balancer)
                failed_starts = 0 if self._connection else failed_starts + 1
            finally:
                self.kill()  # After a failure of this task, its restart launches a new process.
                self._connection, self._has_exited = None, True
                self._setup.metrics.retire(str(self.number))
            if self._stopping.is_set():
                return
            is_short = monotonic() - begun_s < STABLE_S
            pause_s = min(PAUSE_S_MAX, max(PAUSE_S, 2 * pause_s)) if is_short else 0.0
            _log.warning("worker_ended", worker=self.number, code=code, starts_again_s=pause_s)
            if failed_starts == STARTS_MAX:
                hint = "the other processes serve; see the messages above, or use --workers 1"
                _log.error("worker_cannot_start", worker=self.number, hint=hint)
                self.first_start.set()
            await wait_for_event(self._stopping, pause_s)

    def stop_restarting(self) -> None:
        """Start no further process, and kill one that is still starting."""
        self._stopping.set()
        if self._connection is None:
            self.kill()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()

    async def exited(self) -> None:
        """Wait until the process has exited, or until a hung drive blocks its exit. It runs no more code in either case."""
        process = self._process
        while process is not None and not await _exits(process, until_tick(_EXIT_POLL_S)):
            if machine.is_exiting(process.pid):
                await _exits(process, _EXIT_POLL_S)
                return

    async def _is_replaced(self) -> bool:
        """Return whether the program was replaced. If it was, wait before returning."""
        before, self.replaced_by = self.replaced_by, await asyncio.to_thread(replacement)
        if self.replaced_by:
            if self.replaced_by != before:
                cause = f"restart the server: {self.replaced_by} is installed"
                _log.error("worker_not_started", worker=self.number, cause=cause)
            self.first_start.set()
            await wait_for_event(self._stopping, REPLACED_S)
        return bool(self.replaced_by)

    async def _run_process(self, balancer: Balancer) -> str:
        """Run one process until it exits. Return its exit code, or why it could not be started."""
        setup, start = self._setup, next(self._setup.starts)
        name = f"worker-{self.number}-{start}"
        with ExitStack() as stack:
            try:
                channel = stack.enter_context(closing(ChannelSender()))
                ours, theirs = map(stack.enter_context, socket.socketpair())
                descriptors = (theirs.fileno(), setup.page.descriptor, *channel.descriptors)
                command = (
                    sys.executable,
                    "-P",  # A file in the working directory must not shadow a module.
                    *("-m", PROGRAM, setup.cluster_id, name),
                    *map(str, (os.getpid(), *descriptors)),
                )
                self._process = process = Child(command, pass_fds=descriptors)
            except OSError as error:
                return str(error)
            theirs.close()
            stack.callback(setup.forget, name)
            stack.callback(balancer.remove, channel)
            if self._stopping.is_set():
                self.kill()
            await self._serve(ours, start, process.pid, lambda: balancer.add(channel))
            return "blocked in its exit" if process.returncode is None else str(process.returncode)

    async def _serve(
        self, link: socket.socket, start: int, pid: int, on_serving: Callable[[], None]
    ) -> None:
        """Serve the calls of the process until it exits. Kill it if the handshake fails."""

        async def assignment(_request: None) -> Assignment:
            return _numbered(self._setup.assignment, start)

        async def directories(_request: None) -> list[PublishedDirectory]:
            return self._setup.directories()

        async def admit(_request: None) -> None:
            """An error makes the worker exit."""
            if replaced_by := await asyncio.to_thread(replacement):
                raise Unavailable("the program was replaced", by=replaced_by)
            if self._stopping.is_set():
                raise Unavailable("the server is shutting down")
            self._connection = connection
            on_serving()
            self._setup.changes.notify()
            _log.info("worker_serves", worker=self.number, pid=pid)
            self.first_start.set()

        router = self._setup.router.copy()
        router.register(ASSIGNMENT, assignment)
        router.register(GET_DIRECTORIES, directories)
        router.register(SERVING, admit)
        link.setblocking(False)
        try:
            async with connect(
                link,
                router.handle,
                cluster_id=self._setup.cluster_id,
                name="owner",
                limits=TransportLimits(handshake_s=START_S),
            ) as connection:
                await self.exited()
        except ObjstoreError:
            self.kill()
            await self.exited()


async def _exits(process: Child, timeout_s: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await process.wait()
    return process.returncode is not None


def _numbered(assignment: Assignment, start: int) -> Assignment:
    """Give a process its own host ID, whose first four bytes begin its request IDs."""
    first = (int.from_bytes(assignment.host_id[:4], "big") + start) % 2**32
    return replace(assignment, host_id=first.to_bytes(4, "big") + assignment.host_id[4:])
