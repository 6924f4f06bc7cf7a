"""The life of a server: runs one node in this process, from its start to its exit code.

This file reads from top to bottom in the order of that life:

    `run`                       1. prepare the process
    `_Server.__init__`          2. bind the ports
    `_Server.serve`             3. answer health checks, and hold all other requests
                                4. open the node (`objstore.server.node`)
                                5. serve requests until a signal arrives
    `_Server._finish_start`     6. meanwhile, start the workers and print the banner
    `_Server._drain`            7. tell load balancers that the server is about to stop
                                8. close the ports, and let the requests in flight finish
    `_Server.serve`             9. close the node, in the reverse order of its opening

SIGTERM, SIGINT and the closing of the server's terminal begin the shutdown. During step 4, they cancel the start. A second signal
exits immediately, which loses no acknowledged data.

Exit codes: 0 clean shutdown, also during startup; 1 requests were aborted at the drain deadline, or the event loop was
blocked; 2 startup error; 128+n immediate exit on the second signal n.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

import structlog

from objstore.config.addresses import host_names, parse_address
from objstore.config.oidc import role_notices
from objstore.config.platforms import platform_notices
from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.config.sockets import bind
from objstore.config.volumes import volume_of
from objstore.drive_management.file_limit import fit_connections, raise_file_limit
from objstore.model.instant import Clock
from objstore.model.startup import StartupError
from objstore.observability.metrics import Metrics
from objstore.observability.readiness import NodeState, Readiness, health_app
from objstore.operating_system import machine
from objstore.operating_system.child_processes import start_launcher
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import hangs
from objstore.runtime.lazy_imports import MAIN_PROCESS_MODULES, REQUEST_MODULES, preload
from objstore.runtime.tasks import SUPERVISOR, Loop, TaskScope, background, supervised
from objstore.scheduling.memory import BUDGET
from objstore.server.banner import banner, ready_event
from objstore.server.console.lazy import LazyConsole
from objstore.server.console.port import ConsolePort
from objstore.server.http.blocked import reject_waiting
from objstore.server.http.certificate import ServerCertificate
from objstore.server.http.listener import AsgiApp, Listener
from objstore.server.http.startup_gate import StartupGate
from objstore.server.library_notices import library_notices
from objstore.server.process.allocator import keep_freed_memory, settle_objects
from objstore.server.process.event_loop import new_event_loop
from objstore.server.process.memory_plan import plan_memory
from objstore.server.process.resource_limits import limit_notices, require_threads
from objstore.server.process.signals import (
    EXIT_IN_ORDER,
    EXIT_REQUESTS_CUT,
    ShutdownSignals,
    abandon_blocked_threads,
    leave_hung_drives,
)
from objstore.server.process.supervisor import Supervisor
from objstore.server.workers.count import ProcessCount, choose_process_count
from objstore.storage.scratch_folder import ScratchFolder

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup

__all__ = ["OpenNode", "ServedNode", "run"]

_PRELOAD_DELAY_S: Final = 3.0
"""This delay keeps 0.5 seconds of imports from competing with the first requests and with starting workers."""

_log = structlog.get_logger("objstore.serve")


class ServedNode(Protocol):
    """The interface that the server lifecycle needs from an open node. The composition root provides it."""

    @property
    def app(self) -> AsgiApp: ...

    @property
    def readiness(self) -> Readiness:
        """The source of `/_/health/ready`. The server marks it when draining begins."""
        ...

    @property
    def root_keys(self) -> RootKeys: ...

    @property
    def notices(self) -> tuple[str, ...]:
        """Lines for the start banner."""
        ...

    @property
    def metrics(self) -> Metrics: ...

    @property
    def clock(self) -> Clock: ...

    @property
    def console(self) -> LazyConsole: ...

    @property
    def workers(self) -> WorkerGroup | None:
        """None if there are no worker processes."""
        ...


OpenNode = Callable[[Settings, Readiness], AbstractAsyncContextManager[ServedNode]]
"""Opens a node for the length of a block. It reports its progress to the `Readiness`, which health checks read meanwhile."""


@dataclass(frozen=True, kw_only=True)
class _Launch:
    """What `run` passes on to the server, besides the settings."""

    process_count: ProcessCount
    limit_notices: Sequence[str]
    """Lines for the banner about the limits of this machine and this process."""
    announce: Callable[[str], None]
    started_s: float


def run(
    settings: Settings,
    open_node: OpenNode,
    *,
    announce: Callable[[str], None],
    started_s: float | None = None,
) -> int:
    """Serve until a signal arrives, and return the exit code. Raises `StartupError` if the server cannot start.

    `announce` prints the banner. `started_s` is the monotonic time from which the banner counts the duration of the start.
    """
    if started_s is None:
        started_s = time.monotonic()

    # 1. Prepare the process.
    if machine.LACKING and machine.is_linux():
        _log.info("machine_lacks", what=", ".join(machine.LACKING))
    settings, notices = _fit_to_limits(settings)
    keep_freed_memory()
    require_threads(len(settings.storage.all_dirs))
    process_count = choose_process_count(settings)
    if settings.cluster.join or process_count.processes > 1:
        _prepare_children(settings.storage.all_dirs)
    settings = replace(settings, workers=process_count.processes)
    launch = _Launch(
        process_count=process_count, limit_notices=notices, announce=announce, started_s=started_s
    )

    async def serve(complete_settings: Settings) -> int:
        return await _Server(complete_settings, launch).serve(open_node)

    with (
        _with_data_directory(settings) as complete_settings,
        asyncio.Runner(loop_factory=new_event_loop) as runner,
    ):
        return runner.run(serve(complete_settings))


class _Server:
    """The ports of a node, and everything else that lasts from before the node opens until after it has closed."""

    def __init__(self, settings: Settings, launch: _Launch) -> None:
        """Create this in the task that calls `serve`, because it sets context variables for that task."""
        self._launch = launch
        self._certificate = ServerCertificate(settings)

        # 2. Bind the ports. This comes before any data directory is opened, so a port that is in use changes nothing.
        self._settings, self._sockets, self._console_port = _bind_ports(settings)

        self._readiness = _new_readiness(launch.process_count)
        self._startup_metrics = Metrics(labels_workers=launch.process_count.is_explicit)
        self._gate = _startup_gate(self._settings, self._readiness, self._startup_metrics)
        BUDGET.set(plan_memory(self._settings))
        self._listener = Listener(self._gate, self._settings.listen, tls=self._certificate.context)
        self._systemd = Supervisor.from_environment(os.environ)
        SUPERVISOR.set(self._readiness.tasks)
        self._node: ServedNode | None = None
        """None until the node serves requests."""

    async def serve(self, open_node: OpenNode) -> int:
        """Open the node, serve it until a signal arrives, and close it. Return the exit code."""
        signals = ShutdownSignals()
        reject_requests = partial(reject_waiting, self._sockets, self._certificate.context)
        with signals.handling(self._reload, reject_requests):
            # 3. Answer health checks, because a recovery can take minutes. The gate holds all other requests.
            await self._listener.start(self._sockets)
            try:
                async with AsyncExitStack() as stack:
                    # 4. Open the node. A signal cancels this step.
                    async with self._port_loops():
                        node = await stack.enter_async_context(
                            open_node(self._settings, self._readiness)
                        )
                    signals.mark_started()

                    # 5. Serve requests until a signal arrives.
                    await self._route_requests_to(node)
                    watch_certificate = partial(self._certificate.watch, self._reload)
                    async with self._port_loops(watch_certificate):
                        async with background(partial(self._finish_start, node)):
                            await signals.shutdown_requested.wait()
                        exit_code = await self._drain(node)
                    # 9. The end of this block closes the node.
            except asyncio.CancelledError:
                if signals.shutdown_requested.is_set():
                    return EXIT_IN_ORDER  # A signal has cancelled the start.
                raise
            except StartupError:
                # Requests that the gate holds must not be logged after the error.
                await self._listener.drain(0.0)
                raise
        abandon_blocked_threads(self._settings.storage.all_dirs, exit_code)
        return exit_code

    async def _route_requests_to(self, node: ServedNode) -> None:
        """Pass the held requests and all new ones to the node, and open the console's port."""
        self._gate.open(node.app)
        self._readiness.remove_check("requests")
        self._listener.hand_over(node.app)
        if self._settings.cluster.join:
            self._listener.use_clock(node.clock)
        await self._console_port.start(node.console, self._certificate.context)
        settle_objects()
        self._node = node

    async def _finish_start(self, node: ServedNode) -> None:
        """Do the part of the start for which requests do not wait."""
        launch = self._launch
        notices = [
            *node.notices,
            *launch.process_count.notices(),
            *launch.limit_notices,
            *self._console_port.notices,
            *role_notices(self._settings.access.oidc_providers),
            *self._certificate.publish_expiry(node.metrics),
            *library_notices(self._settings.listen),
        ]

        # 6. Start the workers and print the banner. The main process serves alone until the workers are up.
        # The banner and the readiness check wait for them only if the operator has chosen their number.
        if node.workers is not None:
            node.workers.start(self._listener, divides_limit=not launch.process_count.is_explicit)
            if launch.process_count.is_explicit:
                await node.workers.started()
                node.readiness.remove_check("workers")
        launch.announce(_banner(self._settings, node.root_keys, notices, launch.started_s))
        self._systemd.say_ready()

        console = node.console if self._console_port.address else None
        await _preload(self._startup_metrics, console)

    async def _drain(self, node: ServedNode) -> int:
        """Stop accepting requests, and wait for those in flight. Return the exit code."""
        listen = self._settings.listen
        deadline_s = listen.drain_deadline_s

        # 7. Fail the readiness check, and keep serving for as long as load balancers need to notice.
        self._systemd.say_stopping(listen.drain_delay_s + deadline_s)
        if listen.drain_delay_s:
            node.readiness.announce_drain()
            _log.info("drain_announced", delay_s=listen.drain_delay_s)
            await asyncio.sleep(listen.drain_delay_s)

        # 8. Close the ports, in all processes at the same time. A request that outlasts the deadline is aborted.
        node.readiness.begin_drain()
        _log.info("drain_started", requests=self._listener.requests, deadline_s=deadline_s)
        drains = [self._listener.drain(deadline_s), self._console_port.drain(deadline_s)]
        if node.workers is not None:
            drains.append(node.workers.drain(deadline_s))
        aborted_count = sum(await asyncio.gather(*drains))
        _log.info("drain_ended", requests_cut=aborted_count)

        exit_code = EXIT_REQUESTS_CUT if aborted_count else EXIT_IN_ORDER
        await leave_hung_drives(self._settings.storage.all_dirs, exit_code)
        return exit_code

    def _port_loops(self, *further_loops: Loop) -> TaskScope:
        """Return a scope with the loops that enforce the timeouts of both ports, and that tell systemd to keep waiting."""
        scope = supervised(self._listener.sweep)
        # Each of these returns at once if its feature is not configured.
        optional_loops = (self._console_port.sweep, self._systemd.keep_told, *further_loops)
        return scope.add(*optional_loops, may_return=True)

    def _reload(self) -> None:
        """Read the certificate again, in all processes. SIGHUP and a change of its files cause this."""
        with self._systemd.reloading():
            self._certificate.reload()
            if self._node is None:
                return
            self._certificate.publish_expiry(self._node.metrics)
            if self._node.workers is not None:
                self._node.workers.reload_certificates()


def _fit_to_limits(settings: Settings) -> tuple[Settings, list[str]]:
    """Raise the limit on open files, and lower `connections_max` if that is not enough. Also return lines for the banner."""
    notices = [*platform_notices(), *limit_notices()]
    fitted = fit_connections(settings)
    connections_max = fitted.listen.connections_max
    if fitted is not settings:
        notices.append(
            f"Connections   at most {connections_max}, to fit the limit on open files (ulimit -n, LimitNOFILE=)"
        )
    raise_file_limit(connections_max, len(fitted.storage.all_dirs))
    return fitted, notices


def _prepare_children(directories: Sequence[Path]) -> None:
    """Make sure that etcd and the workers can start while a drive hangs. A local filesystem never blocks their start."""
    for directory in directories:
        volume = volume_of(directory)
        with contextlib.suppress(OSError):
            if hangs(volume) or machine.reports_errors_at_sync(_nearest_existing(volume)):
                start_launcher()


def _nearest_existing(directory: Path) -> Path:
    """Return the directory, or its nearest parent if it does not exist yet."""
    return next(path for path in (directory, *directory.absolute().parents) if path.exists())


@contextlib.contextmanager
def _with_data_directory(settings: Settings) -> Iterator[Settings]:
    """Yield the settings. If development mode has no data directory, add a temporary one that is deleted after the block."""
    if settings.storage.dirs or not settings.dev:
        yield settings
        return
    with ScratchFolder() as directory:
        yield replace(settings, storage=replace(settings.storage, dirs=(directory,)))


def _bind_ports(settings: Settings) -> tuple[Settings, list[socket.socket], ConsolePort]:
    """Bind both ports. The returned settings have the actual addresses, and no console address if that port is in use."""
    address = parse_address(settings.listen.address)
    sockets = bind(address)
    console = ConsolePort(settings.listen)
    bound = str(address._replace(port=sockets[0].getsockname()[1]))
    listen = replace(settings.listen, address=bound, console_address=console.address)
    return replace(settings, listen=listen), sockets, console


def _new_readiness(process_count: ProcessCount) -> Readiness:
    """Return the readiness of a server. The start removes each of these checks when its step is done."""
    readiness = Readiness()

    def held_requests() -> str:
        """Keep the server unready between the opening of the node and the release of the requests that the gate holds."""
        return "held until the start has finished" if readiness.state is NodeState.READY else ""

    readiness.add_check("requests", held_requests)
    if process_count.is_explicit and process_count.processes > 1:
        readiness.add_check("workers", lambda: "starting")
    return readiness


def _startup_gate(settings: Settings, readiness: Readiness, metrics: Metrics) -> StartupGate:
    """Return the application that serves the S3 port until the node is open. It has no facts about the cluster yet."""
    health_pages = health_app(
        readiness=readiness,
        metrics=metrics,
        clock=SystemClock(),
        cluster=lambda: {},  # noqa: PIE807 - `dict` would read as a type
    )
    return StartupGate(
        health_pages,
        host_names(settings.listen, machine=socket.gethostname()),
        protects_metrics=settings.log.metrics_auth == "all",
    )


def _banner(settings: Settings, keys: RootKeys, notices: Sequence[str], started_s: float) -> str:
    """Return the banner as text, or as one JSON event if it goes to a log in that format."""
    ready_after_s = time.monotonic() - started_s
    address = parse_address(settings.listen.address)
    is_logged = sys.stdout is None or not sys.stdout.isatty()
    if is_logged and settings.log.log_format == "json":
        now = SystemClock().now()
        return ready_event(
            settings, address, keys, notices=notices, ready_after_s=ready_after_s, now=now
        )
    return banner(
        settings, address, keys, notices=notices, ready_after_s=ready_after_s, is_kept=is_logged
    )


async def _preload(metrics: Metrics, console: LazyConsole | None) -> None:
    """Import what the start has deferred: first what early requests need, then everything else."""

    def load_first() -> None:
        preload(REQUEST_MODULES)
        metrics.exposition()
        if console is not None:
            console.load()

    loop = asyncio.get_running_loop()
    loop.run_in_executor(None, load_first)
    await asyncio.sleep(_PRELOAD_DELAY_S)
    loop.run_in_executor(None, preload, MAIN_PROCESS_MODULES)
