"""The benchmark target: the parsed endpoint URL and its TLS trust settings."""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from objstore.bench.signer import Credentials
from objstore.model.startup import StartupError
from objstore.outbound.tls import client_context

__all__ = ["Target", "parse_endpoint"]

_PORTS: Final = {"http": 80, "https": 443}


class Target(msgspec.Struct, frozen=True):
    """An endpoint and its credentials. It is passed to worker processes."""

    host: str
    port: int
    is_tls: bool
    credentials: Credentials
    ca_file: Path | None = None
    """Certificates to trust instead of the system's."""

    @property
    def url(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.host_header.decode()}"

    @property
    def host_header(self) -> bytes:
        """The Host header, which includes the port unless it is the default."""
        name = f"[{self.host}]" if ":" in self.host else self.host
        usual = _PORTS["https" if self.is_tls else "http"]
        return (name if self.port == usual else f"{name}:{self.port}").encode()

    def tls_context(self) -> ssl.SSLContext | None:
        """Return the TLS context, or None for HTTP. Raises `StartupError`."""
        if not self.is_tls:
            return None
        try:
            return client_context(ca_file=self.ca_file)
        except (OSError, ssl.SSLError) as error:
            raise StartupError(
                f"cannot use the certificates in {self.ca_file}: {error}",
                next_step="--ca-file must be a PEM file with the CA certificate",
            ) from error


def parse_endpoint(url: str) -> tuple[str, int, bool]:
    """Return the host, the port and whether TLS is used. Raises `StartupError` for an invalid endpoint."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError as error:
        raise StartupError(f"{url!r} is not a valid endpoint: {error}") from error
    if parts.scheme not in _PORTS or not parts.hostname or parts.path.strip("/") or parts.query:
        raise StartupError(
            f"{url!r} is not a valid endpoint",
            next_step="pass only the scheme, host and port, such as --url "
            "http://127.0.0.1:9000; use --bucket for the bucket",
        )
    return parts.hostname, port or _PORTS[parts.scheme], parts.scheme == "https"
