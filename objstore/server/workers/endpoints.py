"""The endpoints below `/_/` in a worker, which forwards them to the main process.

Health and metrics therefore describe the whole node.
"""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import Any, Final

import msgspec

from objstore.api.app import Asgi
from objstore.api.body import Receive
from objstore.api.respond import Send
from objstore.console import API_PATH
from objstore.model.errors import Unavailable
from objstore.policy.source_ip import HIDES_CLIENT, VIA, peer_of
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["NodeEndpoints", "register_endpoints"]

API_CALL_S: Final = 300.0
"""A search through many millions of names takes a while."""
_BODY_BYTES_MAX: Final = 256 * 1024


class EndpointRequest(msgspec.Struct, frozen=True, array_like=True):
    """A request for a page below `/_/`; the others only for the admin API."""

    method: str
    path: str
    query: bytes = b""
    headers: list[tuple[bytes, bytes]] = []
    body: bytes = b""
    peer: str = ""
    scheme: str = "http"
    tls_version: str = ""


class EndpointResponse(msgspec.Struct, frozen=True, array_like=True):
    """The response of an endpoint."""

    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes


PAGE: Final = Method[EndpointRequest, EndpointResponse]("worker.page", 10.0)

_AWAY: Final = EndpointResponse(
    503,
    [(b"content-type", b"application/json"), (b"cache-control", b"no-store")],
    b'{"status": "not ready", "problems": {"owner": "the process that owns the data does not answer"}}\n',
)


class NodeEndpoints:
    """ASGI application of a worker for everything below `/_/`."""

    def __init__(self, main: Client) -> None:
        self._main = main

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        request, timeout_s = EndpointRequest(scope["method"], scope["path"]), PAGE.timeout_s
        if scope["raw_path"].startswith(API_PATH):
            request, timeout_s = await _with_all(scope, receive), API_CALL_S
        try:
            response = await PAGE.call(self._main, request, timeout_s=timeout_s)
        except Unavailable:
            response = _AWAY
        headers = [*response.headers]
        await send({"type": "http.response.start", "status": response.status, "headers": headers})
        await send({"type": "http.response.body", "body": response.body})


async def _with_all(scope: MutableMapping[str, Any], receive: Receive) -> EndpointRequest:
    """Return a request to the admin API as it came: the main process verifies its signature."""
    body = bytearray()
    more = True
    while more and len(body) <= _BODY_BYTES_MAX:  # a longer one is refused by the main process
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body", False)
    return EndpointRequest(
        scope["method"],
        scope["raw_path"].decode("latin-1"),
        scope["query_string"],
        list(scope["headers"]),
        bytes(body),
        peer_of(scope),
        scope["scheme"],
        scope.get("tls_version", ""),
    )


def register_endpoints(router: Router, app: Asgi) -> None:
    """Serve the requests that workers forward."""
    router.register(PAGE, lambda request: _run(app, request))


async def _run(app: Asgi, request: EndpointRequest) -> EndpointResponse:
    scope = {
        "type": "http",
        "asgi": {"version": "3.0"},
        "http_version": "1.1",
        "method": request.method,
        "scheme": request.scheme,
        "tls_version": request.tls_version,
        "path": request.path,
        "raw_path": request.path.encode(),
        "root_path": "",
        "query_string": request.query,
        "headers": request.headers,
        "client": (request.peer.removeprefix(VIA), 0),
        HIDES_CLIENT: request.peer.startswith(VIA),
    }
    sent: list[MutableMapping[str, Any]] = []

    async def receive() -> MutableMapping[str, Any]:
        return {"type": "http.request", "body": request.body, "more_body": False}

    async def send(message: MutableMapping[str, Any]) -> None:
        sent.append(message)

    await app(scope, receive, send)
    start, *parts = sent
    content = b"".join(part.get("body", b"") for part in parts)
    headers = [(bytes(name), bytes(value)) for name, value in start["headers"]]
    return EndpointResponse(start["status"], headers, content)
