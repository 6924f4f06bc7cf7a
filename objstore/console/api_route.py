"""The admin API for the page: who asks is who signed in."""

from __future__ import annotations

from objstore.console.admin.api import AdminApi
from objstore.console.origin_checks import require_own_origin, require_page
from objstore.console.request import Request
from objstore.console.session import SessionRoute
from objstore.s3.reply import Reply

__all__ = ["ApiRoute"]


class ApiRoute:
    """Answers `/api/...`."""

    def __init__(self, sessions: SessionRoute, api: AdminApi) -> None:
        self._sessions = sessions
        self._api = api

    async def __call__(self, request: Request) -> Reply:
        """Answer a request."""
        require_own_origin(request)
        require_page(request)
        signed_in = await self._sessions.require(request)
        return await self._api.answer(request, request.rest, signed_in.asker)
