"""The operations of the admin API that are about the whole store: for root, and for whom he lets."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from objstore.console.admin.explain import ExplainAsked, Explainer, Explanation
from objstore.console.admin.inside import Inside
from objstore.console.admin.operation import Operation
from objstore.console.admin.store import Activity, Cluster, History, HistoryAsked
from objstore.console.admin.store_view import ActivityView, StoreView
from objstore.server.gateway.build import Gateway, GatewayParts

__all__ = ["lacking", "operations_of_store"]

_OF_NODES: Final = ("objstore:ChangeCluster",)


def lacking(inside: Inside) -> tuple[str, ...]:
    """Return the actions that a node has nothing to say to."""
    return _OF_NODES if inside.others is None else ()


def operations_of_store(
    parts: GatewayParts, gateway: Gateway, inside: Inside
) -> Iterator[Operation]:
    """Yield them."""
    view = StoreView(inside, parts.metrics)
    explainer = Explainer(gateway.registry, parts.catalog, inside.rings, inside.drives)
    yield Operation(
        method="GET",
        path="cluster",
        meaning="What the store is made of, and how it is.",
        serve=view.cluster,
        gives=Cluster,
        action="objstore:GetCluster",
    )
    yield Operation(
        method="GET",
        path="explain",
        meaning="Where an object lies: hash, partitions, drives, and the state of its shards.",
        serve=explainer.explain,
        takes=ExplainAsked,
        gives=Explanation,
        action="objstore:ExplainObject",
    )
    activity = ActivityView(inside, parts.control)
    yield Operation(
        method="GET",
        path="activity",
        meaning="Repairs and other work in the background.",
        serve=activity.activity,
        gives=Activity,
        action="objstore:GetActivity",
    )
    yield Operation(
        method="GET",
        path="metrics",
        meaning="Requests, bytes and room of the last hour, day or month.",
        serve=activity.history,
        takes=HistoryAsked,
        gives=History,
        action="objstore:GetMetrics",
    )
    if inside.others is not None:
        yield from inside.others.operations(inside.rings)
