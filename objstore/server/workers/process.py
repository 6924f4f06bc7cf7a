"""A worker process: serves S3 next to the main process, which owns the data.

It reads the catalog and the shards from the drives, and sends every change to the main process, which also passes it its
connections. It exits at once if the main process is gone.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from objstore.api.app import NodeApp
from objstore.jobs.contention import LOAD, Load
from objstore.jobs.monitoring.clock_guard import TRUSTED_TIME
from objstore.jobs.runner import JobRunner
from objstore.jobs.security.share_counters import ShareCounterJob
from objstore.model.checksums.crcs import load_crc_library
from objstore.model.errors import Unavailable
from objstore.model.startup import StartupError
from objstore.observability.logs import configure_logs
from objstore.observability.metrics import Metrics, ProcessCounts
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.rpc.framed_transport import FramedConnection, connect
from objstore.rpc.router import Router
from objstore.rpc.shared_page import PageReader
from objstore.runtime import timeouts
from objstore.runtime.lazy_imports import REQUEST_MODULES, preload
from objstore.runtime.tasks import FEW_RESTARTS
from objstore.scheduling.memory import BUDGET
from objstore.server.client_load import WORKER_USAGE, report_demands_to_main, report_lanes_to_main
from objstore.server.http.certificate_watch import reload_certificate
from objstore.server.http.listener import Listener
from objstore.server.http.tls import load_tls
from objstore.server.process.allocator import keep_freed_memory, settle_objects
from objstore.server.process.event_loop import new_event_loop
from objstore.server.process.memory_plan import plan_memory
from objstore.server.request_path import Process, new_ids, open_request_path
from objstore.server.workers.channel import ChannelReceiver
from objstore.server.workers.damage_reports import DamageReports
from objstore.server.workers.denials import gather_from_main
from objstore.server.workers.drive_updates import GET_DIRECTORIES, SET_DIRECTORIES
from objstore.server.workers.endpoints import NodeEndpoints
from objstore.server.workers.issuer_keys import get_issuer_keys_from_main
from objstore.server.workers.live_trace_polls import trace_through_main
from objstore.server.workers.messages import ASSIGNMENT, COUNTS, DRAIN, RELOAD, SERVING, Assignment
from objstore.server.workers.propagation import propagate_through_main, register_iam_wait
from objstore.server.workers.stores import WorkerContext, WorkerStores, open_worker_stores

__all__ = ["run"]

EXIT_OWNER_GONE: Final = 4

_log = structlog.get_logger("objstore.worker-process")


def run(cluster_id: str, name: str, *numbers: str) -> None:
    """Serve until the main process drains this worker. The numbers are its process ID and the inherited descriptors."""
    main_pid, link, shared_page, *channel = map(int, numbers)
    page = PageReader(shared_page, owner_pid=main_pid)
    keep_freed_memory()
    load_crc_library()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        try:
            runner.run(
                _run(socket.socket(fileno=link), page, ChannelReceiver(*channel), cluster_id, name)
            )
        except (StartupError, Unavailable) as error:
            sys.exit(f"objstore-node {name} cannot start: {error}")


async def _run(
    connected: socket.socket, page: PageReader, channel: ChannelReceiver, cluster_id: str, name: str
) -> None:
    router, drained = Router(), asyncio.Event()
    connected.setblocking(False)
    async with (
        connect(connected, router.handle, cluster_id=cluster_id, name=name) as link,
        AsyncExitStack() as stack,
    ):
        assignment = await ASSIGNMENT.call(link, None)
        settings = assignment.settings
        configure_logs(settings.log)
        if settings.storage.drive_sleep:
            timeouts.allow_spin_up()
        BUDGET.set(plan_memory(settings))
        process = Process(stack, SystemClock(), Metrics(), Readiness())
        process.supervise_tasks()
        await process.start(partial(_exit_with, link))
        if assignment.place is not None:
            process = await _with_cluster_time(process, page)
        context = WorkerContext(link, page, cluster_id, name)
        app, stores = await _open(process, assignment, context, router)
        listen = settings.listen
        tls = (
            load_tls(listen.tls_cert, listen.tls_key)
            if listen.tls_cert and listen.tls_key
            else None
        )
        listener = Listener(app, listen, tls=tls)
        listener.use_clock(process.clock)
        stack.enter_context(closing(channel)).start(listener)
        _register(router, process, listener, lambda: reload_certificate(tls, settings), drained)
        router.register(SET_DIRECTORIES, stores.directories.take)
        settle_objects()
        process.readiness.tasks.restarts_max = FEW_RESTARTS  # Then the main process replaces it.
        process.readiness.become_ready()
        await SERVING.call(link, None)
        asyncio.get_running_loop().run_in_executor(None, preload, REQUEST_MODULES)
        await process.start(listener.sweep)
        await drained.wait()


async def _with_cluster_time(process: Process, page: PageReader) -> Process:
    from objstore.cluster.cluster_time import CLOCK_WORD, CorrectedClock  # noqa: PLC0415 - only clusters need it

    if not page[CLOCK_WORD]:
        return process
    clock = CorrectedClock(SystemClock())
    clock.set_base(page[CLOCK_WORD])
    await process.start(partial(clock.follow, lambda: page[CLOCK_WORD]))
    return process._replace(clock=clock)


async def _exit_with(main_process: FramedConnection) -> None:
    """Exit without cleanup: the main process has committed everything that was acknowledged."""
    await main_process.closed.wait()
    _log.warning("owner_gone")
    os._exit(EXIT_OWNER_GONE)


async def _open(
    process: Process, assignment: Assignment, context: WorkerContext, router: Router
) -> tuple[NodeApp, WorkerStores]:
    if assignment.place is None:
        stores = await open_worker_stores(process, assignment, context)
    else:
        from objstore.server.workers.cluster_stores import open_cluster_stores  # noqa: PLC0415 - only clusters need it

        stores = await open_cluster_stores(process, assignment, assignment.place, context)
    reports = DamageReports(context.main)
    await process.start(reports.send)
    listed = await GET_DIRECTORIES.call(context.main, None)
    ids = await new_ids([Path(each.directory) for each in listed if not each.cause], process.clock)
    path = await open_request_path(
        process,
        stores,
        ids=ids,
        on_damage=reports.report,
        cluster_id=context.cluster_id,
        host_id=assignment.host_id,
        trusted_time=partial(TRUSTED_TIME.call, context.main, None),
        propagate=partial(propagate_through_main, context.main),
    )
    gateway = path.gateway
    router.register_immediate(LOAD, lambda _: Load.of(gateway.scheduler))
    gather_from_main(router, gateway.refused, context.main)
    trace_through_main(router, gateway.instruments.live, context.main)
    get_issuer_keys_from_main(gateway.issuer_keys, context.main)
    router.register_immediate(WORKER_USAGE, lambda _: gateway.scheduler.meters.usage())
    exchange = partial(report_demands_to_main, context.main, context.name)
    await process.start(partial(gateway.scheduler.meters.share_limits, exchange))
    report = partial(report_lanes_to_main, context.main, context.name)
    await process.start(partial(gateway.scheduler.follow_limit, report))
    register_iam_wait(router, gateway.directory)
    # Only the main process detects sleep. This job is not housekeeping, so it does not depend on that.
    runner = JobRunner([ShareCounterJob(gateway.fetches)], are_drives_asleep=lambda: False)
    await process.start(runner.run)
    return gateway.application(stores.settings, NodeEndpoints(context.main)), stores


def _register(
    router: Router,
    process: Process,
    listener: Listener,
    reload: Callable[[], None],
    drained: asyncio.Event,
) -> None:
    async def counts(_request: None) -> ProcessCounts:
        return process.metrics.counts()

    async def reload_files(_request: None) -> None:
        reload()

    async def drain(deadline_s: float) -> int:
        process.readiness.begin_drain()
        aborted = await listener.drain(deadline_s)
        drained.set()
        return aborted

    router.register(COUNTS, counts)
    router.register(RELOAD, reload_files)
    router.register(DRAIN, drain)
