"""The readiness probe for a running server. It uses only the standard library, because a probe has to be cheap."""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from objstore.config.addresses import parse_address
from objstore.config.sources import load_settings

__all__ = ["ask_readiness", "own_url"]

READY_PATH = "/_/health/ready"


def own_url(environ: Mapping[str, str], config_file: Path | None = None) -> str:
    """Return the URL of the server with the same settings; raise `StartupError`, or ValueError for its address."""
    settings = load_settings(
        flags={}, environ=environ, config_file=config_file, only=("address", "tls_cert")
    )
    address = parse_address(settings.listen.address)
    host = "127.0.0.1" if address.host in {"", "0.0.0.0", "::"} else address.host  # noqa: S104 - compared, not bound
    scheme = "http" if settings.listen.tls_cert is None else "https"
    return f"{scheme}://{address._replace(host=host)}"


def ask_readiness(url: str, *, timeout_s: float) -> tuple[bool, str]:
    """Return whether the server says that it is ready, and a line for a person."""
    target = urlsplit(url)
    connection: http.client.HTTPConnection
    if target.scheme == "https":
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = http.client.HTTPSConnection(target.netloc, timeout=timeout_s, context=context)
    else:
        connection = http.client.HTTPConnection(target.netloc, timeout=timeout_s)
    try:
        connection.request("GET", READY_PATH)
        answer = connection.getresponse()
        text = answer.read(4096).decode("utf-8", "replace").strip()
    except (OSError, http.client.HTTPException) as error:
        return False, f"{url} does not answer: {error}"
    finally:
        connection.close()
    if answer.status == http.client.OK:
        return True, f"{url} is ready"
    return False, f"{url} is not ready: {answer.status} {text}"
