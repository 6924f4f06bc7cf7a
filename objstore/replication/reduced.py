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
"""How long uploads are kept as others after one that found too few places."""
_COPIES_WIDTH_MAX: Final = 2
"""A ring of this width has one way for all."""


class ReducedWay:
    """Knows whether there are places enough."""

    def __init__(self, drives: Drives, homes: ShardLocations) -> None:
        self._drives = drives
        self._homes = homes
        self._wary_until_s = 0.0

    def scheme(self) -> Scheme | None:
        """Return the scheme for an upload that begins now; None where it has to be kept as others are."""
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
        """An upload found too few places."""
        self._wary_until_s = _now_s() + _WARY_S


def is_reduced(extent: Extent, homes: ShardLocations) -> bool:
    """Tell whether an extent was meant to survive one loss only; its ring is known.

    Two copies by a ring for two are all that there was, and are wanted as safe as others when there is more.
    """
    if extent.scheme.m != 1:
        return False
    name = block_id(extent.data_id, extent.part, 0)
    return extent.scheme.k > 1 or len(homes.homes(name, extent.ring_version)) > _COPIES_WIDTH_MAX


def other_name(data_id: DataId) -> DataId:
    """Return the name for a second attempt with the same bytes: no name of a shard is given twice."""
    return DataId(data_id[:-1] + bytes([data_id[-1] ^ 1]))


def _now_s() -> float:
    return asyncio.get_running_loop().time()
