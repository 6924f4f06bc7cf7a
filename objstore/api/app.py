"""The ASGI application of the S3 port: dispatches to S3, IAM and STS, the MinIO admin API, Iceberg, or `/_/`.

`_` is not a valid bucket name, so the path prefix decides, unless the Host header names a bucket. This is not a Starlette router
because it is on the S3 hot path. `OPTIONS /` without an Origin header is HAProxy's default health check and not an S3 request, so
it is served as `/_/health/ready`.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, Final

from objstore.api.body import Receive
from objstore.api.query_api import is_query_request
from objstore.api.respond import Send
from objstore.s3.routing.hosts import HostNames, read_host

__all__ = ["Asgi", "LazyApp", "NodeApp", "is_health_probe"]

Asgi = Callable[[MutableMapping[str, Any], Receive, Send], Awaitable[None]]

_READY: Final = "/_/health/ready"
_MINIO_HEALTH: Final = {
    b"/minio/health/live": "/_/health/live",
    b"/minio/health/ready": _READY,
    b"/minio/health/cluster": _READY,
    b"/minio/health/cluster/read": _READY,
}
_MINIO_APIS: Final = (b"/minio/admin/v", b"/minio/kms/v")
_MINIO_METRICS: Final = re.compile(
    rb"/minio/(v2/metrics/(cluster|node|bucket|resource)|prometheus/metrics|metrics/v3(/[\w./-]*)?)"
)
_RESERVED: Final = (b"/_", b"/minio/")
"""Prefixes of all paths other than `/` that may not be for S3."""


class LazyApp:
    """An application that is built in a thread on its first request."""

    def __init__(self, build: Callable[[], Asgi]) -> None:
        self._build = build
        self._app: Asgi | None = None
        self._building = asyncio.Lock()

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        async with self._building:
            if self._app is None:
                self._app = await asyncio.to_thread(self._build)
        await self._app(scope, receive, send)


class NodeApp:
    """Dispatches each request by its raw path."""

    def __init__(  # noqa: PLR0913 - one parameter for each application
        self,
        s3: Asgi,
        endpoints: Asgi,
        scrapes: Asgi,
        names: HostNames,
        queries: Asgi | None = None,
        minio: Asgi | None = None,
        *,
        iceberg: Asgi | None = None,
        websites: tuple[Callable[[MutableMapping[str, Any]], str | None], Asgi] | None = None,
    ) -> None:
        self.s3 = s3
        """The S3 pipeline alone, for callers that have already routed the request. A live trace replaces it while it runs."""
        self._queries = queries or s3
        self._minio = minio or s3
        self._iceberg = iceberg or s3
        self._scrapes = scrapes
        """Authorizes and serves `/_/metrics` and MinIO's metrics paths."""
        self._endpoints = endpoints
        self._names = names
        self._websites = websites
        """With website domains: a function that returns the bucket of a website host, and the application for such hosts."""

    def __call__(
        self, scope: MutableMapping[str, Any], receive: Receive, send: Send
    ) -> Awaitable[None]:
        # Not a coroutine, so that it adds no frame to the request.
        if scope["type"] != "http":
            raise RuntimeError(f"unexpected scope {scope['type']}")
        if self._websites is not None and self._websites[0](scope) is not None:
            return self._websites[1](scope, receive, send)
        raw_path: bytes = scope["raw_path"]
        if (raw_path != b"/" and not raw_path.startswith(_RESERVED)) or self._has_bucket(scope):
            return self.s3(scope, receive, send)
        app, scope = self._route(scope, raw_path)
        return app(scope, receive, send)

    def _route(
        self, scope: MutableMapping[str, Any], raw_path: bytes
    ) -> tuple[Asgi, MutableMapping[str, Any]]:
        """Return the application and the scope for a path-style request that may not be for S3."""
        if raw_path == b"/_" or raw_path.startswith(b"/_/") or _is_minio_scrape(scope):
            # The endpoints route by the decoded path, which a command on a stopped store omits.
            is_scrape = scope.get("path", "").startswith(("/_/metrics", "/minio/"))
            return self._scrapes if is_scrape else self._endpoints, scope
        if raw_path == b"/_iceberg" or raw_path.startswith(b"/_iceberg/"):
            return self._iceberg, scope
        if raw_path == b"/" and is_query_request(scope):
            return self._queries, scope
        if raw_path == b"/" and _is_health_check(scope):
            return self._endpoints, {**_at(scope, _READY), "method": "GET"}
        if raw_path in _MINIO_HEALTH and _is_probe(scope):
            return self._endpoints, _at(scope, _MINIO_HEALTH[raw_path])
        return self._minio if raw_path.startswith(_MINIO_APIS) else self.s3, scope

    def _has_bucket(self, scope: MutableMapping[str, Any]) -> bool:
        """Tell whether the host names a bucket (s3 rule 1.1.2): then the whole path is a key."""
        host = dict(scope["headers"]).get(b"host", b"").decode("latin-1")
        return read_host(host, self._names).bucket is not None


def is_health_probe(scope: MutableMapping[str, Any]) -> bool:
    """Return whether a request has the method and the path of a health check."""
    raw_path = scope["raw_path"]
    if raw_path == b"/":
        return _is_health_check(scope)
    return (raw_path.startswith(b"/_/health/") or raw_path in _MINIO_HEALTH) and _is_probe(scope)


def _at(scope: MutableMapping[str, Any], path: str) -> dict[str, Any]:
    return {**scope, "path": path, "raw_path": path.encode()}


def _is_probe(scope: MutableMapping[str, Any]) -> bool:
    """Return whether a request for one of MinIO's health routes is a probe. A signed one addresses the bucket `minio`.

    `maintenance=true` asks whether the node may be stopped, which readiness does not answer.
    """
    query = scope["query_string"]
    if scope["method"] not in {"GET", "HEAD"} or b"Signature=" in query:
        return False
    is_signed = any(name == b"authorization" for name, _ in scope["headers"])
    return not is_signed and b"maintenance=true" not in query


def _is_minio_scrape(scope: MutableMapping[str, Any]) -> bool:
    """A request with an S3 signature addresses the bucket `minio` instead."""
    if scope["method"] not in {"GET", "HEAD"} or not _MINIO_METRICS.fullmatch(scope["raw_path"]):
        return False
    is_signed = dict(scope["headers"]).get(b"authorization", b"").startswith(b"AWS")
    return not is_signed and b"Signature=" not in scope["query_string"]


def _is_health_check(scope: MutableMapping[str, Any]) -> bool:
    if scope["method"] != "OPTIONS" or scope["query_string"]:
        return False
    return all(name != b"origin" for name, _ in scope["headers"])
