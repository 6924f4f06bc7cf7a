"""The page cache admission policy: a range of a shard is cached when it is read for the third time.

Most objects are read once or twice. Filling the page cache costs several times the CPU time of a direct read, and evicts data
that is read often. Past reads are recorded as hashes in a fixed-size table, where a new read overwrites an arbitrary old one.
Threads share the table without a lock, because a wrong count only selects the slower of two correct ways to read.
"""

from __future__ import annotations

from array import array
from typing import Final

from objstore.model.limits import MIB
from objstore.storage.format import ShardId

__all__ = ["DIRECT_READS_MAX", "ReadHistory"]

DIRECT_READS_MAX: Final = 2
_SLOTS_COUNT: Final = 1 << 16


class ReadHistory:
    """Counts recent reads of each 1 MiB region of a drive's shards, to decide which reads use the page cache.

    It tracks about 65,000 regions in 192 KiB of memory.
    """

    def __init__(self) -> None:
        self._fingerprints = array("H", bytes(2 * _SLOTS_COUNT))
        self._counts = bytearray(_SLOTS_COUNT)

    def admits(self, shard_id: ShardId, start: int) -> bool:
        """Record a read of a shard, and return whether it should use the page cache instead of direct I/O.

        A 1 MiB region of a shard uses the page cache from its third read on.
        """
        rest, slot = divmod(hash((shard_id, start // MIB)), _SLOTS_COUNT)
        fingerprint = rest & 0xFFFF
        count = self._counts[slot] if self._fingerprints[slot] == fingerprint else 0
        if count >= DIRECT_READS_MAX:
            return True
        self._fingerprints[slot], self._counts[slot] = fingerprint, count + 1
        return False
