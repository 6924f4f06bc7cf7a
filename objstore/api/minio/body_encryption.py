"""Encryption of admin API bodies with the caller's secret key.

    32 bytes of salt, 1 byte that names the cipher, 8 bytes of nonce, then chunks of up to 16 KiB, each with a 16-byte tag

The key is Argon2id of secret and salt. A chunk's nonce ends with its number, counted from 1. Its associated data is a flag that
marks the last chunk, and the tag of an empty message with number 0.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Final, NamedTuple

from objstore.iam.errors import ValidationError
from objstore.model.errors import NotImplementedByStore
from objstore.runtime.lazy_imports import aead, argon2, crypto_errors

__all__ = ["BodyKey", "decrypt", "derive_key", "encrypt", "salt_of"]

_SALT_BYTES: Final = 32
_NONCE_BYTES: Final = 8
_HEADER_BYTES: Final = _SALT_BYTES + 1 + _NONCE_BYTES
_TAG_BYTES: Final = 16
_CHUNK_BYTES: Final = 16 * 1024
_CIPHERS: Final = ("AESGCM", "ChaCha20Poly1305")


class BodyKey(NamedTuple):
    """A derived key and its salt."""

    salt: bytes
    key: bytes


def derive_key(secret: str, salt: bytes | None = None) -> BodyKey:
    """Derive the key for a salt, by default a new one. This blocks for about 0.1 seconds and uses 64 MiB.

    Raises `NotImplementedByStore` if the installed cryptography lacks Argon2.
    """
    salt = salt or os.urandom(_SALT_BYTES)
    try:
        kdf = argon2.Argon2id(salt=salt, length=32, iterations=1, lanes=4, memory_cost=64 * 1024)
    except (ImportError, crypto_errors.UnsupportedAlgorithm) as error:
        raise NotImplementedByStore(
            "MinIO encrypts credentials with Argon2, which the installed cryptography library lacks. "
            'Run pip install "cryptography>=44" in the environment of objstore, and restart it.'
        ) from error
    return BodyKey(salt, kdf.derive(secret.encode()))


def salt_of(body: bytes) -> bytes:
    """Return the salt of an encrypted body. Raises `ValidationError` if the header is invalid."""
    if len(body) < _HEADER_BYTES + _TAG_BYTES or body[_SALT_BYTES] >= len(_CIPHERS):
        raise ValidationError(
            "The request body must be encrypted with Argon2id and AES-GCM or ChaCha20-Poly1305."
        )
    return body[:_SALT_BYTES]


def decrypt(key: BodyKey, body: bytes) -> bytes:
    """Decrypt a body that `salt_of` accepted. Raises `ValidationError`."""
    cipher = getattr(aead, _CIPHERS[body[_SALT_BYTES]])(key.key)
    nonce, data = body[_SALT_BYTES + 1 : _HEADER_BYTES], body[_HEADER_BYTES:]
    try:
        chunks = _chunks(cipher, nonce, data, _CHUNK_BYTES + _TAG_BYTES)
        return b"".join(cipher.decrypt(*chunk) for chunk in chunks)
    except crypto_errors.InvalidTag as error:
        raise ValidationError(
            "The request body cannot be decrypted with the caller's secret key."
        ) from error


def encrypt(key: BodyKey, data: bytes) -> bytes:
    """Encrypt a response with AES-GCM and a new nonce."""
    cipher, nonce = aead.AESGCM(key.key), os.urandom(_NONCE_BYTES)
    chunks = (cipher.encrypt(*chunk) for chunk in _chunks(cipher, nonce, data, _CHUNK_BYTES))
    return b"".join((key.salt, b"\0", nonce, *chunks))


def _chunks(
    cipher: aead.AESGCM | aead.ChaCha20Poly1305, nonce: bytes, data: bytes, size: int
) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield the nonce, content and associated data of each chunk."""
    tag = cipher.encrypt(nonce + bytes(4), b"", b"")
    for number, start in enumerate(range(0, len(data) or 1, size), 1):
        flag = b"\x80" if start + size >= len(data) else b"\0"
        yield nonce + number.to_bytes(4, "little"), data[start : start + size], flag + tag
