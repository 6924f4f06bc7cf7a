"""The `REDUCED_REDUNDANCY` storage class: the fewest bytes that survive the loss of any one drive or node.

Such a block is durable only when all of its shards are stored, each on a different node. It therefore needs as many nodes as the
ring is wide. If one is offline, full or slow, the upload uses the standard scheme, which needs fewer. The choice is made when an
upload starts. If an upload fails later, the standard scheme is used for the next minute, so the client's retry succeeds.
"""

from __future__ import annotations

import asyncio
from typing import Final

from objstore.model.names import DataId
from objstore.model.objects import Extent, Scheme
from objstore.replication.coding import has_code
from objstore.replication.domains import node_of
from objstore.replication.locations import Drives, ShardLocations, block_id
from objstore.replication.scheme import scheme_of_reduced
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["ReducedWay", "is_reduced", "other_name"]

_WARY_S: Final = 60.0
"""How long uploads use the standard scheme after one found too few drives."""
_COPIES_WIDTH_MAX: Final = 2
"""In a ring of this width, both storage classes have the same scheme."""


class ReducedWay:
    """Decides whether enough nodes are available for the reduced scheme."""

    def __init__(self, drives: Drives, homes: ShardLocations) -> None:
        self._drives = drives
        self._homes = homes
        self._wary_until_s = 0.0

    def scheme(self) -> Scheme | None:
        """Return the reduced scheme for a new upload, or None if it must use the standard scheme."""
        usual = self._homes.scheme
        scheme = scheme_of_reduced(usual)
        if scheme == usual or not has_code() or _now_s() < self._wary_until_s:
            return None
        nodes, leaving = self._homes.nodes, self._homes.leaving
        there = {
            node_of(slot, nodes)
            for slot, drive in self._drives.items()
            if slot not in leaving and not isinstance(drive, OfflineDrive)
        }
        return scheme if len(there) >= scheme.width else None

    def note_failure(self) -> None:
        self._wary_until_s = _now_s() + _WARY_S


def is_reduced(extent: Extent, homes: ShardLocations) -> bool:
    """Return whether an extent was written with reduced redundancy on purpose. Its ring must be known.

    Two copies in a ring of width 2 do not count: they get the standard scheme when the store grows.
    """
    if extent.scheme.m != 1:
        return False
    name = block_id(extent.data_id, extent.part, 0)
    return extent.scheme.k > 1 or len(homes.homes(name, extent.ring_version)) > _COPIES_WIDTH_MAX


def other_name(data_id: DataId) -> DataId:
    """Return the data ID for a second attempt with the same bytes, because shard names are never reused."""
    return DataId(data_id[:-1] + bytes([data_id[-1] ^ 1]))


def _now_s() -> float:
    return asyncio.get_running_loop().time()
