"""The cipher of object data: data keys, their subkeys, and AES-256-GCM chunks (`docs/formats/encryption.md`).

No subkey encrypts two different messages with the same nonce. Each version or upload has a random data key, each part attempt
derives its subkey from a fresh salt, and the nonce is the position of the chunk. Data that is compressed after its upload
gets a salt that depends on all of its new bytes. Nothing depends on where the data is stored.
"""

from __future__ import annotations

import os
from typing import Final

from objstore.model.checksums.digests import Buffer
from objstore.model.encryption import (
    CHUNK_BYTES,
    STORED_CHUNK_BYTES,
    CustomerKey,
    Encryption,
    EncryptionMode,
    WrappedKey,
)
from objstore.model.errors import CorruptRecord, UnreadableData
from objstore.runtime.lazy_imports import aead, crypto_errors, hashes, hkdf

__all__ = [
    "ChunkCipher",
    "DataKey",
    "new_salt",
    "new_secret",
    "unwrap_with_customer_key",
    "wrap_with_customer_key",
]

_KEY_BYTES: Final = 32
_SALT_BYTES: Final = 16
_ETAG_BYTES: Final = 16
_SINGLE_USE_NONCE: Final = bytes(12)

_CHUNKS: Final = b"objstore chunks 1"
_CHECKSUM: Final = b"objstore checksum 1"
_ETAG: Final = b"objstore etag 1"
_REWRITE: Final = b"objstore compression 1"
_CUSTOMER: Final = b"objstore customer key 1"


def new_secret() -> bytes:
    return os.urandom(_KEY_BYTES)


def new_salt() -> bytes:
    """Return the salt for one attempt to upload a part."""
    return os.urandom(_SALT_BYTES)


class _CopyingCipher:
    """The methods that cryptography has since version 47, for earlier versions."""

    def __init__(self, cipher: aead.AESGCM) -> None:
        self._cipher = cipher

    def encrypt_into(self, nonce: bytes, data: Buffer, context: None, target: memoryview) -> None:
        target[:] = self._cipher.encrypt(nonce, data, context)

    def decrypt_into(self, nonce: bytes, data: Buffer, context: None, target: memoryview) -> None:
        target[:] = self._cipher.decrypt(nonce, data, context)


class ChunkCipher:
    """Encrypts and decrypts the chunks of one part, or of an object that has no parts."""

    __slots__ = ("_aead", "_part")

    def __init__(self, subkey: bytes, part: int) -> None:
        cipher = aead.AESGCM(subkey)
        self._aead = cipher if hasattr(cipher, "encrypt_into") else _CopyingCipher(cipher)
        self._part = part

    def encrypt(self, index: int, chunk: Buffer, target: memoryview, *, is_final: bool) -> None:
        """Write a chunk and its tag to `target`, which must have exactly their size."""
        self._aead.encrypt_into(self._nonce(index, is_final=is_final), chunk, None, target)

    def decrypt(self, index: int, stored: memoryview, target: memoryview, final_index: int) -> None:
        """Write the plaintext of consecutive chunks, beginning with chunk `index`, to `target`, which must have exactly its size.

        Raises `UnreadableData` if a chunk is not authentic.
        """
        decrypt_into, filled = self._aead.decrypt_into, 0
        try:
            for start in range(0, len(stored), STORED_CHUNK_BYTES):
                nonce = self._nonce(index, is_final=index == final_index)
                chunk = stored[start : start + STORED_CHUNK_BYTES]
                decrypt_into(nonce, chunk, None, target[filled : filled + CHUNK_BYTES])
                index += 1
                filled += CHUNK_BYTES
        except crypto_errors.InvalidTag:
            raise UnreadableData(
                "encrypted data failed authentication", part_number=self._part, chunk=index
            ) from None

    def _nonce(self, index: int, *, is_final: bool) -> bytes:
        return (self._part << 64 | index << 8 | is_final).to_bytes(12, "big")


class DataKey:
    """The unwrapped key of one version or upload, with its stored record."""

    __slots__ = ("_secret", "encryption")

    def __init__(self, secret: bytes, encryption: Encryption) -> None:
        self._secret = secret
        self.encryption = encryption

    @property
    def secret(self) -> bytes:
        """The key itself, to be wrapped again for a copy that has the same ciphertext."""
        return self._secret

    def chunks(self, part: int = 0, salt: bytes = b"") -> ChunkCipher:
        """Return the cipher of a part. An object without parts needs no salt, because its data key encrypts only one body."""
        return ChunkCipher(_derive(self._secret, salt, _CHUNKS), part)

    def salt_for(self, sha256: bytes) -> bytes:
        """Return the salt for a new form of the data, given its digest. Linked copies get the same one, and stay identical."""
        return _derive(self._secret, b"", _REWRITE + sha256)[:_SALT_BYTES]

    def etag(self, md5: bytes) -> str:
        """Return the ETag of a body. As in S3, it is the MD5 only for SSE-S3 (s3 rule 3.6.2)."""
        if self.encryption.mode is EncryptionMode.S3:
            return md5.hex()
        return _derive(self._secret, b"", _ETAG + md5)[:_ETAG_BYTES].hex()

    def encrypt_digest(self, digest: bytes) -> bytes:
        """Return a checksum as it is stored. In the clear, a CRC would reveal a short object completely."""
        return _seal(self._secret, _CHECKSUM, digest)

    def decrypt_digest(self, stored: bytes) -> bytes:
        """Reverse `encrypt_digest`. Raises `CorruptRecord`."""
        digest = _unseal(self._secret, _CHECKSUM, stored)
        if digest is None:
            raise CorruptRecord("an encrypted checksum failed authentication")
        return digest


def wrap_with_customer_key(secret: bytes, key: CustomerKey) -> WrappedKey:
    """Encrypt a data key for SSE-C. No fingerprint of the customer key is stored."""
    return WrappedKey("", 0, _seal(key.secret, _CUSTOMER, secret))


def unwrap_with_customer_key(wrapped: WrappedKey, key: CustomerKey) -> bytes | None:
    """Return the secret of a data key, or None if the customer key is the wrong one."""
    return _unseal(key.secret, _CUSTOMER, wrapped.ciphertext)


def _seal(secret: bytes, purpose: bytes, value: bytes) -> bytes:
    """Encrypt a short value under a subkey that is used once."""
    salt = new_salt()
    cipher = aead.AESGCM(_derive(secret, salt, purpose))
    return salt + bytes(cipher.encrypt(_SINGLE_USE_NONCE, value, None))


def _unseal(secret: bytes, purpose: bytes, sealed: bytes) -> bytes | None:
    cipher = aead.AESGCM(_derive(secret, sealed[:_SALT_BYTES], purpose))
    try:
        return bytes(cipher.decrypt(_SINGLE_USE_NONCE, sealed[_SALT_BYTES:], None))
    except crypto_errors.InvalidTag:
        return None


def _derive(secret: bytes, salt: bytes, info: bytes) -> bytes:
    return bytes(hkdf.HKDF(hashes.SHA256(), _KEY_BYTES, salt or None, info).derive(secret))
