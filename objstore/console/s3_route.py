"""S3 for the page: requests go to the pipeline of the S3 port, with the caller that the session names in place of a signature.

What a browser would open by itself is always a download, which runs no script: the console's origin has the session.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, Final, TypeAlias
from urllib.parse import quote, unquote_to_bytes

from objstore.console.answers import Receive, Scope, Send
from objstore.console.origin_checks import require_own_origin, require_page
from objstore.console.request import Request
from objstore.console.session import SessionRoute
from objstore.policy.caller import Caller
from objstore.s3.reply import HeaderPairs

__all__ = ["DEAD", "AsCaller", "S3Route", "attachment", "scope_for", "with_headers"]

AsCaller: TypeAlias = Callable[[Caller, Scope, Receive, Send], Awaitable[None]]
"""The S3 pipeline, for somebody whom the console vouches for."""

DEAD: Final = (
    b"Content-Security-Policy",
    b"default-src 'none'; style-src 'unsafe-inline'; img-src data:; media-src data:; sandbox; frame-ancestors 'self'",
)
"""On everything that people stored: it may look like itself, and do nothing."""
_KEPT_BACK: Final = frozenset(
    {
        *(b"authorization", b"cookie", b"host", b"origin", b"x-objstore-console"),
        *(b"x-amz-content-sha256", b"x-amz-date", b"x-amz-security-token"),
    }
)
"""Headers that mean something else to S3, or nothing that it should hear."""
_READS: Final = frozenset({"GET", "HEAD"})
_LOOKS: Final = frozenset({b"cache-control", b"content-disposition", b"content-type", b"expires"})
_PLAIN: Final = re.compile(r"[^ !#-\[\]-~]")
_SLASH: Final = re.compile(r"[/\\]")


class S3Route:
    """Answers `/s3/...`."""

    def __init__(self, sessions: SessionRoute, s3: AsCaller) -> None:
        self._sessions = sessions
        self._s3 = s3

    async def __call__(self, request: Request) -> None:
        """Answer a request; links to objects need no header of the page."""
        require_own_origin(request)
        key = request.rest.partition("/")[2]
        is_read = request.method in _READS
        if not (is_read and key):
            require_page(request)
        signed_in = await self._sessions.require(request)
        headers = [DEAD]
        if request.method == "GET":
            headers.append((b"Cache-Control", b"no-store"))
            if key:
                headers.append((b"Content-Disposition", attachment(key)))
        send = with_headers(request.send, headers)
        await self._s3(signed_in.caller, scope_for(request), request.receive, send)


def scope_for(request: Request) -> Scope:
    """Return the request as it would stand on the S3 port; a host names no bucket here."""
    headers = [pair for pair in request.scope["headers"] if pair[0] not in _KEPT_BACK]
    path = f"/{request.rest}"
    return {
        **request.scope,
        "path": path,
        "raw_path": path.encode("latin-1"),
        "headers": [(b"host", b"localhost"), *headers],
    }


def with_headers(send: Send, headers: HeaderPairs) -> Send:
    """Return what sends an answer with some headers of ours in place of those that say how it looks."""

    async def send_so(message: MutableMapping[str, Any]) -> None:
        if message["type"] == "http.response.start":
            replaced = {name.lower() for name, _ in headers} & _LOOKS
            kept = [pair for pair in message["headers"] if pair[0].lower() not in replaced]
            message = {**message, "headers": [*kept, *headers]}
        await send(message)

    return send_so


def attachment(key: str) -> bytes:
    """Return the header that has a browser save an object under the last part of its key, which is percent-encoded."""
    name = unquote_to_bytes(key.rstrip("/").rpartition("/")[2]).decode("utf-8", "replace")
    name = _SLASH.sub("_", name)
    plain = _PLAIN.sub("_", name) or "object"
    return f"attachment; filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}".encode()
