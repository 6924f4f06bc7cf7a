"""The cluster secret, which authenticates a machine as a node of the cluster. Pure.

    objstore-cluster-<64 hex digits: 32 random bytes><8 hex digits: start of their SHA-256>

A secret file has one secret per line. Blank lines and lines that start with `#` are ignored. During a rotation the file holds
both the old and the new secret, and two nodes can connect if they have any secret in common.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, field
from typing import Final

__all__ = ["SECRETS_MAX", "ClusterSecret", "new_secret", "read_secrets"]

SECRETS_MAX: Final = 4
"""The maximum number of secrets in a secret file. It is small because a connecting node tries each secret in turn."""

_SECRET_BYTES: Final = 32
_CHECKSUM_BYTES: Final = 4
_PREFIX: Final = "objstore-cluster-"
_DIGITS: Final = re.compile(r"[0-9a-f]*", re.ASCII)


@dataclass(frozen=True, slots=True)
class ClusterSecret:
    """The 32-byte secret that the nodes of a cluster share. `repr` does not show it."""

    value: bytes = field(repr=False)

    @property
    def text(self) -> str:
        """The secret, encoded as one line of a secret file."""
        return f"{_PREFIX}{(self.value + _checksum(self.value)).hex()}"


def new_secret(entropy: bytes) -> ClusterSecret:
    """Create a secret from 32 random bytes."""
    if len(entropy) != _SECRET_BYTES:
        msg = f"a secret has {_SECRET_BYTES} bytes"
        raise ValueError(msg)
    return ClusterSecret(entropy)


def read_secrets(text: str) -> tuple[ClusterSecret, ...]:
    """Parse a secret file and return its secrets in order. Raises `ValueError` with a message that reveals no secret."""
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
    expected = 2 * (_SECRET_BYTES + _CHECKSUM_BYTES)
    if len(digits) != expected:
        msg = f"{where} has {len(digits)} of the {expected} digits of a cluster secret: copy the file again"
        raise ValueError(msg)
    data = bytes.fromhex(digits)
    value = data[:_SECRET_BYTES]
    if data[_SECRET_BYTES:] != _checksum(value):
        msg = f"{where} has a cluster secret with an invalid checksum: copy the file again"
        raise ValueError(msg)
    return ClusterSecret(value)


def _checksum(value: bytes) -> bytes:
    return hashlib.sha256(value).digest()[:_CHECKSUM_BYTES]
