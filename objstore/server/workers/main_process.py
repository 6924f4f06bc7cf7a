"""The first process of a node, as its workers know it: answers them, and speaks for them."""

from __future__ import annotations

from contextlib import AsyncExitStack

from objstore.cluster.control.remote_store import ControlEndpoint
from objstore.drives.published import encode_directories
from objstore.observability.health import Readiness, health_app
from objstore.rpc.shared_page import SharedPage
from objstore.server.console.lazy import AdminApiRouter, LazyConsole
from objstore.server.gateway.build import Gateway, GatewayParts
from objstore.server.http.listener import AsgiApp
from objstore.server.workers.announcements import AnnouncementEndpoint
from objstore.server.workers.damage_reports import DamageEndpoint
from objstore.server.workers.denials import DenialEndpoint, gather_from_workers
from objstore.server.workers.endpoints import PageEndpoint
from objstore.server.workers.group import WorkerGroup, WorkerSetup
from objstore.server.workers.owned import Owned

__all__ = ["open_workers"]


async def open_workers(
    stack: AsyncExitStack,
    owned: Owned,
    parts: GatewayParts,
    gateway: Gateway,
    readiness: Readiness,
    console: LazyConsole,
) -> tuple[AsgiApp, WorkerGroup]:
    """Start the workers, which end with the stack; return the pages that answer for all processes."""
    page = SharedPage()
    stack.callback(page.close)
    endpoints = {
        **ControlEndpoint(parts.control).methods,
        **owned.share(page),
        **DamageEndpoint(owned.repairer.report_damage).methods,
        **DenialEndpoint(gateway.refused).methods,
        **AnnouncementEndpoint(gateway.quotas.own_writes).methods,
    }
    crew = WorkerSetup(
        parts.settings,
        parts.root_keys,
        parts.host_id,
        owned.sites.cluster_id,
        sites=lambda: encode_directories(owned.sites),
        is_replicated=owned.sites.is_replicated or owned.place is not None,
        forget=gateway.quotas.own_writes.forget,
        place=owned.place,
    )
    workers = WorkerGroup(crew, endpoints, parts.metrics, page)
    gather_from_workers(gateway.refused, workers)
    health = health_app(
        readiness=readiness,
        metrics=parts.metrics,
        clock=parts.clock,
        cluster=owned.view,
        gather=workers.gather,
    )
    pages = AdminApiRouter(health, console)
    endpoints |= PageEndpoint(pages).methods
    readiness.add_check("workers", workers.problem)
    readiness.add_notice("workers", workers.notice)
    await stack.enter_async_context(workers)
    return pages, workers
