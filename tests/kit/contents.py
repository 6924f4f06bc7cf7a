"""Seeded object contents that compress to different degrees."""

from __future__ import annotations

from random import Random


def noise(size: int, seed: int = 0) -> bytes:
    return Random(seed).randbytes(size)


def letters(size: int, seed: int = 0, alphabet: int = 4) -> bytes:
    """Return bytes that shrink to about log2(alphabet) / 8 of their size."""
    return noise(size, seed).translate(bytes(32 + value % alphabet for value in range(256)))


def mixed(size: int, seed: int = 0) -> bytes:
    """Return runs of noise, letters and zeros, which are up to 700,000 bytes long."""
    rng, data = Random(seed), bytearray()
    while len(data) < size:
        length = rng.randrange(1, min(size, 700_000) + 1)
        kind = rng.choice([noise, letters, None])
        data += kind(length, rng.getrandbits(32)) if kind else bytes(length)
    return bytes(data[:size])
