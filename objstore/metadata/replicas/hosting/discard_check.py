"""The safety check before a catalog file is discarded: the other replicas must hold all committed entries.

A catalog file that was offline is usable as soon as it returns, but may lack hours of writes. Discarding another file at that
point would leave a single copy of those writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from time import monotonic
from typing import Final, NamedTuple

from objstore.consensus import PartitionLog, ReplicaId, Role
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.names import PartitionId

__all__ = ["SAMPLE_GAP_S", "ReplicaProgress", "can_do_without", "holds_everything", "read_progress"]

RESPONSE_S: Final = 1.0
"""How long to wait for a leader to report its replication progress, when checking whether a catalog file can be discarded."""
SAMPLE_GAP_S: Final = 0.05
"""The delay between reading a partition's commit index and checking that its followers have reached that index."""
RETRY_S: Final = 0.1


class ReplicaProgress(NamedTuple):
    """The commit index of a partition and the durable index of each voter, as known to the leader."""

    commit_index: int
    durable: Mapping[ReplicaId, int]
    """The highest log index that each voter is known to have stored durably."""


def holds_everything(before: ReplicaProgress, now: ReplicaProgress, *, without: ReplicaId) -> bool:
    """Return whether a majority of a partition's voters has stored all committed entries, not counting the replica `without`.

    The commit index comes from the sample `before`. The voters' progress comes from the later sample `now`.
    """
    holders = [
        voter
        for voter, index in now.durable.items()
        if voter != without and index >= before.commit_index
    ]
    return 2 * len(holders) > len(now.durable)


async def can_do_without(
    host: ReplicaHost, replica: ReplicaId, *, retry_timeout_s: float = 0.0
) -> bool:
    """Return whether every committed log entry would remain on a majority if the catalog file of `replica` were discarded.

    Waits up to `retry_timeout_s` for the other replicas to catch up or to recover from a drive stall. Returns False immediately
    if they cannot form a quorum.
    """
    until = monotonic() + retry_timeout_s
    while host.can_spare(replica, include_suspect=True):
        # Check `can_spare` last, because another store may have been discarded during the wait.
        if await _others_hold_everything(host, replica) and host.can_spare(replica):
            return True
        if monotonic() >= until:
            return False
        await asyncio.sleep(RETRY_S)
    return False


async def _others_hold_everything(host: ReplicaHost, replica: ReplicaId) -> bool:
    partitions = host.voted_by(replica)
    before = await read_progress(host, partitions)
    if before is None:
        return False
    await asyncio.sleep(SAMPLE_GAP_S)
    now = await read_progress(host, partitions)
    return now is not None and all(
        holds_everything(before[partition], now[partition], without=replica)
        for partition in partitions
    )


async def read_progress(
    host: ReplicaHost, partitions: Collection[PartitionId]
) -> dict[PartitionId, ReplicaProgress] | None:
    """Return the replication progress of partitions from their leaders, or None if a leader is missing or does not respond."""
    found: dict[PartitionId, ReplicaProgress] = {}
    for store in host.stores:
        served = [p for p in partitions if host.is_serving(p) and host.at(p) is store]
        if served:
            try:
                async with asyncio.timeout(RESPONSE_S):
                    found |= await store.inspect_logs(partial(_progress_in, served))
            except (TimeoutError, DriveUnavailable, StorageFull):
                return None
    return found if found.keys() >= set(partitions) else None


def _progress_in(
    partitions: Iterable[PartitionId], logs: Mapping[PartitionId, PartitionLog]
) -> dict[PartitionId, ReplicaProgress]:
    return {
        partition: ReplicaProgress(
            log.commit_index, {voter: log.known_durable(voter) for voter in log.membership.voters}
        )
        for partition in partitions
        if (log := logs.get(partition)) is not None and log.role is Role.LEADER
    }
