"""Gzip for static files. Starlette's middleware looks only for the word `gzip`, so it would compress for `gzip;q=0` too."""

from __future__ import annotations

import re
from typing import Final

from starlette.datastructures import Headers
from starlette.middleware.gzip import GZipMiddleware
from starlette.types import ASGIApp, Receive, Scope, Send

__all__ = ["accepts_gzip", "compressed"]

_ZERO_WEIGHT: Final = re.compile(r"q=0(?:\.0*)?")


def accepts_gzip(header: str) -> bool:
    """Return whether an Accept-Encoding header allows gzip (RFC 9110, section 12.5.3)."""
    members = (member.partition(";") for member in header.lower().split(","))
    weights = {coding.strip(): weight.strip() for coding, _, weight in members}
    weight = weights.get("gzip", weights.get("*"))
    return weight is not None and not _ZERO_WEIGHT.fullmatch(weight)


def compressed(app: ASGIApp) -> ASGIApp:
    """Wrap an application so that its responses are compressed for clients that accept gzip."""
    gzip = GZipMiddleware(app, minimum_size=200)

    async def negotiate(scope: Scope, receive: Receive, send: Send) -> None:
        header = ",".join(Headers(scope=scope).getlist("accept-encoding"))
        coding = b"gzip" if accepts_gzip(header) else b"identity"
        others = [pair for pair in scope["headers"] if pair[0] != b"accept-encoding"]
        await gzip({**scope, "headers": [*others, (b"accept-encoding", coding)]}, receive, send)

    return negotiate
