"""Encryption of secrets at rest, so that a copy of the control store alone is not enough to sign requests.

A secret is encrypted with AES-256-GCM and bound to its name, so one cannot be substituted for another.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from functools import cached_property
from typing import Final

from objstore.model.errors import CorruptRecord
from objstore.runtime.lazy_imports import aead, crypto_errors

__all__ = ["KEY_BYTES", "Sealer"]

KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12
_DERIVED_LETTERS: Final = 40


class Sealer:
    """Seals and opens with one key; `entropy(n)` returns n random bytes."""

    def __init__(self, key: bytes, entropy: Callable[[int], bytes]) -> None:
        self._encryption_key = hmac.digest(key, b"objstore secrets: encryption", "sha256")
        self._derivation_key = hmac.digest(key, b"objstore secrets: derivation", "sha256")
        self._entropy = entropy

    def seal(self, secret: str, name: str) -> bytes:
        """Return a secret as it may be stored, bound to a name."""
        nonce = self._entropy(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, secret.encode(), name.encode())

    def open(self, sealed: bytes, name: str) -> str:
        """Return the secret. Raises `CorruptRecord` if it was sealed with another key or for another name."""
        nonce, hidden = sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:]
        try:
            return self._cipher.decrypt(nonce, hidden, name.encode()).decode()
        except (crypto_errors.InvalidTag, ValueError) as error:  # ValueError: too short
            raise CorruptRecord(
                "a secret was encrypted with a different store key", access_key=name
            ) from error

    def derive(self, name: str) -> str:
        """Return a secret that follows from a name, and from nothing that leaves the store."""
        return hmac.digest(self._derivation_key, name.encode(), "sha256").hex()[:_DERIVED_LETTERS]

    @cached_property
    def _cipher(self) -> aead.AESGCM:
        return aead.AESGCM(self._encryption_key)
