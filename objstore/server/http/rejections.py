"""Error responses for requests that parse as HTTP but are rejected before they reach an application."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from objstore.model.startup import REQUIRES_TLS
from objstore.server.http.head import error_answer

__all__ = ["REFUSALS", "RefusedError", "refuse_crowd", "refuse_host", "refuse_http", "refuse_start"]

_Send = Callable[[dict[str, Any]], Awaitable[None]]

REFUSALS: Final = {
    400: (400, "BadRequest", "The Host header does not match the request target."),
    405: (405, "MethodNotAllowed", "The specified method is not allowed against this resource."),
    414: (414, "RequestURITooLong", "The request target is longer than this server accepts."),
    501: (
        501,
        "NotImplemented",
        "This transfer coding cannot be sent together with an offer to upgrade the protocol.",
    ),
    505: (505, "HttpVersionNotSupported", "The HTTP version specified is not supported."),
}
"""Status, S3 error code and message, by status."""


class RefusedError(Exception):
    """A request that parses and is refused all the same (raised through the parser)."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


async def refuse_host(_scope: Any, _receive: Any, send: _Send) -> None:
    """Answer, in the place of the application, a request without exactly one Host header (RFC 9112, section 3.2)."""
    await _refuse(send, 400, "InvalidRequest", "Each request must have exactly one Host header.")


async def refuse_http(_scope: Any, _receive: Any, send: _Send) -> None:
    """Answer, in the place of the application, a request that came without TLS to a port that wants it."""
    message = f"{REQUIRES_TLS}: use a URL that begins with https://."
    await _refuse(send, 400, "InvalidRequest", message, (b"Connection", b"close"))


async def refuse_start(_scope: Any, _receive: Any, send: _Send) -> None:
    """Answer, in the place of the application, a request that has waited too long for a server that still starts."""
    await _refuse(send, 503, "ServiceUnavailable", "The server is starting. Please try again.")


async def refuse_crowd(_scope: Any, _receive: Any, send: _Send) -> None:
    """Answer, in the place of the application, a request that found no room."""
    await _refuse(send, 503, "SlowDown", "Please reduce your request rate: too many connections.")


async def _refuse(
    send: _Send, status: int, code: str, message: str, *more: tuple[bytes, bytes]
) -> None:
    headers, body = error_answer(code, message)
    headers += [(b"Content-Length", b"%d" % len(body)), *more]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})
