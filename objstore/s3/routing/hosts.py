"""Virtual-hosted-style addressing: classifies a Host header as this server, one of its buckets, or ambiguous (s3 rule 1.1.2).

Many clients prefix the endpoint's name with the bucket. A bucket and a proxy's name look alike, so a host can be split only below
a name that is known to be the server's. `docs/adr/0012-buckets-in-host-names.md` gives the reasons.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec import Struct

from objstore.model.names import is_bucket_name

__all__ = ["HostNames", "HostReading", "is_told", "read_host"]

_IPV4: Final = re.compile(r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}", re.ASCII)


class HostNames(Struct, frozen=True, eq=False):
    """Names of the server, in lower case and without a port."""

    domains: tuple[str, ...] = ()
    """The configured domains. Any prefix of one is a bucket name."""
    own: tuple[str, ...] = ()
    """The names that the server detected itself. A prefix of one is a bucket only if it is a valid bucket name."""


class HostReading(NamedTuple):
    """The interpretation of a Host header."""

    bucket: str | None
    """The bucket that it names; None for path style."""
    is_open: bool
    """The host is ambiguous: it may be a bucket below a domain that the server does not know. It is treated as path style."""


_PATH_STYLE: Final = HostReading(None, is_open=False)
_OPEN: Final = HostReading(None, is_open=True)


@lru_cache(maxsize=256)  # clients send the same few hosts
def read_host(host: str, names: HostNames) -> HostReading:
    """Interpret a Host header. The longest matching server name decides."""
    name = _without_port(host.lower())
    if name in names.domains or name in names.own or "." not in name:
        return _PATH_STYLE
    if name.startswith("[") or _IPV4.fullmatch(name) is not None:
        return _PATH_STYLE
    below = [known for known in (*names.domains, *names.own) if name.endswith(f".{known}")]
    if not below:
        return _OPEN
    base = max(below, key=len)
    bucket = name[: -len(base) - 1]
    if not bucket:
        return _PATH_STYLE
    return (
        HostReading(bucket, is_open=False)
        if base in names.domains or is_bucket_name(bucket)
        else _OPEN
    )


def is_told(host: str, names: HostNames) -> bool:
    """Return whether a host is a subdomain of a configured domain."""
    name = _without_port(host.lower())
    return any(name.endswith(f".{domain}") for domain in names.domains)


def _without_port(host: str) -> str:
    if host.startswith("["):
        return host.partition("]")[0] + "]"
    return host.partition(":")[0].removesuffix(".")
