"""Request properties that security checks rely on, where Starlette's own accessors are not strict enough."""

from __future__ import annotations

from urllib.parse import urlsplit

from starlette.requests import HTTPConnection, cookie_parser

__all__ = ["cookie_values", "host_name", "is_tls", "last_header", "peer_address"]


def last_header(request: HTTPConnection, name: str) -> str | None:
    """Return the last value of a header, which is the one that a proxy appended. `request.headers` returns the first."""
    values = request.headers.getlist(name)
    return values[-1] if values else None


def cookie_values(request: HTTPConnection, name: str) -> list[str]:
    """Return all cookies of a name. `request.cookies` keeps only one, which a page on another port may have planted.

    Non-ASCII cookies are skipped, because the parser strips Unicode spaces and would let a name imitate the `__Host-` prefix.
    So are escape sequences, which older Python versions unquote in quadratic time.
    """
    pairs = ";".join(request.headers.getlist("cookie")).split(";")
    parsed = (cookie_parser(pair) for pair in pairs if pair.isascii() and "\\" not in pair)
    return [cookie[name] for cookie in parsed if name in cookie]


def host_name(request: HTTPConnection) -> str:
    """Return the Host header without the port, or "" if it is malformed. `request.url` would substitute the server's address."""
    try:
        return urlsplit(f"//{last_header(request, 'host') or ''}").hostname or ""
    except ValueError:
        return ""


def is_tls(request: HTTPConnection) -> bool:
    """Return whether the browser uses TLS, to this server or to a trusted proxy."""
    return bool(request.scope["scheme"] == "https")


def peer_address(request: HTTPConnection) -> str:
    """Return the client's IP address, or "" if it is unknown."""
    return request.client.host if request.client else ""
