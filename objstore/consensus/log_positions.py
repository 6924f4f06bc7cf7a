"""Reads without a leader: from the log positions of a majority, find a replica that has applied every acknowledged write.

An acknowledged write is stored on a majority, so one of the reporting voters has it. No write can therefore have been
acknowledged beyond their longest log, or in an epoch after their latest entry. If the leader of that epoch reports too, its
commit index is a tighter bound. The positions must be taken after the read began. A replica that has stopped can still report its
final position.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from objstore.consensus.membership import ReplicaId
from objstore.consensus.quorum import has_majority

__all__ = ["LogPosition", "current_replicas"]


class LogPosition(msgspec.Struct, frozen=True, array_like=True):
    """Where one replica's log ends, and what it has applied."""

    replica: ReplicaId
    last_epoch: int
    last_index: int
    led_index: int | None
    """If it led in `last_epoch`, the highest index that it or an earlier leader can have acknowledged."""
    applied: int
    voters: tuple[ReplicaId, ...]
    """The voters at `applied`. Empty if the replica cannot serve a read."""


def current_replicas(positions: Collection[LogPosition]) -> list[ReplicaId]:
    """Return the replicas from which a read is linearizable."""
    return [each.replica for each in positions if _is_current(each, positions)]


def _is_current(reader: LogPosition, positions: Collection[LogPosition]) -> bool:
    voters = [each for each in positions if each.replica in reader.voters]
    if not has_majority(reader.voters, {each.replica for each in voters}):
        return False
    epoch = max(each.last_epoch for each in voters)
    led = [e.led_index for e in voters if e.last_epoch == epoch and e.led_index is not None]
    return reader.applied >= min([max(each.last_index for each in voters), *led])
