"""Server-side encryption: what is stored with an encrypted version, and a bucket's default."""

from __future__ import annotations

from enum import Enum

import msgspec

__all__ = ["DefaultEncryption", "Encryption", "EncryptionMode", "WrappedKey"]


class EncryptionMode(Enum):
    """Who holds the key that wraps the data key."""

    S3 = "SSE-S3"
    KMS = "SSE-KMS"
    CUSTOMER = "SSE-C"


class WrappedKey(msgspec.Struct, frozen=True, array_like=True):
    """A data key, encrypted under one version of a master key or under a customer key."""

    key_id: str
    version: int
    ciphertext: bytes


class Encryption(msgspec.Struct, frozen=True, array_like=True):
    """The encryption of one version or upload."""

    mode: EncryptionMode
    key: WrappedKey


class DefaultEncryption(msgspec.Struct, frozen=True, array_like=True):
    """The encryption that a bucket applies to writes that request none."""

    mode: EncryptionMode
    key_id: str = ""
