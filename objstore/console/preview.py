"""Objects to look at, within the page: what browsers show by themselves, with nothing in it that could act.

The stored type decides, and only if it is one of a list: never the name, and never what the content looks like.
"""

from __future__ import annotations

import re
from collections.abc import MutableMapping
from typing import Any, Final
from urllib.parse import quote

from objstore.console.answers import Refusal
from objstore.console.origin_checks import require_own_origin
from objstore.console.request import Request
from objstore.console.s3_route import DEAD, AsCaller, scope_for, with_headers
from objstore.console.session import SessionRoute

__all__ = ["ViewRoute", "shown_type"]

_PLAIN: Final = b"text/plain; charset=utf-8"
_AS_IT_IS: Final = re.compile(
    rb"image/(?:png|jpeg|gif|webp|avif|bmp|x-icon|vnd\.microsoft\.icon|svg\+xml)"
    rb"|(?:audio|video)/[a-z0-9.+-]+|application/pdf|text/html"
)
_AS_TEXT: Final = re.compile(
    rb"text/[a-z0-9.+-]+|application/(?:[a-z0-9.+-]*\+)?(?:json|xml|javascript|yaml|x-yaml|toml|x-sh|x-ndjson|sql)"
)


def shown_type(stored: bytes) -> bytes | None:
    """Return the type that a browser is told; None for what is not shown."""
    kind = stored.partition(b";")[0].strip().lower()
    if _AS_IT_IS.fullmatch(kind):
        return stored if kind == b"text/html" else kind
    return _PLAIN if _AS_TEXT.fullmatch(kind) else None


class ViewRoute:
    """Answers `/view/BUCKET/KEY`."""

    def __init__(self, sessions: SessionRoute, s3: AsCaller) -> None:
        self._sessions = sessions
        self._s3 = s3

    async def __call__(self, request: Request) -> None:
        """Answer a request, which may be for a part: videos are read so."""
        require_own_origin(request)
        if request.method not in {"GET", "HEAD"}:
            raise Refusal(405, "MethodNotAllowed", "This can only be read.")
        signed_in = await self._sessions.require(request)
        version = request.query.get("versionId")
        query = b"" if version is None else f"versionId={quote(version)}".encode()
        scope = {**scope_for(request), "query_string": query}
        looked_at: list[MutableMapping[str, Any]] = []

        async def keep(message: MutableMapping[str, Any]) -> None:
            looked_at.append(message)

        bare = [pair for pair in scope["headers"] if pair[0] == b"host"]
        look = {**scope, "method": "HEAD", "headers": bare}
        await self._s3(signed_in.caller, look, request.receive, keep)
        headers = {name.lower(): value for name, value in looked_at[0]["headers"]}
        kind = shown_type(headers.get(b"content-type", b""))
        if looked_at[0]["status"] < 300 and kind is None:
            raise Refusal(415, "NoPreview", "Browsers do not show objects of this type.")
        shown = [DEAD, (b"Cache-Control", b"no-store"), (b"Content-Disposition", b"inline")]
        if kind is not None and looked_at[0]["status"] < 300:
            shown.append((b"Content-Type", kind))
        send = with_headers(request.send, shown)
        await self._s3(signed_in.caller, scope, request.receive, send)
