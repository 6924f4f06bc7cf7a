"""The console's application: the page, and the routes that it asks.

Nothing that it does not know is answered with the page: a script that asks for something that is gone must see that.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from objstore.console.admin.api import told
from objstore.console.answers import Receive, Refusal, Scope, Send, send_reply
from objstore.console.assets import Assets
from objstore.console.origin_checks import require_known_host
from objstore.console.request import Request
from objstore.model.errors import ObjstoreError
from objstore.s3.reply import Reply
from objstore.s3.xml import escape_text

__all__ = ["Console", "Route"]

Route = Callable[[Request], Awaitable[Reply | None]]
"""Answers what begins with its name; None where it has sent the answer itself."""

_READS: Final = frozenset({"GET", "HEAD"})


class Console:
    """Plain ASGI."""

    def __init__(
        self, assets: Assets, routes: Mapping[str, Route], *, s3_port: int, is_dev: bool
    ) -> None:
        self._assets = assets
        self._routes = routes
        self._s3_port = s3_port
        self._is_dev = is_dev

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        request = Request(scope, receive, send)
        try:
            reply = await self._answer(request)
        except Refusal as refusal:
            reply = refusal.reply()
        except ObjstoreError as error:
            if request.is_answered:
                raise
            reply = told(error)
        if reply is not None:
            await send_reply(request.send, reply, is_head=request.method == "HEAD")

    async def _answer(self, request: Request) -> Reply | None:
        if self._is_dev:
            require_known_host(request)
        if request.is_signed:
            return self._tell_port(request)
        route = self._routes.get(request.route)
        if route is not None:
            return await route(request)
        if request.method not in _READS:
            raise Refusal(405, "MethodNotAllowed", "This can only be read.")
        if request.path == "/":
            return self._assets.page(request.headers)
        if request.route == "assets":
            module = self._assets.module(request.rest, request.headers)
            if module is not None:
                return module
        raise Refusal(404, "NoSuchPath", "The console has no page of this name.")

    def _tell_port(self, request: Request) -> Reply:
        """Say where S3 is: clients show the text of an error in S3's form, and nothing else."""
        host = f"[{request.host_name}]" if ":" in request.host_name else request.host_name
        place = f"{request.scope['scheme']}://{host}:{self._s3_port}"
        text = escape_text(f"This is the web console. S3 is served at {place}")
        document = (
            '<?xml version="1.0" encoding="UTF-8"?>\n'
            f"<Error><Code>InvalidRequest</Code><Message>{text}</Message></Error>"
        )
        return Reply(400, [(b"Content-Type", b"application/xml")], document.encode())
