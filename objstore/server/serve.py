"""The server lifecycle: runs one node in this process from startup to shutdown.

Startup order: raise the file limit, bind the ports (a port in use is reported before anything is opened), serve the health
endpoints, open the node, freeze the heap, start the workers, print the banner. The main process serves while the workers start.
Readiness and the banner wait for them only if the settings give their number.

Shutdown order: fail the readiness check (for a while, if load balancers need it), close the ports, let in-flight requests finish
within the deadline, close the node. Closing the server's terminal starts the same shutdown. A second signal exits immediately,
which loses no acknowledged data.

Exit codes: 0 clean shutdown, also during startup; 1 requests were aborted at the drain deadline, or the event loop was
blocked; 2 startup error; 128+n immediate exit on the second signal n.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import replace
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
from objstore.observability.health import NodeState, Readiness, health_app
from objstore.observability.metrics import Gauge, Metrics
from objstore.operating_system import machine
from objstore.operating_system.child_processes import start_launcher
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import hangs
from objstore.runtime.lazy_imports import MAIN_PROCESS_MODULES, REQUEST_MODULES, preload
from objstore.runtime.tasks import SUPERVISOR, background, supervised
from objstore.scheduling.memory import BUDGET
from objstore.server.banner import banner, ready_event
from objstore.server.console.lazy import LazyConsole
from objstore.server.console.port import ConsolePort
from objstore.server.http.blocked import reject_waiting
from objstore.server.http.certificate_watch import reload_certificate, see_files, watch_files
from objstore.server.http.listener import AsgiApp, Listener
from objstore.server.http.startup_gate import StartupGate
from objstore.server.http.tls import expiry_notice, expiry_s, load_tls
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
"""Keeps 0.5 seconds of imports from competing with the first requests and with starting workers."""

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
"""Opens a node and makes everything true that readiness promises, which is asked meanwhile; closes it on exit."""


def run(
    settings: Settings,
    open_node: OpenNode,
    *,
    announce: Callable[[str], None],
    started_s: float | None = None,
) -> int:
    """Serve until a signal comes; return the exit code. Raises `StartupError` when it cannot start.

    `started_s` is the monotonic time that the banner counts from.
    """
    begun_s = time.monotonic() if started_s is None else started_s
    if machine.LACKING and machine.is_linux():
        _log.info("machine_lacks", what=", ".join(machine.LACKING))
    limits, fitted = [*platform_notices(), *limit_notices()], fit_connections(settings)
    if fitted is not settings:
        settings, most = fitted, fitted.listen.connections_max
        limits.append(
            f"Connections   at most {most}, to fit the limit on open files (ulimit -n, LimitNOFILE=)"
        )
    raise_file_limit(settings.listen.connections_max, len(settings.storage.all_dirs))
    keep_freed_memory()
    require_threads(len(settings.storage.all_dirs))
    count = choose_process_count(settings)
    if settings.cluster.join or count.processes > 1:
        _prepare_children(settings.storage.all_dirs)
    with (
        _with_directories(replace(settings, workers=count.processes)) as complete,
        asyncio.Runner(loop_factory=new_event_loop) as runner,
    ):
        return runner.run(
            _serve(complete, count, open_node, limits=limits, announce=announce, begun_s=begun_s)
        )


async def _serve(
    settings: Settings,
    count: ProcessCount,
    open_node: OpenNode,
    *,
    limits: Sequence[str],
    announce: Callable[[str], None],
    begun_s: float,
) -> int:
    listen = settings.listen
    pair = [file for file in (listen.tls_cert, listen.tls_key) if file]
    seen = see_files(pair)
    tls = load_tls(listen.tls_cert, listen.tls_key) if listen.tls_cert and listen.tls_key else None
    settings, sockets, console = _bind_ports(settings)
    readiness, metrics = _new_readiness(count), Metrics(labels_workers=count.is_explicit)
    pages = health_app(readiness=readiness, metrics=metrics, clock=SystemClock(), cluster=dict)
    gate = StartupGate(
        pages,
        host_names(listen, machine=socket.gethostname()),
        protects_metrics=settings.log.metrics_auth == "all",
    )
    BUDGET.set(plan_memory(settings))
    listener = Listener(gate, listen, tls=tls)
    supervisor = Supervisor.from_environment(os.environ)
    reloads: list[Callable[[], object]] = [lambda: reload_certificate(tls, settings)]
    reload = partial(_reload, reloads, supervisor)
    SUPERVISOR.set(readiness.tasks)
    optional = console.sweep, supervisor.keep_told  # They return if they are not configured.

    async def finish_start(node: ServedNode) -> None:
        notices = [
            *(*node.notices, *count.notices(), *limits, *console.notices),
            *role_notices(settings.access.oidc_providers),
            *(*_see_certificate(tls, node.metrics), *library_notices(listen)),
        ]
        await _start_workers(node, listener, is_explicit=count.is_explicit)
        announce(_banner(settings, node.root_keys, notices, begun_s=begun_s))
        supervisor.say_ready()
        await _preload(metrics, node.console if console.address else None)

    with (signals := ShutdownSignals()).heard(reload, partial(reject_waiting, sockets, tls)):
        await listener.start(sockets)
        try:
            async with AsyncExitStack() as stack:
                async with supervised(listener.sweep).add(*optional, may_return=True):
                    node = await stack.enter_async_context(open_node(settings, readiness))
                signals.has_started()
                gate.open(node.app)
                readiness.remove_check("requests")
                listener.hand_over(node.app)
                if settings.cluster.join:
                    listener.use_clock(node.clock)
                await console.start(node.console, tls)
                settle_objects()
                reloads.append(partial(_after_reload, tls, node))
                watch = partial(watch_files, pair, seen, reload)
                async with supervised(listener.sweep).add(*optional, watch, may_return=True):
                    async with background(partial(finish_start, node)):
                        await signals.asked.wait()
                    supervisor.say_stopping(listen.drain_delay_s + listen.drain_deadline_s)
                    exit_code = await _drain(node, (listener, console), settings)
        except asyncio.CancelledError:
            if signals.asked.is_set():
                return EXIT_IN_ORDER  # the start was given up
            raise
        except StartupError:
            await listener.drain(0.0)  # Waiting requests must not be logged after the error.
            raise
    abandon_blocked_threads(settings.storage.all_dirs, exit_code)
    return exit_code


def _prepare_children(directories: Sequence[Path]) -> None:
    """Make sure that etcd and the workers can start while a drive hangs. A local filesystem never blocks their start."""
    for directory in map(volume_of, directories):
        with contextlib.suppress(OSError):
            if hangs(directory) or machine.reports_errors_at_sync(_nearest_existing(directory)):
                start_launcher()


def _nearest_existing(directory: Path) -> Path:
    return next(one for one in (directory, *directory.absolute().parents) if one.exists())


def _new_readiness(count: ProcessCount) -> Readiness:
    """Return the readiness of a server. The start removes each of these checks when its step is done."""
    readiness = Readiness()

    def held_requests() -> str:
        """The node reports that it is ready when it has opened. The gate holds requests until the rest of the start is done."""
        return "held until the start has finished" if readiness.state is NodeState.READY else ""

    readiness.add_check("requests", held_requests)
    if count.is_explicit and count.processes > 1:
        readiness.add_check("workers", lambda: "starting")
    return readiness


async def _start_workers(node: ServedNode, listener: Listener, *, is_explicit: bool) -> None:
    if node.workers is not None:
        node.workers.start(listener, divides_limit=not is_explicit)
        if is_explicit:
            await node.workers.started()
            node.readiness.remove_check("workers")


def _after_reload(tls: ssl.SSLContext | None, node: ServedNode) -> None:
    _show_expiry(tls, node.metrics)
    if node.workers is not None:
        node.workers.reload_certificates()


def _see_certificate(tls: ssl.SSLContext | None, metrics: Metrics) -> Iterator[str]:
    """Show when the certificate expires; yield a notice where that is soon, or was."""
    if notice := expiry_notice(_show_expiry(tls, metrics), SystemClock().now()):
        yield f"CERTIFICATE   {notice}"


def _show_expiry(tls: ssl.SSLContext | None, metrics: Metrics) -> float:
    """Show when the certificate in use expires: found out once, because it takes two handshakes."""
    expires_s = 0.0 if tls is None else expiry_s(tls)
    meaning = "Unix time at which the TLS certificate expires; 0 without TLS."
    metrics.add(Gauge("objstore_certificate_expires_seconds", meaning, lambda: expires_s))
    return expires_s


def _banner(settings: Settings, keys: RootKeys, notices: Sequence[str], *, begun_s: float) -> str:
    ready_after_s = time.monotonic() - begun_s
    address = parse_address(settings.listen.address)
    is_kept = sys.stdout is None or not sys.stdout.isatty()
    tell = partial(banner, is_kept=is_kept)
    if is_kept and settings.log.log_format == "json":
        tell = partial(ready_event, now=SystemClock().now())
    return tell(settings, address, keys, notices=notices, ready_after_s=ready_after_s)


async def _drain(node: ServedNode, ports: tuple[Listener, ConsolePort], settings: Settings) -> int:
    """Return the exit code."""
    listen = settings.listen
    if listen.drain_delay_s:
        node.readiness.announce_drain()
        _log.info("drain_announced", delay_s=listen.drain_delay_s)
        await asyncio.sleep(listen.drain_delay_s)
    node.readiness.begin_drain()
    deadline_s = listen.drain_deadline_s
    _log.info("drain_started", requests=ports[0].requests, deadline_s=deadline_s)
    draining = [port.drain(deadline_s) for port in ports]
    if node.workers is not None:
        draining.append(node.workers.drain(deadline_s))
    cut = sum(await asyncio.gather(*draining))
    _log.info("drain_ended", requests_cut=cut)
    exit_code = EXIT_REQUESTS_CUT if cut else EXIT_IN_ORDER
    await leave_hung_drives(settings.storage.all_dirs, exit_code)
    return exit_code


def _reload(what: Sequence[Callable[[], object]], supervisor: Supervisor) -> None:
    with supervisor.reloading():
        for read_again in what:
            read_again()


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


def _bind_ports(settings: Settings) -> tuple[Settings, list[socket.socket], ConsolePort]:
    """Bind both ports. The returned settings have the actual addresses, and no console address if that port is in use."""
    address = parse_address(settings.listen.address)
    sockets = bind(address)
    console = ConsolePort(settings.listen)
    bound = str(address._replace(port=sockets[0].getsockname()[1]))
    listen = replace(settings.listen, address=bound, console_address=console.address)
    return replace(settings, listen=listen), sockets, console


@contextlib.contextmanager
def _with_directories(settings: Settings) -> Iterator[Settings]:
    """Give development mode without a directory a temporary one, and take it away afterwards."""
    if settings.storage.dirs or not settings.dev:
        yield settings
        return
    with ScratchFolder() as directory:
        yield replace(settings, storage=replace(settings.storage, dirs=(directory,)))
