"""Starlette routes of the health and metrics endpoints below `/_/`. Imported lazily, on the first request."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Router

from objstore.observability.metrics import Metrics

__all__ = ["NodeEndpoints"]

_NO_SUCH_PATH = (
    '<?xml version="1.0" encoding="UTF-8"?>\n'
    "<Error><Code>NoSuchPath</Code><Message>The server has no endpoint at this path.</Message></Error>"
)
_JSON = {"Cache-Control": "no-store", "Content-Type": "application/json"}


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeEndpoints:
    """The endpoints and their data sources."""

    problems: Callable[[], Mapping[str, str]]
    """Returns the failing readiness checks."""
    notices: Callable[[], Mapping[str, str]]
    metrics: Metrics
    uptime_s: Callable[[], float]
    cluster: Callable[[], Mapping[str, object]]
    gather: Callable[[], Awaitable[None]]

    def router(self) -> Router:
        unknown = Response(_NO_SUCH_PATH, status_code=404, media_type="application/xml")
        router = Router(redirect_slashes=False, default=unknown)
        router.add_route("/_/health/live", self._live, methods=["GET"])
        router.add_route("/_/health/ready", self._ready, methods=["GET"])
        router.add_route("/_/health/cluster", self._cluster, methods=["GET"])
        router.add_route("/_/metrics", self._metrics, methods=["GET"])
        return router

    async def _live(self, _: Request) -> Response:
        return _json(200, {"status": "live", "uptime_s": round(self.uptime_s(), 3)})

    async def _ready(self, _: Request) -> Response:
        problems = self.problems()
        if problems:
            return _json(503, {"status": "not ready", "problems": problems})
        notices = self.notices()
        return _json(200, {"status": "ready", **({"notices": notices} if notices else {})})

    async def _cluster(self, _: Request) -> Response:
        return _json(200, self.cluster())

    async def _metrics(self, _: Request) -> Response:
        await self.gather()
        content, content_type = self.metrics.exposition()
        headers = {"Content-Type": content_type, "Cache-Control": "no-store"}
        return Response(content, headers=headers)


def _json(status: int, value: Mapping[str, object]) -> Response:
    return Response(json.dumps(value) + "\n", status_code=status, headers=_JSON)
