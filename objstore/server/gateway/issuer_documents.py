"""HTTP client for the small documents that OIDC issuers publish.

It follows no redirects, so a request goes only to an address that an administrator allowed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final
from urllib.parse import urlencode, urlsplit

import msgspec

from objstore import __version__
from objstore.model.limits import KIB
from objstore.outbound.http import Endpoint, HttpConnection
from objstore.outbound.proxy import proxy_for
from objstore.outbound.tls import context_trusting

__all__ = ["fetch_document"]

_DOCUMENT_BYTES_MAX: Final = 256 * KIB
_REASON_CHARACTERS_MAX: Final = 600
_TIMEOUT_S: Final = 5
_HEADERS: Final = {"User-Agent": f"objstore/{__version__}", "Accept": "application/json, */*"}
"""Common web firewall rules reject requests that lack them."""
_tls_context: Final = lru_cache(maxsize=1)(context_trusting)


async def fetch_document(
    url: str,
    form: Mapping[str, str] | None = None,
    authorization: str = "",
    ca_file: Path | None = None,
) -> bytes:
    """GET a document, or POST a form, and return the response body. Raises `OSError` after an error or 5 seconds."""
    parts, endpoint = urlsplit(url), Endpoint.of(url)
    path = parts.path or "/"
    target = f"{path}?{parts.query}" if parts.query else path
    method, body, headers = "GET", b"", dict(_HEADERS)
    if form is not None:
        method, body = "POST", urlencode(form).encode()
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    if authorization:
        headers["Authorization"] = authorization
    async with asyncio.timeout(_TIMEOUT_S):
        connection = await HttpConnection.open(
            endpoint, _tls_context(ca_file) if endpoint.is_tls else None, proxy_for(url)
        )
        try:
            response = await connection.exchange(
                target, body, headers, method, limit_bytes=_DOCUMENT_BYTES_MAX
            )
        finally:
            connection.close()
    if response.status != 200:
        raise OSError(f"{url} responded with HTTP status {response.status}{_reason(response.body)}")
    return response.body


class _OAuthError(msgspec.Struct):
    """RFC 6749, section 5.2."""

    error: str
    error_description: str | None = None


def _reason(body: bytes) -> str:
    """Other bodies are omitted: they may be whole pages, and the client of a UserInfo request sees this text."""
    try:
        found = msgspec.json.decode(body, type=_OAuthError)
    except (ValueError, RecursionError):
        return ""
    text = ": ".join(filter(None, (found.error, found.error_description)))
    return f": {text[:_REASON_CHARACTERS_MAX]!r}"
