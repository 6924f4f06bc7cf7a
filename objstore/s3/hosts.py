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
    """Told by the operator: whatever stands before one of them is a bucket."""
    own: tuple[str, ...] = ()
    """Known without being told: what stands before one of them is a bucket if one may have that name."""


class HostReading(NamedTuple):
    """What a host says."""

    bucket: str | None
    """The bucket that it names; None for path style."""
    is_open: bool
    """It may as well name a bucket of a server that does not know its own name; read as path style."""


_PATH_STYLE: Final = HostReading(None, is_open=False)
_OPEN: Final = HostReading(None, is_open=True)


@lru_cache(maxsize=256)  # clients say the same few hosts again and again
def read_host(host: str, names: HostNames) -> HostReading:
    """Read a Host header; the longest of the server's names counts."""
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
    """Tell whether a host stands below a name that the operator gave."""
    name = _without_port(host.lower())
    return any(name.endswith(f".{domain}") for domain in names.domains)


def _without_port(host: str) -> str:
    if host.startswith("["):
        return host.partition("]")[0] + "]"
    return host.partition(":")[0].removesuffix(".")
