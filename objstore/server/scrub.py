"""The assembly of the scrub."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, cast

from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.service import Scrub
from objstore.jobs.repair import Repairer
from objstore.observability.health import Readiness
from objstore.server.backends.interface import Backend
from objstore.server.request_path import RequestPath

if TYPE_CHECKING:
    from objstore.server.backends.single import SingleBackend

__all__ = ["open_scrub"]


def open_scrub(
    backend: Backend,
    path: RequestPath,
    repairer: Repairer,
    readiness: Readiness,
    gather: Callable[[], Awaitable[None]] | None,
) -> Scrub:
    """Build the scrub, serve its RPC methods, and add its findings to the node's status. The caller runs its jobs."""
    peers, host = backend.peers, backend.replica_host()
    scrub = Scrub(
        ScrubParts(
            settings=backend.settings.storage,
            clock=path.parts.clock,
            control=backend.control,
            registry=path.gateway.registry,
            catalog=backend.job_catalog,
            drives=backend.drives,
            locations=backend.rings,
            repairer=repairer,
            sites=backend.directories.listed,
            host=host,
            writer=cast("SingleBackend", backend).store.writer if host is None else None,
            peers=None if peers is None else peers.others,
            is_coordinator=backend.is_coordinator,
            metrics=path.parts.metrics,
            gather=gather,
            is_streaming=lambda: path.data.streams_count > 0,
        )
    )
    if peers is not None:
        scrub.register(peers.router)
    readiness.add_notice("scrub", scrub.notice)
    return scrub
