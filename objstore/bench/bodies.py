"""Deterministic object bodies: the same in every process for a given number, and verifiable without keeping copies.

All bodies are windows into one pool of incompressible bytes. Sixteen windows are used (two for large objects), so a response with
another object's bytes is detected without computing a hash during a measurement.
"""

from __future__ import annotations

import hashlib
from functools import cache
from typing import Final

from objstore.bench.request import EMPTY_HASH, Expected
from objstore.model.limits import MIB

__all__ = ["BODY_BYTES_MAX", "Bodies"]

BODY_BYTES_MAX: Final = 1024 * MIB
"""A process holds one body in memory."""
_SHIFT_BYTES: Final = 61
"""Each variant starts this much later in the pool than the one before it, which makes their bytes differ."""
_VARIANTS: Final = 16
"""The number of different bodies of one size."""
_VARIANTS_LARGE: Final = 2
"""The same for bodies of `_LARGE_BYTES` and more. Each variant is hashed before a measurement, which takes long for those."""
_LARGE_BYTES: Final = 4 * MIB
_UNSIGNED: Final = b"UNSIGNED-PAYLOAD"


class Bodies:
    """Object bodies of one size, cut from a pool that each process generates once."""

    __slots__ = ("_hashes", "_pool", "_view", "is_signed", "size_bytes", "variants")

    def __init__(self, size_bytes: int, *, is_signed: bool = True) -> None:
        self.size_bytes = size_bytes
        self.is_signed = is_signed
        self.variants = _VARIANTS if size_bytes < _LARGE_BYTES else _VARIANTS_LARGE
        """The number of different bodies."""
        self._pool = _pool(size_bytes)
        self._view = memoryview(self._pool)
        self._hashes: dict[tuple[int, int], bytes] = {}

    def window(self, number: int, start: int = 0, length: int | None = None) -> memoryview:
        """Return bytes of the body with this number; all of it, or `length` bytes from `start`."""
        at = self._offset(number) + start
        return self._view[at : at + (self.size_bytes if length is None else length)]

    def expected(self, number: int, start: int = 0, length: int | None = None) -> Expected:
        """Return the expected response body for the range that `window` returns with the same arguments."""
        range_bytes = self.size_bytes if length is None else length
        return Expected(self._pool, self._offset(number) + start, range_bytes)

    def hash_of(self, number: int, start: int = 0, length: int | None = None) -> bytes:
        """Return the payload hash of a range: its cached SHA-256 in hex, or `UNSIGNED-PAYLOAD`."""
        if not self.is_signed:
            return _UNSIGNED
        range_bytes = self.size_bytes if length is None else length
        if not range_bytes:
            return EMPTY_HASH
        pool_range = (self._offset(number) + start, range_bytes)
        digest = self._hashes.get(pool_range)
        if digest is None:
            digest = hashlib.sha256(self.window(number, start, range_bytes)).hexdigest().encode()
            self._hashes[pool_range] = digest
        return digest

    def warm(self, part_bytes: int | None = None) -> None:
        """Compute the hashes of all windows that will be sent: whole bodies, or their parts."""
        step = part_bytes or max(1, self.size_bytes)
        for number in range(self.variants):
            for start in range(0, self.size_bytes, step):
                self.hash_of(number, start, min(step, self.size_bytes - start))

    def _offset(self, number: int) -> int:
        """Return the position in the pool at which the body with this number starts."""
        return number % self.variants * _SHIFT_BYTES


@cache
def _pool(size_bytes: int) -> bytes:
    """Return incompressible bytes for all variants of a body of this size. Every process gets the same bytes."""
    return hashlib.shake_128(b"objstore-bench").digest(size_bytes + _VARIANTS * _SHIFT_BYTES)
