"""The admin API operation `GET metrics`: the metrics history of this node."""

from __future__ import annotations

from typing import Literal

import msgspec

from objstore.console.admin.operation import Operation
from objstore.console.principal import AdminPrincipal
from objstore.jobs.metrics_history import HOUR_S, MINUTE_S
from objstore.jobs.metrics_history import History as Recorder
from objstore.s3.dates import iso_date

__all__ = ["History", "HistoryAsked", "Point", "history_operation"]


class HistoryAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Which past."""

    span: Literal["hour", "day", "month"] = "hour"


class Point(msgspec.Struct, frozen=True):
    """What happened in one step."""

    at: str
    """The end of the step."""
    requests: int
    errors: int
    """Answers that tell of a fault of the server."""
    seconds: float
    """Of all requests together."""
    bytes_in: int
    bytes_out: int
    used_bytes: int
    """On the filesystems of all drives, at the end of the step."""
    free_bytes: int


class History(msgspec.Struct, frozen=True):
    """The past of this node, the oldest step first."""

    step_s: int
    since: str
    """Nothing is known of before."""
    points: list[Point]
    node: str = ""
    """Its address, where it is one of several."""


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
        meaning="Requests, bytes and drive usage of the last hour, day or month.",
        serve=serve,
        takes=HistoryAsked,
        gives=History,
        action="objstore:GetMetrics",
    )
