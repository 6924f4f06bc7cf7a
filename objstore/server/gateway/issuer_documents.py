"""HTTP client for the small documents that OIDC issuers publish.

It follows no redirects and uses no proxy, so a request goes only to an address that an administrator allowed.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import urlencode, urlsplit

from objstore import __version__
from objstore.cluster.etcd.http import Endpoint, HttpConnection
from objstore.model.limits import KIB

__all__ = ["fetch_document"]

_DOCUMENT_BYTES_MAX: Final = 256 * KIB
_TIMEOUT_S: Final = 5
_OK: Final = 200
_HEADERS: Final = {"User-Agent": f"objstore/{__version__}", "Accept": "application/json, */*"}
"""Common web firewall rules reject requests that lack them."""


async def fetch_document(
    url: str, form: Mapping[str, str] | None = None, authorization: str = ""
) -> bytes:
    """Return the document at an `https` or `http` URL, or the answer to a form. Raises `OSError` for none within five seconds."""
    parts = urlsplit(url)
    is_tls = parts.scheme == "https"
    port = parts.port or (443 if is_tls else 80)
    endpoint = Endpoint(url, parts.hostname or "", port, is_tls=is_tls)
    path = parts.path or "/"
    target = f"{path}?{parts.query}" if parts.query else path
    async with asyncio.timeout(_TIMEOUT_S):
        connection = await HttpConnection.open(endpoint, _authorities() if is_tls else None)
        try:
            method, body, headers = ("GET", b"", {}) if form is None else _sent(form)
            if authorization:
                headers["Authorization"] = authorization
            answer = await connection.exchange(
                target, body, _HEADERS | headers, method, limit_bytes=_DOCUMENT_BYTES_MAX
            )
        finally:
            connection.close()
    if answer.status != _OK:
        raise OSError(f"{url} responded with HTTP status {answer.status}")
    return answer.body


def _sent(form: Mapping[str, str]) -> tuple[str, bytes, dict[str, str]]:
    kind = {"Content-Type": "application/x-www-form-urlencoded"}
    return "POST", urlencode(form).encode(), kind


@lru_cache(maxsize=1)
def _authorities() -> ssl.SSLContext:
    return ssl.create_default_context()
