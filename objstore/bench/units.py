"""Lists of values in the options of `bench`, and exact sizes in its report. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from objstore.model.limits import GIB, KIB, MIB

__all__ = ["parse_list", "render_size"]

_Item = TypeVar("_Item")


def parse_list(text: str, parse: Callable[[str], _Item]) -> tuple[_Item, ...]:
    """Return the items of a comma-separated text in order, each once. Raises ValueError for an empty one."""
    items = [parse(part.strip()) for part in text.split(",") if part.strip()]
    if not items:
        raise ValueError("is an empty list")
    return tuple(dict.fromkeys(items))


def render_size(size_bytes: int) -> str:
    """Return the shortest exact text: `4KiB`, `1MiB`, `1000B`."""
    for unit, factor in (("GiB", GIB), ("MiB", MIB), ("KiB", KIB)):
        if size_bytes >= factor and size_bytes % factor == 0:
            return f"{size_bytes // factor}{unit}"
    return f"{size_bytes}B"
