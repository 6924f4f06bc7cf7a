"""Counted nouns for messages."""

from __future__ import annotations

__all__ = ["counted"]


def counted(count: int, noun: str, plural: str = "") -> str:
    """Return text such as `1 drive` or `2,500 drives`. Pass `plural` if it is not the noun with an `s`."""
    return f"{count:,} {noun if count == 1 else plural or noun + 's'}"
