"""The notation of sizes and durations, in settings and on the command line. Pure.

A unit of size with an `i` is a power of 1,024, and one that ends in `B` without it is a power of 1,000. A bare letter (`64K`) is
a power of 1,024, as in `dd`. Errors do not repeat the text, which may be a secret in the wrong place.
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

__all__ = ["format_duration", "parse_duration", "parse_size"]

_BYTES: Final = {"": 1, "b": 1} | {
    letter + suffix: base**power
    for power, letter in enumerate("kmgtp", start=1)
    for suffix, base in (("", 1024), ("i", 1024), ("ib", 1024), ("b", 1000))
}
_MILLISECONDS: Final = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000}
_MORE_MILLISECONDS: Final = {"w": 604_800_000, "min": 60_000, "ms": 1, "": 1000}
_AMOUNT: Final = r"([0-9]{1,20}(?:\.[0-9]+)?|\.[0-9]+)\s*"


def parse_size(text: str) -> int:
    """Return the bytes of `16384`, `64K`, `1.5 GiB` or `10MB`, rounded down. Raises `ValueError`."""
    match = re.fullmatch(f"{_AMOUNT}([a-z]*)", text.strip().lower())
    if match is None or match[2] not in _BYTES:
        raise ValueError("is not a size such as 16384, 64K, 4MiB or 10GB")
    size = Decimal(match[1]) * _BYTES[match[2]]
    if 0 < size < 1:
        raise ValueError("is not a size of at least one byte")
    return int(size)


def parse_duration(text: str) -> float:
    """Return the seconds of `30`, `250ms`, `1.5h`, `1h30m` or `7d`. Raises `ValueError`."""
    units, text = _MILLISECONDS | _MORE_MILLISECONDS, text.strip().lower()
    is_valid = re.fullmatch(rf"{_AMOUNT}|(?:{_AMOUNT}[a-z]+\s*){{1,6}}", text) is not None
    parts = re.findall(f"{_AMOUNT}([a-z]*)", text) if is_valid else []
    if not parts or any(unit not in units for _, unit in parts):
        raise ValueError("is not a duration such as 30s, 250ms, 1.5h, 1h30m or 7d")
    return float(sum(Decimal(number) * units[unit] for number, unit in parts) / 1000)


def format_duration(seconds: float) -> str:
    """Return a duration in the largest unit that divides it, such as `90m` or `0.25s`."""
    for unit, length in _MILLISECONDS.items():
        if seconds and seconds * 1000 % length == 0:
            return f"{seconds * 1000 / length:.0f}{unit}"
    return f"{seconds:.15g}s"
