"""The cluster secret, which authenticates a machine as a node of the cluster.

    objstore-cluster-<64 hex digits: 32 random bytes><8 hex digits: beginning of their SHA-256>

A file holds one on a line; blank lines and those that begin with `#` mean nothing. While a secret is changed the file holds the
old one and the new one: two nodes talk as soon as they have one in common. Pure, but for the random bytes of `new_secret`.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, field
from typing import Final

__all__ = ["SECRETS_MAX", "ClusterSecret", "new_secret", "read_secrets"]

SECRETS_MAX: Final = 4
"""A node that calls another tries them one after the other."""

_SECRET_BYTES: Final = 32
_SUM_BYTES: Final = 4
_PREFIX: Final = "objstore-cluster-"
_DIGITS: Final = re.compile(r"[0-9a-f]*", re.ASCII)


@dataclass(frozen=True, slots=True)
class ClusterSecret:
    """32 bytes that all nodes of a cluster have and nobody else; they show in no `repr`."""

    value: bytes = field(repr=False)

    @property
    def text(self) -> str:
        """The line of a file that says it."""
        return f"{_PREFIX}{(self.value + _sum_of(self.value)).hex()}"


def new_secret(entropy: bytes) -> ClusterSecret:
    """Make a secret of 32 random bytes."""
    if len(entropy) != _SECRET_BYTES:
        msg = f"a secret has {_SECRET_BYTES} bytes"
        raise ValueError(msg)
    return ClusterSecret(entropy)


def read_secrets(text: str) -> tuple[ClusterSecret, ...]:
    """Return the secrets of a file, the first line first. Raises ValueError that says what is wrong, and shows none."""
    found: dict[ClusterSecret, int] = {}
    for number, line in enumerate(text.splitlines(), 1):
        content = line.strip()
        if content and not content.startswith("#"):
            found.setdefault(_read(content, f"line {number}"), number)
    if not found:
        msg = "contains no cluster secret: generate one with `objstore-node cluster secret`"
        raise ValueError(msg)
    if len(found) > SECRETS_MAX:
        msg = f"contains {len(found)} secrets: keep only the current one and, during a rotation, the new one"
        raise ValueError(msg)
    return tuple(found)


def _read(content: str, where: str) -> ClusterSecret:
    digits = content.lower().removeprefix(_PREFIX)
    if len(digits) == len(content) or _DIGITS.fullmatch(digits) is None:
        msg = f"{where} is not a cluster secret, which consists of `{_PREFIX}` and hex digits"
        raise ValueError(msg)
    wanted = 2 * (_SECRET_BYTES + _SUM_BYTES)
    if len(digits) != wanted:
        msg = f"{where} has {len(digits)} of the {wanted} digits of a cluster secret: copy the file again"
        raise ValueError(msg)
    data = bytes.fromhex(digits)
    value = data[:_SECRET_BYTES]
    if data[_SECRET_BYTES:] != _sum_of(value):
        msg = f"{where} has a cluster secret with an invalid checksum: copy the file again"
        raise ValueError(msg)
    return ClusterSecret(value)


def _sum_of(value: bytes) -> bytes:
    return hashlib.sha256(value).digest()[:_SUM_BYTES]
