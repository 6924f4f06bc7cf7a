"""Digest computation: ten checksum algorithms in one pass over a body, and combination of the digests of parts.

Results are raw big-endian digests equal to those of S3 clients (s3 rules 3.2.1 to 3.2.4), however the body is split into pieces.
Native code does the hashing and releases the GIL for large pieces. The caller chooses which digests to compute and compares them.

CRCs are linear, so an object's CRC can be computed from the CRCs and lengths of its parts without the data. Hashes are not
linear. For them S3 defines a composite checksum: the hash over the parts' digests.
"""

from __future__ import annotations

import binascii
import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Final, Protocol, TypeAlias

import msgspec
import xxhash
from zlib_ng import zlib_ng

from objstore.model.checksums.algorithms import ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.crcs import CrcFunction, combine, crc32c, crc64nvme
from objstore.model.errors import InvariantError, check

__all__ = [
    "EMPTY_SHA256",
    "AlgorithmTraits",
    "DigestSet",
    "combine_full",
    "composite_digest",
    "decode_digest",
    "digest_of",
    "encode_digest",
    "traits_of",
]

Buffer: TypeAlias = bytes | bytearray | memoryview

_HELD_BYTES: Final = 2047
"""The largest piece that hashlib digests without releasing the GIL."""
_HELD_BYTES_MAX: Final = 8 * 1024
"""Up to this size, hashing in small pieces is cheaper than regaining the GIL from a busy writer thread."""

EMPTY_SHA256: Final = hashlib.sha256(b"").digest()
"""The SHA-256 of an empty body, which every signed request without a body carries (s3 rule 2.2.17)."""


class AlgorithmTraits(msgspec.Struct, frozen=True):
    """The properties that S3 defines for one algorithm (s3 rules 3.2, table)."""

    digest_bytes: int
    multipart_types: tuple[ChecksumType, ...]
    multipart_type_default: ChecksumType


_BOTH = (ChecksumType.FULL_OBJECT, ChecksumType.COMPOSITE)
_FULL = (ChecksumType.FULL_OBJECT,)
_COMPOSITE = (ChecksumType.COMPOSITE,)


def _hash_traits(digest_bytes: int) -> AlgorithmTraits:
    return AlgorithmTraits(digest_bytes, _COMPOSITE, ChecksumType.COMPOSITE)


_TRAITS: Final[Mapping[ChecksumAlgorithm, AlgorithmTraits]] = MappingProxyType(
    {
        ChecksumAlgorithm.CRC32: AlgorithmTraits(4, _BOTH, ChecksumType.COMPOSITE),
        ChecksumAlgorithm.CRC32C: AlgorithmTraits(4, _BOTH, ChecksumType.COMPOSITE),
        ChecksumAlgorithm.CRC64NVME: AlgorithmTraits(8, _FULL, ChecksumType.FULL_OBJECT),
        ChecksumAlgorithm.SHA1: _hash_traits(20),
        ChecksumAlgorithm.SHA256: _hash_traits(32),
        ChecksumAlgorithm.SHA512: _hash_traits(64),
        ChecksumAlgorithm.MD5: _hash_traits(16),
        ChecksumAlgorithm.XXHASH64: _hash_traits(8),
        ChecksumAlgorithm.XXHASH3: _hash_traits(8),
        ChecksumAlgorithm.XXHASH128: _hash_traits(16),
    }
)


def traits_of(algorithm: ChecksumAlgorithm) -> AlgorithmTraits:
    return _TRAITS[algorithm]


class _Hash(Protocol):
    def update(self, data: Buffer, /) -> None: ...
    def digest(self) -> bytes: ...


_NEW_HASH: Final[Mapping[ChecksumAlgorithm, Callable[[], _Hash]]] = MappingProxyType(
    {
        ChecksumAlgorithm.SHA1: lambda: hashlib.sha1(usedforsecurity=False),
        ChecksumAlgorithm.SHA256: hashlib.sha256,
        ChecksumAlgorithm.SHA512: hashlib.sha512,
        # An ETag is not a security feature; without the flag a FIPS build of OpenSSL refuses MD5.
        ChecksumAlgorithm.MD5: lambda: hashlib.md5(usedforsecurity=False),
        ChecksumAlgorithm.XXHASH64: xxhash.xxh64,
        ChecksumAlgorithm.XXHASH3: xxhash.xxh3_64,
        ChecksumAlgorithm.XXHASH128: xxhash.xxh3_128,
    }
)


# zlib-ng's CRC-32 uses carry-less multiplication. On most x86 CPUs it is ten times as fast as that of zlib.
_CRC: Final[Mapping[ChecksumAlgorithm, CrcFunction]] = MappingProxyType(
    {
        ChecksumAlgorithm.CRC32: zlib_ng.crc32,
        ChecksumAlgorithm.CRC32C: crc32c,
        ChecksumAlgorithm.CRC64NVME: crc64nvme,
    }
)


class _RunningCrc:
    """A chained CRC with the interface of a hash object."""

    __slots__ = ("_digest_bytes", "_function", "_value")

    def __init__(self, function: CrcFunction, digest_bytes: int) -> None:
        self._function = function
        self._digest_bytes = digest_bytes
        self._value = 0

    def update(self, data: Buffer, /) -> None:
        self._value = self._function(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._digest_bytes, "big")


_NEW_ENGINE: Final[Mapping[ChecksumAlgorithm, Callable[[], _Hash]]] = {
    **_NEW_HASH,
    **{name: partial(_RunningCrc, crc, _TRAITS[name].digest_bytes) for name, crc in _CRC.items()},
}
_MD5: Final = ChecksumAlgorithm.MD5
_SHA256: Final = ChecksumAlgorithm.SHA256
_SHA: Final = frozenset({ChecksumAlgorithm.SHA1, _SHA256, ChecksumAlgorithm.SHA512})
"""As slow as MD5. All other algorithms take less than a tenth of its time."""


class DigestSet:
    """Computes all digests that one body needs in one pass. Not thread-safe.

    MD5 (the ETag) and SHA-256 (the signed payload) are shared with a checksum of the same algorithm. Reading a digest does
    not end the computation.
    """

    __slots__ = ("_engines", "size_bytes")

    def __init__(
        self,
        *,
        md5: bool = True,
        algorithms: Iterable[ChecksumAlgorithm] = (),
        sha256_payload: bool = False,
    ) -> None:
        engines = {_MD5: _NEW_ENGINE[_MD5]()} if md5 else {}
        if sha256_payload:
            engines[_SHA256] = hashlib.sha256()
        for algorithm in algorithms:
            if algorithm not in engines:
                engines[algorithm] = _NEW_ENGINE[algorithm]()
        self._engines = engines
        self.size_bytes = 0

    def update(self, data: Buffer) -> None:
        """Hash the next piece of the body. A memoryview must be contiguous bytes."""
        size = len(data)
        self.size_bytes += size
        for engine in self._engines.values():
            if _HELD_BYTES < size <= _HELD_BYTES_MAX and type(engine) is not _RunningCrc:
                for start in range(0, size, _HELD_BYTES):
                    engine.update(data[start : start + _HELD_BYTES])
            else:
                engine.update(data)

    def jobs(self, pieces: Sequence[Buffer], *, may_split: bool) -> list[Callable[[], None]]:
        """Return calls that together digest the next pieces. With `may_split`, MD5 and SHA are separate calls for two threads.

        Run each call once, and all of them before any other method.
        """
        self.size_bytes += sum(map(len, pieces))
        engines = list(self._engines.values())
        if may_split and _MD5 in self._engines and not _SHA.isdisjoint(self._engines):
            return [partial(_feed, engines[:1], pieces), partial(_feed, engines[1:], pieces)]
        return [partial(_feed, engines, pieces)]

    def digest(self, algorithm: ChecksumAlgorithm) -> bytes:
        """Return the raw digest of the data so far. The algorithm must have been passed to the constructor."""
        try:
            return self._engines[algorithm].digest()
        except KeyError:
            raise InvariantError("digest was not asked for at creation") from None

    def md5_digest(self) -> bytes:
        """Return the 16 bytes behind the ETag (s3 rule 3.6.1)."""
        return self.digest(_MD5)

    def sha256_payload_digest(self) -> bytes:
        """Return the 32 bytes to compare with `x-amz-content-sha256` (s3 rule 2.2.10)."""
        return self.digest(_SHA256)


def _feed(engines: Sequence[_Hash], pieces: Sequence[Buffer]) -> None:
    for piece in pieces:
        for engine in engines:
            engine.update(piece)


def digest_of(algorithm: ChecksumAlgorithm, data: Buffer) -> bytes:
    crc = _CRC.get(algorithm)
    if crc is not None:
        return crc(data, 0).to_bytes(_TRAITS[algorithm].digest_bytes, "big")
    engine = _NEW_HASH[algorithm]()
    engine.update(data)
    return engine.digest()


def combine_full(algorithm: ChecksumAlgorithm, parts: Iterable[tuple[bytes, int]]) -> bytes:
    """Combine the (CRC, size in bytes) pairs of consecutive parts into the CRC of the whole (s3 rule 3.2.3).

    Only for algorithms with the `combines` trait. Without parts, the result is the CRC of empty data.
    """
    check(algorithm in _CRC, "only CRCs combine")
    digest_bytes = _TRAITS[algorithm].digest_bytes
    whole = 0
    for digest, size_bytes in parts:
        check(len(digest) == digest_bytes, "the CRC of a part has the wrong length")
        whole = combine(algorithm, whole, int.from_bytes(digest, "big"), size_bytes)
    return whole.to_bytes(digest_bytes, "big")


def composite_digest(algorithm: ChecksumAlgorithm, part_digests: Sequence[bytes]) -> bytes:
    """Return the digest over the parts' raw digests; headers append `-<count>` (s3 rule 3.2.4)."""
    return digest_of(algorithm, b"".join(part_digests))


def encode_digest(digest: bytes) -> str:
    """Return the base64 that headers and XML carry."""
    return binascii.b2a_base64(digest, newline=False).decode("ascii")


def decode_digest(algorithm: ChecksumAlgorithm, text: str | bytes) -> bytes | None:
    """Return the raw digest, or None unless the text is standard base64 of the right length.

    The caller raises the error, which depends on where the digest appeared (s3 rules 2.4.6, 3.1.1, 3.3.2).
    """
    try:
        digest = binascii.a2b_base64(text, strict_mode=True)
    except ValueError:  # binascii.Error for bad base64, plain ValueError for text outside ASCII
        return None
    return digest if len(digest) == _TRAITS[algorithm].digest_bytes else None
