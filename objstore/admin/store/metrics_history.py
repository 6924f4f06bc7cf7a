"""The admin API operation `GET metrics`: the metrics history of this node."""

from __future__ import annotations

from typing import Literal

import msgspec

from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.jobs.monitoring.metrics_history import HOUR_S, MINUTE_S
from objstore.jobs.monitoring.metrics_history import History as Recorder
from objstore.s3.syntax.dates import iso_date

__all__ = ["History", "HistoryAsked", "Point", "history_operation"]


class HistoryAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The time span to return."""

    span: Literal["hour", "day", "month"] = "hour"


class Point(msgspec.Struct, frozen=True):
    """The totals of one time step."""

    at: str
    """The end of the step."""
    requests: int
    errors: int
    """Responses that report a server error."""
    seconds: float
    """The total duration of all requests."""
    bytes_in: int
    bytes_out: int
    used_bytes: int
    """Used space at the end of the step, on the filesystems of this node's drives. Each filesystem counts once."""
    free_bytes: int


class History(msgspec.Struct, frozen=True):
    """The metrics history of this node, oldest step first."""

    step_s: int
    since: str
    """The start of the recorded history."""
    points: list[Point]
    node: str = ""
    """The node's address; empty on a standalone node."""


def history_operation(recorder: Recorder, address: str) -> Operation:
    """`address` is the node's peer address, or empty on a standalone node."""

    async def serve(_: AdminPrincipal, request: HistoryAsked) -> History:
        await recorder.load()
        points = {
            "hour": list(recorder.minutes)[-HOUR_S // MINUTE_S :],
            "day": list(recorder.minutes),
            "month": list(recorder.hours),
        }[request.span]
        step_s = HOUR_S if request.span == "month" else MINUTE_S
        shown = [
            Point(iso_date(one.at), *one.done, one.used_bytes, one.free_bytes) for one in points
        ]
        return History(step_s, iso_date(recorder.since), shown, address)

    return Operation(
        method="GET",
        path="metrics",
        summary="Get requests, traffic and filesystem usage for the last hour, day or month.",
        serve=serve,
        action="objstore:GetMetrics",
    )
