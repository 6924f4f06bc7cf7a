"""Sizes that operators see: usable space, and the notation of byte counts."""

from __future__ import annotations

import msgspec

__all__ = ["UsableSpace", "format_size"]


class UsableSpace(msgspec.Struct, frozen=True):
    """The free space for the objects of one redundancy scheme."""

    object_bytes_max: int
    """The largest object that has this scheme."""
    free_bytes: int
    """The bytes of such objects that fit before the first drive reaches its reserve."""


def format_size(size_bytes: float, *, is_decimal: bool = False) -> str:
    """Return a size such as `1.5 GiB`, or `1.6 GB` in decimal units."""
    step, suffix = (1000, "B") if is_decimal else (1024, "iB")
    text = f"{size_bytes:.0f} B"
    for prefix in "KMGTP":
        if size_bytes < step:
            break
        size_bytes /= step
        text = f"{size_bytes:.1f} {prefix}{suffix}"
    return text
