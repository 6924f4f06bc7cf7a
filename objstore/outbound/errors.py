"""The error that every outbound client raises, and readable causes for network failures."""

from __future__ import annotations

import os
import socket
import ssl
from typing import Final

__all__ = ["OutboundError", "ProxyError", "transport_error"]

_CERTIFICATE_STEPS: Final = {
    **dict.fromkeys((9, 10), "check its dates and the clock of this machine"),
    **dict.fromkeys((62, 64), "use a host name that it lists"),
}
"""By OpenSSL's verification code."""
_UNKNOWN_CA_STEP: Final = (
    "supply its CA certificate with `import --ca-file`, a target's option `ca`, or SSL_CERT_FILE"
)


class OutboundError(Exception):
    """A request to another server failed. `str(error)` is the cause, readable by an operator and free of secrets.

    `retryable` says that the same request may succeed later without a change of configuration. `status` is the HTTP status, or 0
    if there was no complete response. `code`, `region` and `host_id` come from an S3 error, if it has them.
    """

    server = ""
    """The `Server` header of an S3 error."""

    def __init__(
        self,
        cause: str,
        *,
        retryable: bool,
        status: int = 0,
        code: str = "",
        region: str = "",
        host_id: str = "",
    ) -> None:
        super().__init__(cause)
        self.retryable = retryable
        self.status = status
        self.code = code
        self.region = region
        self.host_id = host_id


class ProxyError(OSError):
    """The HTTP proxy is malformed, cannot be reached, or rejected a request. The message is free of secrets."""


def transport_error(error: Exception, host: str) -> OutboundError:
    """Describe a failure to connect, send or receive."""
    inner = getattr(error, "certificate_error", None) or getattr(error, "os_error", error)
    if isinstance(inner, ssl.SSLCertVerificationError):
        step = _CERTIFICATE_STEPS.get(inner.verify_code, _UNKNOWN_CA_STEP)
        cause = f"the TLS certificate of {host} is not trusted ({inner.verify_message}); {step}"
        return OutboundError(cause, retryable=False)
    if isinstance(inner, ProxyError):
        cause = str(inner)
    elif isinstance(inner, ssl.SSLError):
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
