"""The callbacks through which a backup or a restore reports its progress."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

__all__ = ["CatalogProgress", "Counter", "Progress", "counter", "ignore"]

Progress: TypeAlias = Callable[[int, int, int], None]
"""Called with the shards that are done, the total number of shards, and the bytes copied."""
CatalogProgress: TypeAlias = Callable[[str, int, int], None]
"""Called with a step such as `reading the catalog`, the units of work that are done, and their total, or 0 if it is unknown."""
Counter: TypeAlias = Callable[[int], None]
"""Called with the units of work that were done since the last call."""


def ignore(*_arguments: object) -> None:
    """The callback for a caller that shows no progress."""


def counter(show: CatalogProgress, step: str, total: int) -> Counter:
    """Announce a step, and return the callback that adds up its work."""
    done = 0

    def add(units: int) -> None:
        nonlocal done
        done += units
        show(step, min(done, total) if total else done, total)

    add(0)
    return add
