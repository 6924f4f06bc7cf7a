"""Access to a partition log's internals, and replica IDs, for simulations and checkers."""

from __future__ import annotations

from collections.abc import Sequence

from objstore.consensus import Entry, PartitionLog, ReplicaId


def held_entries(replica: PartitionLog) -> Sequence[Entry]:
    """Return the entries in memory, oldest first."""
    log = replica._log
    return log.between(log.compacted_index, log.last_index)


def make_replica_id(drive: str, generation: int) -> ReplicaId:
    """Build a replica ID from a drive and its generation. A wiped drive returns with a new generation (trap T2)."""
    return ReplicaId(f"{drive}@{generation}")
