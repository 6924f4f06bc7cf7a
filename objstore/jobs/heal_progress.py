"""The progress of a rebuild or a rebalance as status shows it, and the estimate of the time left."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.model.limits import KIB
from objstore.rpc.method import Method

__all__ = ["HEALING", "HealProgress", "HealingStatus", "RateMeter", "cost_of"]

_EXTENT_COST_BYTES: Final = 256 * KIB
"""The calls and syncs of an extent take about as long as copying this much data."""
_HORIZON_S: Final = 60.0


def cost_of(extents: int, size_bytes: int) -> int:
    """Return the work of healing some extents, in bytes."""
    return extents * _EXTENT_COST_BYTES + size_bytes


class HealProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a rebuild or a rebalance. An extent is the data of an object or of a part."""

    is_counting: bool = False
    """The job is still counting its work, so the totals are growing."""
    percent: int = 0
    extents: int = 0
    extents_left: int = 0
    size_bytes: int = 0
    bytes_left: int = 0
    left_s: int | None = None
    """The estimated seconds until the end, at the rate of the last minute; null if it is unknown or the job is blocked."""


class HealingStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The rebuild and the rebalance of a store. Each is null unless it is running."""

    rebuild: HealProgress | None = None
    rebalance: HealProgress | None = None
    unrecoverable: int = 0
    """The objects that a rebuild or a scrub could not restore."""


HEALING: Final = Method[None, HealingStatus]("cluster.healing", 10.0)


class RateMeter:
    """The work done per second. Older samples fade within about a minute."""

    def __init__(self) -> None:
        self._cost = 0.0
        self._seconds = 0.0

    def add(self, cost: int, seconds: float) -> None:
        kept = _HORIZON_S / (_HORIZON_S + seconds)
        self._cost = self._cost * kept + cost
        self._seconds = self._seconds * kept + seconds

    def seconds_for(self, cost: int) -> int | None:
        return round(cost * self._seconds / self._cost) if self._cost else None
