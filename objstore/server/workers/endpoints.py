"""The node's own pages (`/_/...`) on any of its processes: the owner answers, a worker passes on.

So that ready means the same everywhere and metrics are those of the whole node. Only `live` is answered by the process
that was asked: it says that this one's event loop turns.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from typing import Any, Final

import msgspec

from objstore.api.body import Receive
from objstore.api.respond import Send
from objstore.cluster.control.remote_store import Peer
from objstore.console import API_PATH
from objstore.model.errors import Unavailable
from objstore.server.workers.messages import PAGE, AskedPage, ShownPage

__all__ = ["NodeEndpoints", "PageEndpoint"]

Asgi = Callable[[MutableMapping[str, Any], Receive, Send], Awaitable[None]]

LIVE: Final = "/_/health/live"
CALL_S: Final = 10.0
API_CALL_S: Final = 300.0
"""A search through many millions of names takes a while."""
_BODY_BYTES_MAX: Final = 256 * 1024
_AWAY: Final = ShownPage(
    503,
    [(b"content-type", b"application/json"), (b"cache-control", b"no-store")],
    b'{"status": "not ready", "problems": {"owner": "the process that owns the data does not answer"}}\n',
)


class NodeEndpoints:
    """ASGI application of a worker for everything below `/_/`."""

    def __init__(self, local: Asgi, owner: Peer) -> None:
        self._local = local
        self._owner = owner

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["path"] == LIVE:
            await self._local(scope, receive, send)
            return
        asked, deadline_s = AskedPage(scope["method"], scope["path"]), CALL_S
        if scope["raw_path"].startswith(API_PATH):
            asked, deadline_s = await _with_all(scope, receive), API_CALL_S
        page = await self._ask(asked, deadline_s)
        headers = [*page.headers]
        await send({"type": "http.response.start", "status": page.status, "headers": headers})
        await send({"type": "http.response.body", "body": page.body})

    async def _ask(self, asked: AskedPage, deadline_s: float) -> ShownPage:
        body = msgspec.msgpack.encode(asked)
        try:
            shown = await self._owner.call(PAGE, body, deadline_s=deadline_s)
        except Unavailable:
            return _AWAY
        return msgspec.msgpack.decode(shown, type=ShownPage)


async def _with_all(scope: MutableMapping[str, Any], receive: Receive) -> AskedPage:
    """Return a request to the admin API as it came: the owner judges its signature."""
    body = bytearray()
    more = True
    while more and len(body) <= _BODY_BYTES_MAX:  # a longer one is refused by the owner
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body", False)
    client = scope.get("client")
    return AskedPage(
        scope["method"],
        scope["raw_path"].decode("latin-1"),
        scope["query_string"],
        list(scope["headers"]),
        bytes(body),
        client[0] if client else "",
        scope["scheme"],
        scope.get("tls_version", ""),
    )


class PageEndpoint:
    """Runs the owner's pages for a worker."""

    def __init__(self, pages: Asgi) -> None:
        self._pages = pages
        self.methods: Mapping[str, Callable[[bytes], Awaitable[bytes]]] = {PAGE: self._show}

    async def _show(self, body: bytes) -> bytes:
        asked = msgspec.msgpack.decode(body, type=AskedPage)
        scope = {
            "type": "http",
            "asgi": {"version": "3.0"},
            "http_version": "1.1",
            "method": asked.method,
            "scheme": asked.scheme,
            "tls_version": asked.tls_version,
            "path": asked.path,
            "raw_path": asked.path.encode(),
            "root_path": "",
            "query_string": asked.query,
            "headers": asked.headers,
            "client": (asked.peer, 0),
        }
        sent: list[MutableMapping[str, Any]] = []

        async def receive() -> MutableMapping[str, Any]:
            return {"type": "http.request", "body": asked.body, "more_body": False}

        async def send(message: MutableMapping[str, Any]) -> None:
            sent.append(message)

        await self._pages(scope, receive, send)
        start, *parts = sent
        content = b"".join(part.get("body", b"") for part in parts)
        headers = [(bytes(name), bytes(value)) for name, value in start["headers"]]
        return msgspec.msgpack.encode(ShownPage(start["status"], headers, content))
