"""The readiness probe for a running server. It imports little, because a probe has to be cheap."""

from __future__ import annotations

import argparse
import http.client
import ssl
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from objstore.config.addresses import ANY_HOST, parse_address
from objstore.config.minio.certificates import tls_settings
from objstore.config.minio.variables import MinioVariables
from objstore.config.sources import load_settings
from objstore.model.startup import REQUIRES_TLS

__all__ = ["ask_readiness", "own_url", "tls_next_step"]

READY_PATH = "/_/health/ready"


def own_url(environ: Mapping[str, str], config_file: Path | None = None) -> str:
    """Return the URL of the server with the same settings; raise `StartupError`, or ValueError for its address."""
    defaults = _minio_defaults(MinioVariables(environ))
    wanted = ("address", "tls_cert")
    settings = load_settings(
        flags={}, environ=environ, config_file=config_file, only=wanted, defaults=defaults
    )
    address = parse_address(settings.listen.address)
    host = "127.0.0.1" if address.host in ANY_HOST else address.host
    scheme = "http" if settings.listen.tls_cert is None else "https"
    return f"{scheme}://{address._replace(host=host)}"


def _minio_defaults(variables: MinioVariables) -> dict[str, object]:
    """Return the address and certificate that `server` takes from MinIO's variables, if there are any."""
    if not variables:
        return {}
    parser = argparse.ArgumentParser("MINIO_OPTS", add_help=False, allow_abbrev=False)
    parser.add_argument("--address")
    parser.add_argument("--certs-dir", "-S", type=Path)
    parser.add_argument("--config-dir", "-C", type=Path)
    options, _ = parser.parse_known_args(variables.words("MINIO_OPTS"))
    address = options.address or variables.address()
    certs_dir = options.certs_dir or variables.certs_dir()
    return {"address": address, **tls_settings(certs_dir, options.config_dir)}


def tls_next_step(url: str, error_text: str) -> str | None:
    """Return advice if the server rejected a request because its port requires TLS."""
    if REQUIRES_TLS not in error_text:
        return None
    return f"pass --url https://{urlsplit(url).netloc}"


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
        return False, f"{url} does not respond: {error}"
    finally:
        connection.close()
    if answer.status == http.client.OK:
        return True, f"{url} is ready"
    if next_step := tls_next_step(url, text):
        return False, f"{url} requires TLS: {next_step}"
    return False, f"{url} is not ready: {answer.status} {text}"
