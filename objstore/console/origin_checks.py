"""Who may ask anything at all: requests of the page itself, and links that cannot say more than a browser lets them.

Ports do not separate cookies: a page on the S3 port can send requests here, and the session goes with them. What tells them apart
is a header that other origins may not send without asking first, and nobody here ever says yes.
"""

from __future__ import annotations

import ipaddress
from typing import Final

from objstore.console.answers import Refusal
from objstore.console.request import Request

__all__ = ["HEADER", "own_hosts", "require_known_host", "require_own_origin", "require_page"]

HEADER: Final = b"x-objstore-console"
_OWN_SITES: Final = frozenset({b"same-origin", b"none"})
"""What `Sec-Fetch-Site` says of the page's own requests, and of an address that somebody typed."""


def require_known_host(request: Request) -> None:
    """Refuse, in development mode, a name that a stranger may have pointed to this machine: everybody knows the keys."""
    if request.host_name == "localhost":
        return
    try:
        ipaddress.ip_address(request.host_name)
    except ValueError:
        raise Refusal(
            421,
            "WrongHost",
            "With --dev the console answers at localhost and at IP addresses only.",
        ) from None


def own_hosts(request: Request) -> set[str]:
    """Return what the browser may call this server, with the port."""
    forwarded = request.headers.get(b"x-forwarded-host", b"").decode("latin-1").lower()
    return {request.host, forwarded} - {""}


def require_own_origin(request: Request, *, is_form: bool = False) -> None:
    """Refuse a request that a page of another origin has sent.

    Forms of a page that tells no addresses name no origin (`null`): they have to carry a token.
    """
    site = request.headers.get(b"sec-fetch-site")
    if site is not None:
        if site not in _OWN_SITES:
            raise Refusal(403, "WrongOrigin", "This request comes from a page of another origin.")
        return
    origin = request.headers.get(b"origin")
    if origin is None or (is_form and origin == b"null"):
        return
    scheme, _, host = origin.decode("latin-1").lower().partition("://")
    # The reverse is allowed: behind a proxy that is not trusted, an HTTPS page arrives over plain HTTP.
    is_downgraded = request.is_tls and scheme != "https"
    if is_downgraded or host not in own_hosts(request):
        raise Refusal(
            403,
            "WrongOrigin",
            "This request comes from a page of another origin, or through a proxy that does not pass on the Host header.",
        )


def require_page(request: Request) -> None:
    """Refuse what only a script of the page may ask, where the header is missing that other origins cannot send."""
    if request.headers.get(HEADER) != b"1":
        raise Refusal(403, "NotFromPage", "This request needs the header X-Objstore-Console: 1.")
