"""The stored form of one write: how the bytes in the catalog or on the drives encode those that the client sent.

    original bytes -> compression, if any -> encryption, if any -> stored bytes

`objstore.service.object_data.ingest` applies these steps, and `objstore.service.object_data.reading` reverses them. Repair,
rebalance and backup treat the stored bytes as opaque.
"""

from __future__ import annotations

from msgspec import Struct

from objstore.model.encryption import stored_size

__all__ = ["Compression", "CompressionSetting", "StoredForm"]


class Compression(Struct, frozen=True, array_like=True):
    """The compression of one object or part (`docs/formats/compression.md`)."""

    codec: int
    frame_bytes: int
    """The original bytes in each frame but the last."""
    size: int
    """The length of the frames, the padding and the index, before encryption."""
    index_checksum: int
    salt: bytes = b""
    """Selects a new subkey for encrypted data that was compressed after its upload."""


class CompressionSetting(Struct, frozen=True, array_like=True):
    """What a bucket or the store compresses."""

    is_enabled: bool = False
    allows_encrypted: bool = False

    def covers(self, *, is_encrypted: bool) -> bool:
        return self.is_enabled and (self.allows_encrypted or not is_encrypted)


class StoredForm(Struct, frozen=True, gc=False):
    """All that a reader needs to know about a body, apart from its location and its data key. It is derived from a record."""

    size: int
    """The length of the original bytes."""
    compression: Compression | None
    is_encrypted: bool
    part: int = 0
    part_salt: bytes = b""

    @property
    def compressed_size(self) -> int:
        """The length after any compression and before any encryption."""
        return self.size if self.compression is None else self.compression.size

    @property
    def stored_size(self) -> int:
        return stored_size(self.compressed_size) if self.is_encrypted else self.compressed_size

    @property
    def salt(self) -> bytes:
        """Selects the subkey that encrypts the data."""
        return (self.compression and self.compression.salt) or self.part_salt
