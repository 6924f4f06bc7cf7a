"""The list of admin API operations that concern the whole store."""

from __future__ import annotations

from collections.abc import Iterator

from objstore.console.admin.activity import activity_operation
from objstore.console.admin.explain import ExplainAsked, Explainer, Explanation
from objstore.console.admin.history import history_operation
from objstore.console.admin.operation import Operation
from objstore.console.admin.store import StoreView
from objstore.jobs.activity import JobActivity
from objstore.jobs.metrics_history import History
from objstore.observability.health import Readiness
from objstore.server.backends.interface import Backend
from objstore.server.request_path import RequestPath

__all__ = ["store_operations"]


def store_operations(
    backend: Backend,
    path: RequestPath,
    readiness: Readiness,
    activity: JobActivity,
    history: History,
) -> Iterator[Operation]:
    yield from StoreView(
        directories=backend.directories,
        remote_directories=backend.remote_directories,
        drives=backend.drives,
        rings=backend.rings,
        is_reduced=backend.settings.s3.is_reduced,
        readiness=readiness,
        metrics=path.parts.metrics,
    ).operations()
    yield Operation(
        method="GET",
        path="explain",
        meaning="Where an object is stored: hash, partitions, drives, and the state of its shards.",
        serve=Explainer(
            path.gateway.registry, backend.catalog, backend.rings, backend.drives
        ).explain,
        takes=ExplainAsked,
        gives=Explanation,
        action="objstore:ExplainObject",
    )
    yield activity_operation(activity)
    yield history_operation(history, "" if backend.peers is None else backend.peers.address)
    yield from backend.admin_operations()
