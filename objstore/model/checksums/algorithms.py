"""S3's ten checksum algorithms and the checksum types, which define how an object's checksum derives from its parts.

Values here are raw big-endian digests; headers and XML carry them in base64 (s3 rules 3.2).
"""

from __future__ import annotations

from enum import Enum

import msgspec

__all__ = ["Checksum", "ChecksumAlgorithm", "ChecksumType"]


class ChecksumAlgorithm(Enum):
    """The values are those in header names (`x-amz-checksum-<value>`)."""

    CRC32 = "crc32"
    CRC32C = "crc32c"
    CRC64NVME = "crc64nvme"
    SHA1 = "sha1"
    SHA256 = "sha256"
    SHA512 = "sha512"
    MD5 = "md5"
    XXHASH64 = "xxhash64"
    XXHASH3 = "xxhash3"
    XXHASH128 = "xxhash128"

    # Members are singletons. `Enum.__hash__` is written in Python, and each small write would call it 20 times.
    __hash__ = object.__hash__


class ChecksumType(Enum):
    """Whether a checksum covers the object's bytes or the digests of its parts."""

    FULL_OBJECT = "FULL_OBJECT"
    COMPOSITE = "COMPOSITE"

    __hash__ = object.__hash__


class Checksum(msgspec.Struct, frozen=True, array_like=True):
    """A raw digest with its algorithm and type. `parts_count` is 0 for FULL_OBJECT."""

    algorithm: ChecksumAlgorithm
    type: ChecksumType
    digest: bytes
    parts_count: int = 0
