"""The connection details of a running test server."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

__all__ = ["OWN_HEADER", "SETUP_NAME", "Endpoint", "ServerFailed", "TlsFiles"]

OWN_HEADER: Final = "x-objstore-kit"
"""The header that marks the kit's internal requests. The server does not record them, and injects no faults into them."""
SETUP_NAME: Final = "setup"
"""The file in the scratch directory through which the server gets its encoded setup."""


class ServerFailed(RuntimeError):
    """The server did not start, or exited. The message ends with the last lines of its log, or with the next step."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """Paths of the PEM files with the server certificate, its key, and the CA certificate that clients must trust."""

    cert: Path
    key: Path
    authority: Path


class Endpoint(Protocol):
    """The address and the root keys of a running server. `S3Server` implements it."""

    access_key: str
    secret_key: str
    region: str
    tls: TlsFiles | None

    @property
    def endpoint_url(self) -> str:
        """The S3 endpoint URL."""
        ...

    @property
    def port(self) -> int:
        """TCP port of the S3 listener."""
        ...

    @property
    def has_ended(self) -> bool:
        """Whether the process has exited."""
        ...
