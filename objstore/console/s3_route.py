"""The console's `/s3/` route: passes requests to the S3 pipeline, authenticated by the session instead of a signature.

Objects are always sent as sandboxed downloads, because a script at the console's origin could use the session.

The page names an object in the query, as `/s3/_?object=BUCKET/KEY`, because browsers and proxies normalize `//` and `..` in a
path. `_` is not a valid bucket name, so an older node rejects such a request instead of applying it to a bucket.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias
from urllib.parse import quote, unquote_to_bytes

from starlette.requests import Request
from starlette.types import Message, Receive, Scope, Send

from objstore.admin.errors import ConsoleError
from objstore.console.origin_checks import require_own_origin, require_page
from objstore.console.session import Sessions
from objstore.policy.caller import Caller
from objstore.s3.reply import HeaderPairs

__all__ = ["AS_STORED", "SANDBOX", "AsCaller", "S3Route", "attachment", "s3_scope", "with_headers"]

AsCaller: TypeAlias = Callable[[Caller, Scope, Receive, Send], Awaitable[None]]
"""The S3 pipeline, for a caller that the console has authenticated."""

SANDBOX: Final = (
    b"Content-Security-Policy",
    b"default-src 'none'; style-src 'unsafe-inline'; img-src data:; media-src data:; sandbox; frame-ancestors 'self'",
)
"""Sent with all stored content: it may render, but cannot run scripts or load anything."""
AS_STORED: Final = (b"Content-Encoding", b"identity")
"""Replaces the object's own encoding, which a browser would decode, or reject even in the response to HEAD."""
_STORED_ENCODING: Final = b"X-Objstore-Content-Encoding"
_NOT_FORWARDED: Final = frozenset(
    {
        *(b"authorization", b"cookie", b"host", b"origin", b"x-objstore-console"),
        *(b"x-amz-content-sha256", b"x-amz-date", b"x-amz-security-token"),
        *(b"accept-encoding", b"pragma"),
    }
)
"""Request headers that S3 would misinterpret or must not see."""
_OF_BROWSER: Final = frozenset({(b"cache-control", b"no-cache"), (b"cache-control", b"max-age=0")})
"""A browser adds one of these to a conditional request, and to all while its cache is disabled. S3 would store it."""
_OBJECT: Final = b"object="
_READS: Final = frozenset({"GET", "HEAD"})
_REPLACED: Final = frozenset(
    {b"cache-control", b"content-disposition", b"content-encoding", b"content-type", b"expires"}
)
_PLAIN: Final = re.compile(r"[^ !#-\[\]-~]")
_SLASH: Final = re.compile(r"[/\\]")


class S3Route:
    """ASGI application for `/s3/`."""

    def __init__(self, sessions: Sessions, s3: AsCaller) -> None:
        self._sessions = sessions
        self._s3 = s3

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve a request. Links to objects do not need the page's custom header."""
        request, forwarded = Request(scope), s3_scope(scope)
        require_own_origin(request)
        key = forwarded["path"][1:].partition("/")[2]
        is_read = request.method in _READS
        if not (is_read and key):
            require_page(request)
        signed_in = await self._sessions.require(request)
        headers = [SANDBOX]
        if is_read and key:
            headers.append(AS_STORED)
        if request.method == "GET":
            headers.append((b"Cache-Control", b"no-store"))
            if key:
                headers.append((b"Content-Disposition", attachment(key)))
        await self._s3(signed_in.caller, forwarded, receive, with_headers(send, headers))


def s3_scope(scope: Scope) -> Scope:
    """Return a request below a mount as a path-style S3 request, with the key exactly as it was sent."""
    headers = [
        (name, value)
        for name, value in scope["headers"]
        if name not in _NOT_FORWARDED and (name, value) not in _OF_BROWSER
    ]
    path = scope["path"].removeprefix(scope["root_path"])
    query = scope["query_string"]
    if path == "/_":
        path, query = _object_in_query(query)
    elif "/" not in path[1:]:
        # Older pages encode every slash of a key that contains `..`, including the one after the bucket.
        path = path.replace("%2F", "/", 1)
    return {
        **scope,
        "path": path,
        "raw_path": path.encode("latin-1"),
        "query_string": query,
        "headers": [(b"host", b"localhost"), *headers],
    }


def _object_in_query(query: bytes) -> tuple[str, bytes]:
    """Return the path that the `object` parameter names, and the other parameters unchanged."""
    parameters = query.split(b"&")
    values = [one.removeprefix(_OBJECT) for one in parameters if one.startswith(_OBJECT)]
    name = unquote_to_bytes(values[0].replace(b"+", b" ")) if len(values) == 1 else b""
    bucket, _, key = name.partition(b"/")
    if not bucket or not key:
        raise ConsoleError(400, "InvalidParameter", "Send one parameter object=BUCKET/KEY.")
    return f"/{quote(name)}", b"&".join(one for one in parameters if not one.startswith(_OBJECT))


def with_headers(send: Send, headers: HeaderPairs) -> Send:
    """Wrap `send` to add response headers. They replace the object's own presentation headers, in any letter case."""

    async def send_with_headers(message: Message) -> None:
        if message["type"] == "http.response.start":
            replaced = {name.lower() for name, _ in headers} & _REPLACED
            kept = [pair for pair in message["headers"] if pair[0].lower() not in replaced]
            kept += [
                (_STORED_ENCODING, value)
                for name, value in message["headers"]
                if name.lower() == b"content-encoding"
            ]
            message = {**message, "headers": [*kept, *headers]}
        await send(message)

    return send_with_headers


def attachment(key: str, disposition: str = "attachment") -> bytes:
    """Return the Content-Disposition that saves an object under the last segment of its percent-encoded key."""
    name = unquote_to_bytes(key.rstrip("/").rpartition("/")[2]).decode("utf-8", "replace")
    name = _SLASH.sub("_", name)
    plain = _PLAIN.sub("_", name) or "object"
    return f"{disposition}; filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}".encode()
