"""The control store address of a cluster: `own` for managed etcd, or the URL of an external etcd.

etcd://10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
etcd://user:password@etcd.example.org/?prefix=store-1/&ca=/etc/etcd/ca.pem&cert=/etc/etcd/me.pem&key=/etc/etcd/me.key
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from objstore.outbound.http import Endpoint

__all__ = [
    "KEY_PREFIX",
    "OWN_ETCD",
    "WATCH_PROBE_S",
    "EtcdSettings",
    "EtcdTls",
    "parse_control",
    "parse_endpoint",
]

OWN_ETCD: Final = "own"
KEY_PREFIX: Final = "objstore/"
WATCH_PROBE_S: Final = 2.0
"""A node whose server hangs hears of changes again after about twice this."""
_OPTIONS: Final = ("prefix", "ca", "cert", "key")


@dataclass(frozen=True, slots=True)
class EtcdTls:
    """The etcd client's PEM files. `cert` and `key` are needed only if the servers require client authentication."""

    authority: Path
    cert: Path | None = None
    key: Path | None = None


@dataclass(frozen=True, slots=True)
class EtcdSettings:
    """The endpoints, credentials and timeouts of an etcd client."""

    endpoints: Sequence[str]
    """The URLs of all etcd members, such as `https://host:2379`. The list may change while in use, but must not become empty."""
    key_prefix: str
    """A printable ASCII prefix for all keys, such as `objstore/<cluster id>/`, so that several clusters can share an etcd."""
    user: str = ""
    password: str = field(default="", repr=False)
    tls: EtcdTls | ssl.SSLContext | None = None
    attempt_s: float = 2.0
    """The timeout in seconds for connecting to one etcd server, and for one read before it is retried on the next server."""
    call_s: float = 6.0
    """The total timeout in seconds of one etcd request, including its retries on other servers."""
    watch_probe_s: float = 10.0
    """After this many seconds without events, a watch checks that its etcd server still has a quorum."""
    watch_retry_s: float = 30.0
    """A watch raises `Unavailable` if it cannot reconnect to any etcd server for this many seconds."""
    connections_max: int = 16
    """The maximum number of concurrent etcd requests, not counting watches. Further requests queue until their timeout."""


def parse_endpoint(url: str) -> Endpoint:
    """Parse an etcd URL, `http://host:port` or `https://host:port`. Raises `ValueError` for anything else."""
    parts = urlsplit(url)
    if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path not in {"", "/"}:
        raise ValueError(f"not a valid etcd URL: {url}")
    return Endpoint.of(url, 2379)


def parse_control(text: str) -> EtcdSettings | None:
    """Return how to reach the etcd that is named, None where nodes run their own. Raises ValueError that says what is wrong."""
    if text == OWN_ETCD:
        return None
    parts = urlsplit(text)
    if parts.scheme != "etcd" or not parts.netloc or parts.path not in {"", "/"}:
        raise ValueError(
            f"{text!r} is neither `{OWN_ETCD}` nor a URL such as etcd://HOST:2379,HOST:2379,HOST:2379"
        )
    options = dict(parse_qsl(parts.query, keep_blank_values=True))
    if unknown := sorted(options.keys() - set(_OPTIONS)):
        raise ValueError(
            f"{unknown[0]!r} is not an etcd option; the options are {', '.join(_OPTIONS)}"
        )
    if ("cert" in options) != ("key" in options) or ("cert" in options and "ca" not in options):
        raise ValueError("client certificate authentication needs all of `ca`, `cert` and `key`")
    prefix = options.get("prefix", KEY_PREFIX)
    if not prefix or not prefix.isascii() or not prefix.isprintable():
        raise ValueError("`prefix` must be printable ASCII and not empty")
    login, _, hosts = parts.netloc.rpartition("@")
    user, _, password = login.partition(":")
    scheme = "https" if "ca" in options else "http"
    endpoints = tuple(f"{scheme}://{host}" for host in hosts.split(","))
    for endpoint in endpoints:
        parse_endpoint(endpoint)
    return EtcdSettings(
        endpoints,
        key_prefix=prefix,
        user=unquote(user),
        password=unquote(password),
        tls=_tls(options),
        watch_probe_s=WATCH_PROBE_S,
    )


def _tls(options: dict[str, str]) -> EtcdTls | None:
    if "ca" not in options:
        return None
    files = {name: Path(options[name]) for name in ("cert", "key") if name in options}
    for path in (Path(options["ca"]), *files.values()):
        if not path.is_file():
            raise ValueError(f"there is no file {path}")
    return EtcdTls(Path(options["ca"]), files.get("cert"), files.get("key"))
