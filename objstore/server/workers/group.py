"""The worker group: the main process starts, supervises, serves and stops its worker processes.

A worker is a new process of the same program, never a fork, because open SQLite files do not survive one. It inherits an RPC
socket, a shared page and the channel for its connections, and gets everything else by RPC. A worker that exits is restarted: at
once if it ran for a while, otherwise with exponential backoff. It exits by itself if the main process is gone.

The server does not depend on its workers: the remaining processes serve in place of one that is missing.

Once an upgrade has replaced the program on disk, no worker is started, because it might not understand the main process. The
others continue, and the log, the metrics and `ready` ask for a restart.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from time import monotonic
from types import TracebackType
from typing import Final, Self

import structlog

from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.drives.published import PublishedDirectory
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.observability.metrics import Metrics
from objstore.rpc.framed_transport import FramedConnection, TransportLimits, connect
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.http.listener import Listener
from objstore.server.workers.balancer import Balancer
from objstore.server.workers.channel import ChannelSender
from objstore.server.workers.drive_updates import GET_DIRECTORIES, SET_DIRECTORIES
from objstore.server.workers.messages import (
    ASSIGNMENT,
    COUNTS,
    DRAIN,
    RELOAD,
    SERVING,
    Assignment,
    NodePlace,
)
from objstore.server.workers.program import replacement
from objstore.tasks import background

__all__ = ["WorkerGroup", "WorkerSetup"]

PROGRAM: Final = "objstore.server.workers.entry"
START_S: Final = 120.0
"""A machine that has just booted is busy: a process may take half a minute to load."""
STARTS_MAX: Final = 3
"""After this many failed starts in a row, the group reports that a worker cannot start."""
STABLE_S: Final = 10.0
PAUSE_S: Final = 0.2
PAUSE_S_MAX: Final = 60.0
LOOK_EVERY_S: Final = 0.1
"""How often the drives are looked at for news."""
REPLACED_S: Final = 10.0
"""How often a program that was replaced is looked at again: somebody may put it back."""
EXIT_S: Final = 5.0
"""How long a worker may take to exit before it is killed."""

_log = structlog.get_logger("objstore.workers")


class _Slot:
    """One of the workers asked for, through all its lives."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.start = 0
        """Which start of the group this is the life of: no two share one."""
        self.name = ""
        self.pause_s = 0.0
        """The delay before the next start."""
        self.failed_starts = 0
        self.has_exited = False
        self.missed_reload = False
        """The certificate changed while the worker was starting, possibly after it had read the files."""
        self.process: asyncio.subprocess.Process | None = None
        self.connection: FramedConnection | None = None
        self.replaced_by = ""
        """What is installed instead of the running program, which keeps the worker from being started."""

    @property
    def serving(self) -> FramedConnection | None:
        """The connection of a worker that serves."""
        connection = self.connection
        return None if connection is None or connection.closed.is_set() else connection


@dataclass(frozen=True, slots=True)
class WorkerSetup:
    """What the group tells its workers."""

    settings: Settings
    root_keys: RootKeys
    host_id: bytes
    cluster_id: str
    directories: Callable[[], list[PublishedDirectory]]
    is_replicated: bool = False
    """The catalogue is."""
    forget: Callable[[str], None] = lambda _: None
    """Told the name of each worker that ended."""
    place: NodePlace | None = None
    """Of this node among others."""


class WorkerGroup:
    """All workers of a node. An async context manager, in which `start` launches them."""

    def __init__(
        self,
        setup: WorkerSetup,
        router: Router,
        metrics: Metrics,
        page: SharedPage,
    ) -> None:
        """Methods for the workers can be registered with `router` until the group is entered."""
        self._setup = setup
        self._page = page
        self.router = router
        self._metrics = metrics
        self._slots = [_Slot(number) for number in range(1, setup.settings.workers)]
        self._starts = 0
        self._balancer: asyncio.Future[Balancer] = asyncio.get_running_loop().create_future()
        self._ending = asyncio.Event()
        self._news = asyncio.Event()
        self._reload = asyncio.Event()
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._stack.enter_async_context(background(self._run))
        self._stack.push_async_callback(self._end)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stack.__aexit__(kind, error, trace)

    def start(self, listener: Listener) -> None:
        """See `objstore.server.serve.Workers`."""
        balancer = Balancer(listener, self._setup.settings.listen.connections_max)
        listener.dispatch = balancer.dispatch
        self._balancer.set_result(balancer)

    async def started(self) -> None:
        """See `objstore.server.serve.Workers`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(START_S):
                while not all(
                    slot.serving or slot.replaced_by or slot.failed_starts >= STARTS_MAX
                    for slot in self._slots
                ):
                    self._news.clear()
                    await self._news.wait()

    def down(self) -> int:
        """Return the number of workers that have exited and do not serve again yet."""
        return sum(slot.has_exited and slot.serving is None for slot in self._slots)

    def replaced_by(self) -> str:
        """Return the installed program that keeps a worker from being started, or an empty string."""
        return next((slot.replaced_by for slot in self._slots if slot.replaced_by), "")

    def notice(self) -> str:
        """Return what the operator should know about the workers, or an empty string."""
        if found := self.replaced_by():
            return f"restart the server: {found} is installed"
        down = self.down()
        return f"{down} of {len(self._slots)} worker processes are down" if down else ""

    async def gather(self) -> None:
        """Copy the counts of all workers into the metrics. A worker that does not respond keeps its last ones."""
        await asyncio.gather(*(self._gather(*worker) for worker in self.serving().items()))

    async def _gather(self, connection: FramedConnection, slot: _Slot) -> None:
        """Not a broadcast: counts that wait for a slow worker could overwrite those of a later scrape."""
        with suppress(ObjstoreError):
            counts = await COUNTS.call(connection, None)
            if slot.serving is connection:
                self._metrics.take(str(slot.number), counts)

    def serving(self) -> dict[FramedConnection, _Slot]:
        """Return the workers that serve, by their connection."""
        return {slot.serving: slot for slot in self._slots if slot.serving is not None}

    def reload_certificates(self) -> None:
        """See `objstore.server.serve.Workers`."""
        for slot in self._slots:
            slot.missed_reload = slot.connection is None
        self._reload.set()

    async def drain(self, deadline_s: float) -> int:
        """See `objstore.server.serve.Workers`."""
        self._stop_starting()
        workers = self.serving()
        results = await DRAIN.broadcast(workers, deadline_s, timeout_s=deadline_s + DRAIN.timeout_s)
        for connection in results.errors:
            _log.warning("worker_not_drained", worker=workers[connection].number)
        return sum(results.responses.values())

    async def _run(self) -> None:
        balancer = await self._balancer
        async with asyncio.TaskGroup() as group:
            for loop in (balancer.run, self._publish_directories, self._forward_reloads):
                group.create_task(loop())
            for slot in self._slots:
                group.create_task(self._keep(slot))

    # --- one worker

    async def _keep(self, slot: _Slot) -> None:
        """Keep a worker running until the group ends."""
        while not self._ending.is_set():
            if await self._is_replaced(slot) or self._ending.is_set():
                continue
            self._starts += 1
            slot.start = self._starts
            slot.name = f"worker-{slot.number}-{slot.start}"
            begun_s = monotonic()
            code = await self._live(slot)
            self._setup.forget(slot.name)
            slot.failed_starts = 0 if slot.connection else slot.failed_starts + 1
            slot.connection, slot.has_exited = None, True
            self._metrics.retire(str(slot.number))
            if self._ending.is_set():
                return
            is_short = monotonic() - begun_s < STABLE_S
            slot.pause_s = min(PAUSE_S_MAX, max(PAUSE_S, 2 * slot.pause_s)) if is_short else 0.0
            _log.warning("worker_ended", worker=slot.number, code=code, starts_again_s=slot.pause_s)
            if slot.failed_starts == STARTS_MAX:
                _log.error(
                    "worker_cannot_start",
                    worker=slot.number,
                    hint="the other processes serve; see the messages above, or start with --workers 1",
                )
            self._news.set()
            await self._pause(slot.pause_s)

    async def _pause(self, seconds: float) -> None:
        """Wait; the end of the group ends it."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._ending.wait()

    async def _is_replaced(self, slot: _Slot) -> bool:
        """Tell, after a while, whether another program is installed than the one that runs."""
        before, slot.replaced_by = slot.replaced_by, await asyncio.to_thread(replacement)
        if slot.replaced_by:
            if slot.replaced_by != before:
                _log.error("worker_not_started", worker=slot.number, cause=self.notice())
            self._news.set()
            await self._pause(REPLACED_S)
        return bool(slot.replaced_by)

    async def _live(self, slot: _Slot) -> str:
        """Run one process to its end; return its exit code, or why it could not be started."""
        with ExitStack() as stack:
            try:
                channel = stack.enter_context(closing(ChannelSender()))
                ours, theirs = map(stack.enter_context, socket.socketpair())
                descriptors = (theirs.fileno(), self._page.descriptor, *channel.descriptors)
                slot.process = await asyncio.create_subprocess_exec(
                    sys.executable,
                    "-P",  # A file in the working directory must not shadow a module.
                    *("-m", PROGRAM, self._setup.cluster_id, slot.name),
                    *map(str, (os.getpid(), *descriptors)),
                    stdin=asyncio.subprocess.DEVNULL,
                    pass_fds=descriptors,
                )
            except OSError as error:
                return str(error)
            theirs.close()
            ours.setblocking(False)
            stack.callback(self._balancer.result().remove, channel)
            if self._ending.is_set():
                _kill(slot.process)
            await self._serve(slot, ours, slot.process, channel)
            return str(await slot.process.wait())

    async def _serve(
        self,
        slot: _Slot,
        ours: socket.socket,
        process: asyncio.subprocess.Process,
        channel: ChannelSender,
    ) -> None:
        """Serve a worker until it exits. Kill it if the handshake fails."""

        async def assignment(_request: None) -> Assignment:
            return self._assignment(slot.start)

        async def directories(_request: None) -> list[PublishedDirectory]:
            return self._setup.directories()

        router = self.router.copy()
        router.register(ASSIGNMENT, assignment)
        router.register(GET_DIRECTORIES, directories)
        try:
            async with connect(
                ours,
                router.handle,
                cluster_id=self._setup.cluster_id,
                name="owner",
                limits=TransportLimits(handshake_s=START_S),
            ) as connection:
                admit = partial(self._admit, slot, connection, channel, process.pid)
                router.register(SERVING, lambda _: admit())
                await process.wait()
        except ObjstoreError:
            _kill(process)

    async def _forward_reloads(self) -> None:
        """Errors are ignored: a worker that is gone reads the certificate when it restarts."""
        while True:
            await self._reload.wait()
            self._reload.clear()
            await RELOAD.broadcast(self.serving(), None)

    async def _publish_directories(self) -> None:
        """Send each change of the drives to every worker. Kill a worker that does not respond."""
        applied: dict[FramedConnection, list[PublishedDirectory]] = {}
        while not self._ending.is_set():
            current, workers = self._setup.directories(), self.serving()
            applied = {one: current for one in workers if applied.get(one) == current}
            if behind := workers.keys() - applied:
                responses, errors = await SET_DIRECTORIES.broadcast(behind, current)
                applied |= {one: current for one, is_complete in responses.items() if is_complete}
                for connection in errors:
                    slot = workers[connection]
                    if slot.connection is connection and slot.process is not None:
                        _log.warning("worker_does_not_follow", worker=slot.number)
                        _kill(slot.process)
            await asyncio.sleep(LOOK_EVERY_S)

    # --- RPC handlers

    async def _admit(
        self, slot: _Slot, connection: FramedConnection, channel: ChannelSender, pid: int
    ) -> None:
        """Count a worker as serving. An error makes it exit."""
        if replaced_by := await asyncio.to_thread(replacement):
            raise Unavailable("the program was replaced", by=replaced_by)
        if self._ending.is_set():
            raise Unavailable("the server is shutting down")
        slot.connection = connection
        self._balancer.result().add(channel)
        if slot.missed_reload:
            self.reload_certificates()
        _log.info("worker_serves", worker=slot.number, pid=pid)
        self._news.set()

    def _assignment(self, start: int) -> Assignment:
        """Return what a worker is told. Request ids begin with the first bytes of its host id: no two starts share them."""
        setup = self._setup
        first = (int.from_bytes(setup.host_id[:4], "big") + start) % 2**32
        host_id = first.to_bytes(4, "big") + setup.host_id[4:]
        return Assignment(
            setup.settings, setup.root_keys, host_id, setup.is_replicated, setup.place
        )

    # --- the group

    def _stop_starting(self) -> None:
        """Pass on no more connections, start no more workers, and kill those that are starting."""
        self._ending.set()
        if self._balancer.done():
            self._balancer.result().close()
        for slot in self._slots:
            if slot.process is not None and slot.connection is None:
                _kill(slot.process)

    async def _end(self) -> None:
        """Stop the remaining workers. One that serves exits by itself when its connection closes."""
        self._stop_starting()
        for connection in self.serving():
            connection.close()
        processes = [slot.process for slot in self._slots if slot.process is not None]
        with suppress(TimeoutError):
            async with asyncio.timeout(EXIT_S):
                for process in processes:
                    await process.wait()
        for process in processes:
            _kill(process)


def _kill(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            process.kill()
