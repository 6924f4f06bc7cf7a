"""Server-side encryption: the records of encrypted versions and bucket defaults, and the size of stored ciphertext.

`docs/formats/encryption.md` describes the stored format.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

import msgspec

__all__ = [
    "CHUNK_BYTES",
    "STORED_CHUNK_BYTES",
    "TAG_BYTES",
    "CustomerKey",
    "DefaultEncryption",
    "Encryption",
    "EncryptionMode",
    "EncryptionRequest",
    "WrappedKey",
    "chunks_count",
    "stored_size",
]

TAG_BYTES: Final = 16
STORED_CHUNK_BYTES: Final = 64 * 1024
"""A chunk with its tag fills one checksum chunk of a shard."""
CHUNK_BYTES: Final = STORED_CHUNK_BYTES - TAG_BYTES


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
    """The encryption of one version or upload. The stored data depends only on the data key, so the key can be rewrapped."""

    mode: EncryptionMode
    key: WrappedKey
    context: bytes = b""
    """The SSE-KMS encryption context as the client sent it, in JSON. It is the associated data of the wrapped key."""
    bucket_key: bool = False
    """Whether S3 Bucket Keys were requested. The flag is only reported back."""


class DefaultEncryption(msgspec.Struct, frozen=True, array_like=True):
    """The encryption configuration of a bucket."""

    mode: EncryptionMode | None
    """Applies to writes that request no encryption. None if the configuration only blocks encryption types."""
    key_id: str = ""
    bucket_key: bool = False
    blocked: tuple[str, ...] = ()
    """`BlockedEncryptionTypes` as the client sent them: `SSE-C` or `NONE`."""

    @property
    def blocks_customer_keys(self) -> bool:
        return EncryptionMode.CUSTOMER.value in self.blocked


class CustomerKey:
    """An SSE-C key from a request. It is not a struct, so that it can be neither serialized nor printed by accident."""

    __slots__ = ("secret",)

    def __init__(self, secret: bytes) -> None:
        self.secret = secret


class EncryptionRequest(msgspec.Struct, frozen=True):
    """The encryption headers of a write. This value is never stored."""

    mode: EncryptionMode | None
    """None leaves the choice to the bucket."""
    key_id: str = ""
    context: bytes = b""
    bucket_key: bool | None = None
    customer_key: CustomerKey | None = None


def chunks_count(size: int) -> int:
    """Return the number of chunks of an encrypted object or part. An empty one has one chunk, which holds only a tag."""
    return max(1, -(-size // CHUNK_BYTES))


def stored_size(size: int) -> int:
    """Return the size of the ciphertext of an object or part with `size` bytes of plaintext."""
    return size + TAG_BYTES * chunks_count(size)
