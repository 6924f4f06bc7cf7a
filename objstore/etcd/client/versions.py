"""Supported etcd versions for the control store. Pure.

With 3.5.0 to 3.5.5 and 3.4.0 to 3.4.21, members can have different data after one was killed, because the index of the last
applied entry was saved separately from the data. 3.5.6 and 3.4.22 fix this. An affected cluster cannot be repaired, so such a
server is rejected before the first read.

Before 3.4.42, 3.5.28 and 3.6.9, a server whose process was paused can return a stale read. This is harmless here, because every
write that matters is a compare-and-set. Debian 13, and so the container image, has such a version, and it gets no warning.
"""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import ControlStoreUnfit

__all__ = ["check_server_version", "known_fault"]

_RELEASE: Final = re.compile(r"(\d+)\.(\d+)\.(\d+)(?:\+[0-9A-Za-z.-]+)?", re.ASCII)
_MAJOR: Final = 3
_MINIMUM: Final = (3, 4, 22)
_FIRST_GOOD: Final = {(3, 4): 22, (3, 5): 6}
"""For each minor version of etcd, the first patch release whose members cannot diverge after a crash."""


def check_server_version(version: str, *, endpoint: str) -> None:
    """Raise `ControlStoreUnfit` if this etcd version is not supported. The message says which version is needed."""
    found = _RELEASE.fullmatch(version)
    if found is None:
        raise ControlStoreUnfit(
            "this etcd is not a release version; install 3.5.6 or later",
            endpoint=endpoint,
            version=version,
        )
    major, minor, patch = (int(number) for number in found.groups())
    if major != _MAJOR:
        raise ControlStoreUnfit(
            "only etcd version 3 is supported", endpoint=endpoint, version=version
        )
    if (major, minor, patch) < _MINIMUM or patch < _FIRST_GOOD.get((major, minor), 0):
        raise ControlStoreUnfit(
            "this etcd version can become inconsistent when it is killed; install 3.5.6 or later, or 3.4.22 or later",
            endpoint=endpoint,
            version=version,
        )


def known_fault(version: str) -> str:
    """Return a warning if the etcd project no longer maintains this accepted version, or else an empty string."""
    if not version.startswith("3.4."):
        return ""
    return "etcd 3.4 is past its end of support: upgrade to etcd 3.5, which Debian 13 and the container image have"
