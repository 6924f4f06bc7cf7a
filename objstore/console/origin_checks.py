"""Host, origin and CSRF checks of the console.

Cookies are shared between ports, so a page on the S3 port can send requests here with the session. The console's own requests
carry a custom header. Another origin can send it only after a CORS preflight, which the console never grants.
"""

from __future__ import annotations

import ipaddress
from typing import Final

from starlette.requests import Request

from objstore.admin.connection import host_name, is_tls, last_header
from objstore.admin.errors import ConsoleError

__all__ = ["HEADER", "own_hosts", "require_known_host", "require_own_origin", "require_page"]

HEADER: Final = "x-objstore-console"
_OWN_SITES: Final = frozenset({"same-origin", "none"})
"""`Sec-Fetch-Site` values of the page's own requests and of a URL that the user typed."""


def require_known_host(request: Request) -> None:
    """Prevent DNS rebinding in development mode, where the keys are public."""
    if host_name(request) == "localhost":
        return
    try:
        ipaddress.ip_address(host_name(request))
    except ValueError:
        raise ConsoleError(
            421,
            "WrongHost",
            "With `serve --dev`, open the console at localhost or an IP address.",
        ) from None


def own_hosts(request: Request) -> set[str]:
    """Return the host names, with ports, under which the browser may reach this server."""
    hosts = (last_header(request, name) for name in ("host", "x-forwarded-host"))
    return {host.lower() for host in hosts if host}


def require_own_origin(request: Request, *, is_form: bool = False) -> None:
    """Reject a cross-origin request.

    Under `Referrer-Policy: no-referrer` a form sends `Origin: null`, so forms must also carry a CSRF token.
    """
    site = last_header(request, "sec-fetch-site")
    if site is not None:
        if site not in _OWN_SITES:
            raise ConsoleError(403, "WrongOrigin", "Cross-origin requests are not allowed.")
        return
    origin = last_header(request, "origin")
    if origin is None or (is_form and origin == "null"):
        return
    scheme, _, host = origin.lower().partition("://")
    # The reverse is allowed: behind a proxy that is not trusted, an HTTPS page arrives over plain HTTP.
    is_downgraded = is_tls(request) and scheme != "https"
    if is_downgraded or host not in own_hosts(request):
        raise ConsoleError(
            403,
            "WrongOrigin",
            "Cross-origin requests are not allowed. If you use a proxy, configure it to forward the Host header.",
        )


def require_page(request: Request) -> None:
    """Require the custom header that only the page's own scripts can send."""
    if last_header(request, HEADER) != "1":
        raise ConsoleError(403, "NotFromPage", "The header X-Objstore-Console: 1 is required.")
