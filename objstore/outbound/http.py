"""HTTP sessions for outbound requests, and readable causes for their failures."""

from __future__ import annotations

import os
import socket
import ssl

from objstore.lazy_imports import aiohttp
from objstore.outbound.errors import OutboundError

__all__ = ["new_session", "transport_error"]


def new_session(
    *, ca_pem: str = "", connections: int = 64, timeout_s: float = 60.0
) -> aiohttp.ClientSession:
    """Return a session without cookies, proxies or decompression. Pass `allow_redirects=False` with each request.

    `ca_pem` holds certificates to trust besides the system's. `timeout_s` limits connecting and each wait for response bytes.
    """
    context = None
    if ca_pem:
        context = ssl.create_default_context()
        try:
            context.load_verify_locations(cadata=ca_pem)
        except (ssl.SSLError, TypeError, ValueError) as error:
            raise OutboundError(
                "the CA certificate is not in PEM format", retryable=False
            ) from error
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=connections, ssl=context or True),
        timeout=aiohttp.ClientTimeout(sock_connect=timeout_s, sock_read=timeout_s),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type"),
        read_bufsize=512 * 1024,
        max_field_size=64 * 1024,
    )


def transport_error(error: Exception, host: str) -> OutboundError:
    """Describe a failure to connect, send or receive."""
    inner = getattr(error, "certificate_error", None) or getattr(error, "os_error", error)
    if isinstance(inner, ssl.SSLCertVerificationError):
        cause = f"the TLS certificate of {host} is not trusted ({inner.verify_message}); supply its CA certificate"
        return OutboundError(cause, retryable=False)
    if isinstance(inner, ssl.SSLError):
        cause = f"the TLS handshake with {host} failed ({inner.reason}); check whether it expects http://"
    elif isinstance(inner, TimeoutError):
        cause = f"{host} did not respond in time"
    elif isinstance(inner, socket.gaierror):
        cause = f"the name of {host} cannot be resolved ({inner.strerror})"
    elif isinstance(inner, OSError) and inner.errno:
        cause = f"the connection to {host} failed ({os.strerror(inner.errno)})"
    else:
        cause = (
            f"{host} closed the connection or sent an incomplete response ({type(error).__name__})"
        )
    return OutboundError(cause, retryable=True)
