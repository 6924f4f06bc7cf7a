"""ASGI middleware shared by the console and the admin API: raw paths, security headers and error responses."""

from __future__ import annotations

from typing import Final

from starlette.middleware.exceptions import ExceptionMiddleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from objstore.admin.errors import EXCEPTION_HANDLERS

__all__ = ["ConsoleMiddleware", "response_cookies"]

_SECURITY_HEADERS: Final = (
    (b"X-Content-Type-Options", b"nosniff"),
    (b"Referrer-Policy", b"no-referrer"),
    (b"Cross-Origin-Resource-Policy", b"same-origin"),
)
"""URLs contain object keys, and a page on the S3 port is another origin with the same cookies."""


class ConsoleMiddleware:
    """The outermost layer of both applications.

    It replaces the `Starlette` class, whose error middleware would send a plain-text 500 in place of the server's S3 error.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = ExceptionMiddleware(app, EXCEPTION_HANDLERS)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        cookies = Response()

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                added = [pair for pair in cookies.raw_headers if pair[0] == b"set-cookie"]
                message = {**message, "headers": [*message["headers"], *_SECURITY_HEADERS, *added]}
            await send(message)

        scope = {**scope, "path": _routing_path(scope["raw_path"]), "state": {"cookies": cookies}}
        await self._app(scope, receive, send_with_headers)


def response_cookies(request: Request) -> Response:
    """Return a placeholder whose cookies are added to the real response, even to an error or one from the S3 pipeline."""
    cookies: Response = request.state.cookies
    return cookies


def _routing_path(raw_path: bytes) -> str:
    """Return the path without percent-decoding it: keys are bytes, and `%2F` in a key is not a slash.

    `/s3` and `//s3/` become `/s3/`, the only form that a `Mount` matches. Some proxy configurations double the first slash.
    """
    path = raw_path.decode("latin-1")
    mount, _, rest = path.lstrip("/").partition("/")
    return f"/{mount}/{rest}" if mount else "/"
