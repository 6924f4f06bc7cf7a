"""The admin API operations on fault tolerance: `GET tolerance` and `PUT tolerance`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.health.fault_tolerance import ToleranceHandler, TolerancePlan
from objstore.model.reports.fault_tolerance import FaultTolerance

__all__ = ["ToleranceRequest", "tolerance_operations"]


class ToleranceRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A choice of the store's tolerance."""

    tolerance: Literal[1, 2]
    """How many nodes, or drives of a standalone server, may fail at the same time."""
    is_dry_run: bool = False
    data: Literal["node", "node+drive", "two-nodes"] | None = None
    """What the object data of a cluster must survive. The best erasure code for it is chosen. Null keeps the current code."""
    drives: Literal[1, 2] | None = None
    """How many drives may fail at the same time in a store with six or more. Null keeps the current choice."""


def tolerance_operations(handler: ToleranceHandler) -> Iterator[Operation]:
    async def get(_principal: AdminPrincipal, _: Nothing) -> FaultTolerance:
        return await handler.report()

    async def put(_principal: AdminPrincipal, request: ToleranceRequest) -> TolerancePlan:
        return await handler.choose(
            request.tolerance, request.data, drives=request.drives, is_dry_run=request.is_dry_run
        )

    yield Operation(
        method="GET",
        path="tolerance",
        summary="Get the numbers of nodes, drives and zones that can be lost now.",
        serve=get,
        action="objstore:GetCluster",
    )
    yield Operation(
        method="PUT",
        path="tolerance",
        summary="Choose whether the store survives one loss or two, and what the data of a cluster survives.",
        serve=put,
        action="objstore:ChangeCluster",
    )
