"""A worker process: serves S3 next to the main process, which owns the data.

It reads the catalog and the shards from the drives, and sends every change to the main process. It ignores signals, because a
terminal or a supervisor sends them to all processes and the main process decides. It exits at once if the main process is gone.

`objstore.server.workers.group` runs it as `python -m objstore.server.workers.process SOCKET PAGE PID CLUSTER NAME`. The first
three arguments are the descriptors of a connected socket and of a shared page, and the ID of the main process.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
import structlog

from objstore.api.app import NodeApp
from objstore.clock import SystemClock
from objstore.config.addresses import parse_address
from objstore.config.sockets import bind
from objstore.jobs.runner import JobRunner
from objstore.jobs.share_counters import ShareCounterJob
from objstore.lazy_imports import preload_lazy_imports
from objstore.model.digests import load_native
from objstore.model.errors import Unavailable
from objstore.observability.health import Readiness, health_app
from objstore.observability.logs import configure_logs
from objstore.observability.metrics import Metrics
from objstore.rpc.framed_transport import FramedConnection, connect
from objstore.rpc.shared_page import PageReader
from objstore.server.gateway.build import Gateway
from objstore.server.http.listener import Listener
from objstore.server.http.tls import load_tls
from objstore.server.process.allocator import keep_freed_memory, settle_objects
from objstore.server.process.event_loop import new_event_loop
from objstore.server.request_path import Process, new_ids, open_request_path
from objstore.server.serve import reload_certificate
from objstore.server.workers.announcements import AnnouncedWrites
from objstore.server.workers.damage_reports import DamageReports
from objstore.server.workers.denials import ask_owner
from objstore.server.workers.endpoints import NodeEndpoints
from objstore.server.workers.messages import (
    ASSIGNMENT,
    COUNTS,
    DRAIN,
    REFUSED,
    RELOAD,
    SERVING,
    SITES,
    Assignment,
    decode_assignment,
)
from objstore.server.workers.stores import WorkerContext, WorkerStores, open_worker_stores

__all__ = ["main"]

CALL_S: Final = 20.0
EXIT_OWNER_GONE: Final = 4

_log = structlog.get_logger("objstore.worker-process")


@dataclass(frozen=True, slots=True)
class _Worker:
    app: NodeApp
    readiness: Readiness
    metrics: Metrics
    stores: WorkerStores
    gateway: Gateway


def main() -> None:
    """Serve until the main process drains this worker."""
    connected = socket.socket(fileno=int(sys.argv[1]))
    page = PageReader(int(sys.argv[2]), owner_pid=int(sys.argv[3]))
    cluster_id, name = sys.argv[4:]
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    keep_freed_memory()
    load_native()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(_run(connected, page, cluster_id=cluster_id, name=name))


async def _run(connected: socket.socket, page: PageReader, *, cluster_id: str, name: str) -> None:
    handlers = _Handlers()
    connected.setblocking(False)
    async with (
        connect(connected, handlers.handle, cluster_id=cluster_id, name=name) as link,
        AsyncExitStack() as stack,
    ):
        assignment = decode_assignment(await link.call(ASSIGNMENT, deadline_s=CALL_S))
        settings = assignment.settings
        configure_logs(settings.log)
        process = Process(stack, SystemClock(), Metrics(), Readiness())
        await process.start(partial(_exit_with, link))
        worker = await _open(process, assignment, WorkerContext(link, page, cluster_id, name))
        listen = settings.listen
        tls = (
            load_tls(listen.tls_cert, listen.tls_key)
            if listen.tls_cert and listen.tls_key
            else None
        )
        listener = Listener(worker.app, listen, tls=tls)
        await listener.start(bind(parse_address(listen.address), is_shared=True))
        handlers.begin(worker, listener, lambda: reload_certificate(tls, settings))
        settle_objects()
        process.readiness.become_ready()
        await link.call(SERVING, deadline_s=CALL_S)
        asyncio.get_running_loop().run_in_executor(None, preload_lazy_imports)
        await process.start(listener.sweep)
        await handlers.done.wait()


async def _exit_with(main_process: FramedConnection) -> None:
    """Exit without cleanup: the main process has committed everything that was acknowledged."""
    await main_process.closed.wait()
    _log.warning("owner_gone")
    os._exit(EXIT_OWNER_GONE)


async def _open(process: Process, assignment: Assignment, context: WorkerContext) -> _Worker:
    _, clock, metrics, readiness = process
    if assignment.place is None:
        stores = await open_worker_stores(process, assignment, context)
    else:
        from objstore.server.workers.cluster_stores import open_cluster_stores  # noqa: PLC0415 - only clusters need it

        stores = await open_cluster_stores(process, assignment, assignment.place, context)
    reports = DamageReports(context.main)
    await process.start(reports.send)
    ids = await new_ids(stores.settings.storage.dirs, clock)
    *_, gateway = await open_request_path(
        process, stores, ids=ids, on_damage=reports.report, host_id=assignment.host_id
    )
    ask_owner(gateway.refused, context.main)
    gateway.quotas.under_way = AnnouncedWrites(context.main, context.name)
    await process.start(JobRunner([ShareCounterJob(gateway.fetches)]).run)
    local = health_app(readiness=readiness, metrics=metrics, clock=clock, cluster=dict)
    app = gateway.application(stores.settings, NodeEndpoints(local, context.main))
    return _Worker(app, readiness, metrics, stores, gateway)


class _Handlers:
    """The RPC methods that the main process calls on a worker."""

    def __init__(self) -> None:
        self.done = asyncio.Event()
        self._methods: Mapping[str, Callable[[bytes], Awaitable[bytes]]] = {}

    def begin(self, worker: _Worker, listener: Listener, reload: Callable[[], None]) -> None:
        """Have something to answer with."""

        async def tell_counts(_body: bytes) -> bytes:
            return msgspec.msgpack.encode(worker.metrics.counts())

        async def reload_files(_body: bytes) -> bytes:
            reload()
            return b""

        async def drain(body: bytes) -> bytes:
            worker.readiness.begin_drain()
            cut = await listener.drain(msgspec.msgpack.decode(body, type=float))
            self.done.set()
            return msgspec.msgpack.encode(cut)

        async def take_sites(body: bytes) -> bytes:
            is_whole = await worker.stores.directories.take(body)
            return msgspec.msgpack.encode(is_whole)

        async def tell_refused(_body: bytes) -> bytes:
            return msgspec.msgpack.encode(worker.gateway.refused.own())

        self._methods = {
            COUNTS: tell_counts,
            REFUSED: tell_refused,
            RELOAD: reload_files,
            DRAIN: drain,
            SITES: take_sites,
        }

    async def handle(self, _owner: FramedConnection, method: str, body: bytes) -> bytes:
        """Carry out one request of the owner."""
        call = self._methods.get(method)
        if call is None:
            raise Unavailable("the worker cannot be asked that now", method=method)
        return await call(body)


if __name__ == "__main__":
    main()
