"""HighwayHash-256, which MinIO stores in front of each block of a shard. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from typing import Final

__all__ = ["bitrot_hash"]

_PACKET: Final = Struct("<4Q")
_KEY: Final = _PACKET.unpack(
    bytes.fromhex("4be734fa8e238acd263e83e6bb968552040f935da39f441497e09d1322de36a0")
)
_MUL0: Final = (0xDBE6D5D5FE4CCE2F, 0xA4093822299F31D0, 0x13198A2E03707344, 0x243F6A8885A308D3)
_MUL1: Final = (0x3BD39E10CB0EF593, 0xC0ACF169B5F18A8C, 0xBE5466CF34E90C6C, 0x452821E638D01377)
_ZIPPER: Final = bytes(
    half + one for half in (0, 16) for one in (3, 12, 2, 5, 14, 1, 15, 0, 11, 4, 10, 13, 9, 6, 8, 7)
)
_TABLE: Final = Struct("<4Q224x")
"""A vector as the table of `bytes.translate`, which then permutes its bytes in one call."""
_LOW: Final = 2**32 - 1
_LANE: Final = 2**64 - 1


def bitrot_hash(data: bytes) -> bytes:
    """Return the 32-byte digest under MinIO's fixed key."""
    state = [one ^ key for one, key in zip(_MUL0, _KEY, strict=True)]
    state += [one ^ _swapped(key) for one, key in zip(_MUL1, _KEY, strict=True)]
    state += _MUL0 + _MUL1
    rest = len(data) % _PACKET.size
    _update(state, _PACKET.iter_unpack(data[: len(data) - rest]))
    if rest:
        state[:4] = [(one + (rest << 32) + rest) & _LANE for one in state[:4]]
        state[4:8] = [
            _rotated(one >> 32, rest) << 32 | _rotated(one & _LOW, rest) for one in state[4:8]
        ]
        _update(state, [_PACKET.unpack(_padded(bytes(data[-rest:])))])
    for _ in range(10):
        _update(state, [map(_swapped, state[2:4] + state[:2])])
    sums = [(state[lane] + state[lane + 8]) & _LANE for lane in range(8)]
    digest = b""
    for lane in (0, 2):
        low, high = sums[lane + 1] << 64 | sums[lane], sums[lane + 5] << 64 | sums[lane + 4]
        high %= 2**126
        digest += (low ^ high << 1 ^ high << 2).to_bytes(16, "little")
    return digest


def _update(state: list[int], packets: Iterable[Iterable[int]]) -> None:
    """The specification's vectors v0, v1, mul0 and mul1 are a, b, m and n. The lanes are unrolled for speed."""
    a0, a1, a2, a3, b0, b1, b2, b3, m0, m1, m2, m3, n0, n1, n2, n3 = state
    table, zipper, unpack, low, lane = _TABLE.pack, _ZIPPER.translate, _PACKET.unpack, _LOW, _LANE
    for p0, p1, p2, p3 in packets:
        b0, b1 = (b0 + m0 + p0) & lane, (b1 + m1 + p1) & lane
        b2, b3 = (b2 + m2 + p2) & lane, (b3 + m3 + p3) & lane
        m0, m1 = m0 ^ (b0 & low) * (a0 >> 32), m1 ^ (b1 & low) * (a1 >> 32)
        m2, m3 = m2 ^ (b2 & low) * (a2 >> 32), m3 ^ (b3 & low) * (a3 >> 32)
        a0, a1, a2, a3 = a0 + n0, a1 + n1, a2 + n2, a3 + n3
        n0, n1 = n0 ^ (a0 & low) * (b0 >> 32), n1 ^ (a1 & low) * (b1 >> 32)
        n2, n3 = n2 ^ (a2 & low) * (b2 >> 32), n3 ^ (a3 & low) * (b3 >> 32)
        z0, z1, z2, z3 = unpack(zipper(table(b0, b1, b2, b3)))
        a0, a1, a2, a3 = (a0 + z0) & lane, (a1 + z1) & lane, (a2 + z2) & lane, (a3 + z3) & lane
        z0, z1, z2, z3 = unpack(zipper(table(a0, a1, a2, a3)))
        b0, b1, b2, b3 = b0 + z0, b1 + z1, b2 + z2, b3 + z3
    state[:8] = a0, a1, a2, a3, b0 & lane, b1 & lane, b2 & lane, b3 & lane
    state[8:] = m0, m1, m2, m3, n0, n1, n2, n3


def _padded(tail: bytes) -> bytes:
    words, odd = tail[: len(tail) & ~3], tail[len(tail) & ~3 :]
    if len(tail) >= 16:
        return words.ljust(28, b"\0") + tail[-4:]
    sample = odd and bytes((odd[0], odd[len(odd) // 2], odd[-1]))
    return words.ljust(16, b"\0") + sample.ljust(16, b"\0")


def _swapped(lane: int) -> int:
    return lane >> 32 | (lane & _LOW) << 32


def _rotated(word: int, bits: int) -> int:
    return (word << bits | word >> (32 - bits)) & _LOW
