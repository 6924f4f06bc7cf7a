"""Static files of the console: the page and its modules.

Module URLs contain a hash of all modules, so browsers cache them for a year and never mix two versions. Files are served from a
copy in memory. Otherwise an upgrade under a running server would put new content at the old immutable URLs.
"""

from __future__ import annotations

import base64
import hashlib
import os
import re
from typing import Final, NamedTuple

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import Response
from starlette.staticfiles import PathLike, StaticFiles
from starlette.types import ASGIApp, Receive, Scope, Send

from objstore.console import PAGE_NAME, WEB

__all__ = ["Assets", "accepts_gzip", "compressed"]

_ADD_SLASH: Final = (
    b'<script data-inline>if (!location.pathname.endsWith("/")) location.pathname += "/";</script>'
)
"""If a proxy serves the page at `/ui`, relative URLs need `/ui/`. The script is inline because no module would load."""
_INLINE_SCRIPT: Final = re.compile(
    rb'<script (?:type="importmap"|data-inline)>(.*?)</script>', re.DOTALL
)
_TYPES: Final = {
    ".css": "text/css",
    ".ico": "image/x-icon",
    ".js": "text/javascript",
    ".json": "application/json; charset=utf-8",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".webmanifest": "application/manifest+json",
    ".woff2": "font/woff2",
}
"""Fixed here because `mimetypes` depends on the host, and browsers reject a module with the wrong type."""
_POLICY: Final = (
    "default-src 'none'; script-src 'self'{hashes}; style-src 'self'; img-src 'self'; media-src 'self'; connect-src 'self'; "
    "font-src 'self'; manifest-src 'self'; frame-src 'self'; worker-src 'self'; form-action 'self'; base-uri 'none'; "
    "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types objstore"
)
_ZERO_WEIGHT: Final = re.compile(r"q=0(?:\.0*)?")


class _File(NamedTuple):
    content: bytes
    media_type: str
    headers: dict[str, str]
    stat: os.stat_result


class Assets(StaticFiles):
    """Serves `/` and `/assets/HASH/NAME`. With `reload`, each request for the page reads the files again."""

    def __init__(self, *, reload: bool) -> None:
        super().__init__()
        self._reload = reload
        self._files = _read_files()

    def get_path(self, scope: Scope) -> str:
        """Return the URL path without normalizing it. It is only a key of the copy in memory."""
        return str(scope["path"])

    def lookup_path(self, path: str) -> tuple[str, os.stat_result | None]:
        """Find a file in memory. Starlette calls this in a worker thread."""
        if self._reload and path == "/":
            self._files = _read_files()
        file = self._files.get(path)
        return path, None if file is None else file.stat

    def file_response(
        self,
        full_path: PathLike,
        stat_result: os.stat_result,  # noqa: ARG002 - the base class passes it
        scope: Scope,
        status_code: int = 200,
    ) -> Response:
        """Return the file, or a 304 with the same headers."""
        file = self._files.get(str(full_path))
        if file is None:  # reloaded since the lookup
            raise HTTPException(404)
        if self.is_not_modified(Headers(file.headers), Headers(scope=scope)):
            return Response(None, 304, file.headers)
        return Response(file.content, status_code, file.headers, file.media_type)


def _read_files() -> dict[str, _File]:
    """Read all files and return them by URL path."""
    paths = {path.relative_to(WEB).as_posix(): path for path in WEB.rglob("*") if path.is_file()}
    page = paths.pop(PAGE_NAME, None)
    contents = {name: paths[name].read_bytes() for name in sorted(paths)}
    hasher = hashlib.sha256()
    for name, content in contents.items():
        hasher.update(b"%s %d " % (name.encode(), len(content)) + content)
    digest = hasher.hexdigest()[:16]
    headers = {"Cache-Control": "public, max-age=31536000, immutable", "ETag": f'"{digest}"'}
    files = {
        f"/assets/{digest}/{name}": _File(
            contents[name], _TYPES.get(path.suffix, "text/plain"), headers, path.stat()
        )
        for name, path in paths.items()
    }
    if page is not None:
        content = page.read_bytes().replace(b"{assets}", f"assets/{digest}".encode())
        content = content.replace(b"</title>", b"</title>" + _ADD_SLASH, 1)
        files["/"] = _File(content, "text/html", _page_headers(content), page.stat())
    return files


def _page_headers(content: bytes) -> dict[str, str]:
    hashes = "".join(
        f" 'sha256-{base64.b64encode(hashlib.sha256(script).digest()).decode()}'"
        for script in _INLINE_SCRIPT.findall(content)
    )
    return {
        "Cache-Control": "no-cache",
        "Content-Security-Policy": _POLICY.format(hashes=hashes),
        "Cross-Origin-Opener-Policy": "same-origin",
        "ETag": f'"{hashlib.sha256(content).hexdigest()[:16]}"',
    }


def accepts_gzip(header: str) -> bool:
    """Return whether an Accept-Encoding header allows gzip (RFC 9110, section 12.5.3)."""
    members = (member.partition(";") for member in header.lower().split(","))
    weights = {coding.strip(): weight.strip() for coding, _, weight in members}
    weight = weights.get("gzip", weights.get("*"))
    return weight is not None and not _ZERO_WEIGHT.fullmatch(weight)


def compressed(app: ASGIApp) -> ASGIApp:
    """Compress responses for clients that accept gzip. Starlette's middleware alone would compress for `gzip;q=0` too."""
    gzip = GZipMiddleware(app, minimum_size=200)

    async def negotiate(scope: Scope, receive: Receive, send: Send) -> None:
        header = ",".join(Headers(scope=scope).getlist("accept-encoding"))
        coding = b"gzip" if accepts_gzip(header) else b"identity"
        others = [pair for pair in scope["headers"] if pair[0] != b"accept-encoding"]
        await gzip({**scope, "headers": [*others, (b"accept-encoding", coding)]}, receive, send)

    return negotiate
