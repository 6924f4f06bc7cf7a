"""Strict variants of Starlette's route and router: no redirects, and JSON errors."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Match, Route, Router
from starlette.types import Receive, Scope, Send

from objstore.admin.errors import ConsoleError

__all__ = ["MethodRoute", "strict_router"]


class MethodRoute(Route):
    """A route for one method. A GET route also serves HEAD, which its endpoint sees as GET."""

    def __init__(
        self, method: str, path: str, endpoint: Callable[[Request], Awaitable[Response]]
    ) -> None:
        super().__init__(path, endpoint, methods=[method])
        self._method = method

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        method = "GET" if scope["method"] == "HEAD" else scope["method"]
        if method != self._method:
            return Match.NONE, {}
        match, child_scope = super().matches(scope)
        # The HTTP server has its own copy of the scope, and omits the body of a HEAD response.
        return match, {**child_scope, "method": method}


def strict_router(routes: Sequence[BaseRoute], not_found: str) -> Router:
    """Return a router that responds with 404 `NoSuchPath` and the given message if no route matches."""

    async def default(_scope: Scope, _receive: Receive, _send: Send) -> None:
        raise ConsoleError(404, "NoSuchPath", not_found)

    return Router(routes, redirect_slashes=False, default=default)
