"""Encryption of one key under another: AES-256-GCM with a subkey that HKDF-SHA256 derives from a random salt.

Each subkey is used once, so one master key can wrap any number of data keys. See `docs/formats/key-ring.md`.
"""

from __future__ import annotations

import os
from typing import Final

from objstore.model.errors import CorruptRecord
from objstore.runtime.lazy_imports import aead, crypto_errors, hashes, hkdf

__all__ = ["FINGERPRINT_BYTES", "KEY_BYTES", "fingerprint", "unwrap_key", "wrap_key"]

KEY_BYTES: Final = 32
FINGERPRINT_BYTES: Final = 8
_SALT_BYTES: Final = 16
_NONCE: Final = bytes(12)


def fingerprint(key: bytes) -> bytes:
    """Return a public identifier of a key."""
    return _derive(key, b"objstore key fingerprint")[:FINGERPRINT_BYTES]


def wrap_key(wrapping_key: bytes, key: bytes, context: bytes) -> bytes:
    salt = os.urandom(_SALT_BYTES)
    return salt + _cipher(wrapping_key, salt).encrypt(_NONCE, key, context)


def unwrap_key(wrapping_key: bytes, wrapped: bytes, context: bytes) -> bytes:
    """Raises `CorruptRecord` if the wrapping key, the bytes or the context differ from those of `wrap_key`."""
    cipher = _cipher(wrapping_key, wrapped[:_SALT_BYTES])
    try:
        return cipher.decrypt(_NONCE, wrapped[_SALT_BYTES:], context)
    except crypto_errors.InvalidTag as error:
        raise CorruptRecord("a wrapped key failed authentication") from error


def _cipher(wrapping_key: bytes, salt: bytes) -> aead.AESGCM:
    return aead.AESGCM(_derive(wrapping_key, b"objstore key wrap" + salt))


def _derive(key: bytes, info: bytes) -> bytes:
    return hkdf.HKDFExpand(hashes.SHA256(), KEY_BYTES, info).derive(key)
