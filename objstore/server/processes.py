"""One process or several: the pages on which a node speaks for all of them."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from objstore.config.settings import Settings
from objstore.observability.health import Readiness, health_app
from objstore.server.console.lazy import AdminApiRouter, LazyConsole
from objstore.server.gateway.build import Gateway, GatewayParts
from objstore.server.http.listener import AsgiApp
from objstore.server.workers.owned import Owned

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup

__all__ = ["open_processes", "processes_notice"]


async def open_processes(
    stack: AsyncExitStack,
    owned: Owned,
    parts: GatewayParts,
    gateway: Gateway,
    readiness: Readiness,
    console: LazyConsole,
) -> tuple[AsgiApp, WorkerGroup | None]:
    """Start the other processes, if there are to be any; return the pages that answer for all."""
    if parts.settings.workers > 1:
        from objstore.server.workers.main_process import open_workers  # noqa: PLC0415 - most serve with one process

        readiness.step = "starting processes"
        return await open_workers(stack, owned, parts, gateway, readiness, console)
    health = health_app(
        readiness=readiness, metrics=parts.metrics, clock=parts.clock, cluster=owned.view
    )
    return AdminApiRouter(health, console), None


def processes_notice(settings: Settings) -> tuple[str, ...]:
    """Return what the person at the terminal is told."""
    count = settings.workers
    return (f"Workers       {count} processes serve S3 on one port",) if count > 1 else ()
