"""Fallback schemes: an upload that cannot be stored with its scheme gets one that needs fewer nodes.

`REDUCED_REDUNDANCY` needs as many nodes as it has shards, and falls back to the standard scheme. A code with several shards on a
node falls back to copies if handoff cannot make it survive the loss of another node. The extent then carries a mark, which keeps
it in the repair queue until it is converted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import DataId
from objstore.model.objects import Scheme
from objstore.replication.erasure_coding import has_code
from objstore.replication.failure_domains import can_write, count_by_node
from objstore.replication.locations import Drives, ShardLocations
from objstore.runtime import timeouts
from objstore.storage.drive import is_slow
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["Fallbacks", "attempt_id"]


class Fallbacks:
    """Selects the schemes that the online drives can store without slow ones, and that have not failed recently."""

    def __init__(self, drives: Drives, homes: ShardLocations) -> None:
        self._drives = drives
        self._homes = homes
        self._wary_until_s: dict[Scheme, float] = {}

    def usable(self, schemes: Sequence[Scheme]) -> list[Scheme]:
        """Return the schemes to try in order. The last one is always tried."""
        return [*filter(self.is_usable, schemes[:-1]), schemes[-1]]

    def is_usable(self, scheme: Scheme) -> bool:
        if _now_s() < self._wary_until_s.get(scheme, 0.0) or (scheme.k > 1 and not has_code()):
            return False
        homes = self._homes
        online = (
            slot
            for slot, drive in self._drives.items()
            if slot not in homes.leaving and not is_catalog_drive(slot)
            if not (isinstance(drive, OfflineDrive) or is_slow(drive))
        )
        return can_write(scheme, count_by_node(online, homes.nodes).values(), homes.tolerance)

    def note_failure(self, scheme: Scheme) -> None:
        self._wary_until_s[scheme] = _now_s() + timeouts.current.fallback_s


def attempt_id(data_id: DataId, attempt: int) -> DataId:
    """Return a distinct data ID for each attempt of a write, because shard names are never reused. Attempt 0 keeps `data_id`."""
    return DataId(data_id[:-1] + bytes([data_id[-1] ^ attempt])) if attempt else data_id


def _now_s() -> float:
    return asyncio.get_running_loop().time()
