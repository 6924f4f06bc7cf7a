"""The console's `/view/` route: sandboxed inline previews of objects.

The stored content type decides, checked against an allowlist. If the uploader set none, the key's extension decides. The content
is never used to guess the type.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote

from starlette.requests import Request
from starlette.types import Message, Receive, Scope, Send

from objstore.admin.errors import ConsoleError
from objstore.console.origin_checks import require_own_origin
from objstore.console.s3_route import (
    AS_STORED,
    SANDBOX,
    AsCaller,
    attachment,
    s3_scope,
    with_headers,
)
from objstore.console.session import Sessions

__all__ = ["ViewRoute", "shown_type"]

_PLAIN: Final = b"text/plain; charset=utf-8"
_AS_IT_IS: Final = re.compile(
    rb"image/(?:png|jpeg|gif|webp|avif|bmp|x-icon|vnd\.microsoft\.icon|svg\+xml)"
    rb"|(?:audio|video)/[a-z0-9.+-]+|application/pdf|text/html"
)
_AS_TEXT: Final = re.compile(
    rb"text/[a-z0-9.+-]+|application/(?:[a-z0-9.+-]*\+)?(?:json|xml|javascript|yaml|x-yaml|toml|x-sh|x-ndjson|sql)"
)
_UNTYPED: Final = frozenset({b"", b"binary/octet-stream", b"application/octet-stream"})
_BY_EXTENSION: Final = {
    **{name: f"image/{name}" for name in ("png", "jpeg", "gif", "webp", "avif", "bmp")},
    "jpg": "image/jpeg",
    "ico": "image/x-icon",
    "svg": "image/svg+xml",
    "mp4": "video/mp4",
    "m4v": "video/mp4",
    "webm": "video/webm",
    "mov": "video/quicktime",
    "mp3": "audio/mpeg",
    "m4a": "audio/mp4",
    "wav": "audio/wav",
    "flac": "audio/flac",
    "ogg": "audio/ogg",
    "opus": "audio/ogg",
    "pdf": "application/pdf",
    **dict.fromkeys(
        (
            *("txt", "log", "md", "rst", "csv", "tsv", "json", "jsonl", "ndjson", "xml"),
            *("yaml", "yml", "toml", "ini", "conf", "cfg", "sql", "html", "htm", "css"),
            *("js", "py", "sh", "go", "rs", "java", "c", "h", "tf"),
        ),
        "text/plain",
    ),
}
"""Fixed here because `mimetypes` depends on the host. HTML is rendered only if it was stored as HTML."""


def shown_type(stored: bytes, key: str = "") -> bytes | None:
    """Return the content type to send, or None if the object has no preview."""
    kind = stored.partition(b";")[0].strip().lower()
    if kind in _UNTYPED and "." in key:
        kind = _BY_EXTENSION.get(key.rpartition(".")[2].lower(), "").encode()
    if _AS_IT_IS.fullmatch(kind):
        return stored if kind == b"text/html" else kind
    return _PLAIN if _AS_TEXT.fullmatch(kind) else None


class ViewRoute:
    """ASGI application for `/view/BUCKET/KEY`."""

    def __init__(self, sessions: Sessions, s3: AsCaller) -> None:
        self._sessions = sessions
        self._s3 = s3

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve an object or a range of it, after an internal HEAD request for its content type."""
        request = Request(scope)
        require_own_origin(request)
        if request.method not in {"GET", "HEAD"}:
            raise ConsoleError(405, "MethodNotAllowed", "Only GET and HEAD are allowed.")
        signed_in = await self._sessions.require(request)
        version = request.query_params.get("versionId")
        query = b"" if version is None else f"versionId={quote(version)}".encode()
        scope = {**s3_scope(scope), "query_string": query}
        head: list[Message] = []

        async def keep(message: Message) -> None:
            head.append(message)

        bare = [pair for pair in scope["headers"] if pair[0] == b"host"]
        head_scope = {**scope, "method": "HEAD", "headers": bare}
        await self._s3(signed_in.caller, head_scope, receive, keep)
        headers = {name.lower(): value for name, value in head[0]["headers"]}
        key = scope["path"][1:].partition("/")[2]
        kind = shown_type(headers.get(b"content-type", b""), key)
        if head[0]["status"] < 300 and kind is None:
            raise ConsoleError(415, "NoPreview", "No preview is available for this content type.")
        shown = [
            SANDBOX,
            (b"Cache-Control", b"no-store"),
            (b"Content-Disposition", attachment(key, "inline")),
        ]
        if request.method == "HEAD" or "range" in request.headers:
            shown.append(AS_STORED)  # A browser cannot decode a part of a compressed stream.
        if kind is not None and head[0]["status"] < 300:
            shown.append((b"Content-Type", kind))
        send = with_headers(send, shown)
        await self._s3(signed_in.caller, scope, receive, send)
