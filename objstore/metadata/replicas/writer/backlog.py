"""The apply backlog of a catalog file: decides when its replicas apply their committed log entries.

On a fast drive, a follower collects entries and applies them in one transaction. On a drive that seeks, that transaction would
take up to a minute, during which the follower acknowledges nothing and cannot take over. There it applies small groups whenever
no event waits (`Prefetcher`), and its backlog is limited in time (`ReplyThrottle`).
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate
from typing import Final
from zlib import crc32

from objstore.consensus import Ready, ReplicaId, Role
from objstore.consensus.messages import AppendReply
from objstore.metadata.replicas.partition import PartitionReplica, commands_in
from objstore.metadata.replicas.writer.apply_speed import ApplyPace
from objstore.metadata.replicas.writer.follower_throttle import ReplyThrottle
from objstore.model.names import PartitionId

__all__ = ["ApplyBacklog"]

BEHIND_BYTES_MAX: Final = 8 * 1024 * 1024
BEHIND_PARTITIONS: Final = 64
"""The maximum number of partitions in one catalog file that may have a backlog of committed but unapplied log entries.

Followers normally delay applying entries, so that they can batch them. Above this limit, or if the backlogs total more than
`BEHIND_BYTES_MAX`, the oldest backlogs are applied. Both limits bound memory use and failover time.
"""
BEHIND_S: Final = 2.0
"""The drive time for applying all backlogs from which they are overdue. A failover waits that long for its new leaders."""
CATCH_UP_BYTES: Final = 256 * 1024
"""The size up to which the backlogs of several partitions share a transaction."""


class ApplyBacklog:
    """Tracks the replicas with committed but unapplied entries in `lagging`, oldest backlog first."""

    def __init__(self, replica: ReplicaId, pace: ApplyPace) -> None:
        self.pace = pace
        self.throttle = ReplyThrottle()
        self.lagging: dict[PartitionId, PartitionReplica] = {}
        self._behind_bytes = 0
        self.applying: dict[PartitionId, PartitionReplica] = {}
        """The replicas that will apply their committed log entries in the next transaction."""
        self._whole: set[PartitionId] = set()
        self._scale = 1.0 + crc32(replica.encode()) % 64 / 64
        """A multiplier from 1 to 2 for the backlog size at which a follower applies its committed log entries.

        It differs per drive, so that the followers of a partition do not all pause to apply entries at the same time.
        """

    @property
    def is_overdue(self) -> bool:
        """Whether a drive that seeks needs more than `BEHIND_S` to apply all backlogs."""
        if not self.pace.is_seeking:
            return False
        entries = (entry for replica in self.lagging.values() for entry in replica.behind)
        commands_max = BEHIND_S / self.pace.command_s
        return any(count > commands_max for count in accumulate(map(commands_in, entries)))

    def needs_all(self, replica: PartitionReplica) -> bool:
        """Return whether a replica in `applying` must apply its whole backlog, however long that takes."""
        return replica.log.role is not Role.FOLLOWER or replica.partition in self._whole

    def catch_up(self, partition: PartitionId | None = None) -> None:
        """Make the next transaction apply a partition's committed but unapplied log entries.

        If `partition` is None, choose the oldest backlogs. The transaction may then apply only a part of them.
        """
        if partition is None:
            self.choose_first(self.lagging.values())
        elif partition in self.lagging:
            self.applying[partition] = self.lagging[partition]
            self._whole.add(partition)

    def choose_first(self, replicas: Iterable[PartitionReplica]) -> None:
        left_bytes = CATCH_UP_BYTES
        for replica in replicas:
            self.applying[replica.partition] = replica
            if (left_bytes := left_bytes - replica.behind_bytes) <= 0:
                return

    def choose_due(self, readies: Iterable[tuple[PartitionReplica, Ready]]) -> None:
        """Select the replicas that apply their committed log entries in the next transaction.

        A follower waits until its backlog is large. A leader applies at once, as does a replica that must send a replica image.
        """
        if self._behind_bytes > BEHIND_BYTES_MAX or len(self.lagging) > BEHIND_PARTITIONS:
            self.catch_up()
        for replica, ready in readies:
            if not replica.behind:
                continue
            if ready.images_wanted or replica.log.role is not Role.FOLLOWER:
                self.catch_up(replica.partition)
            elif replica.is_far_behind(self._scale) and not self.pace.is_seeking:
                self.applying[replica.partition] = replica

    def record_ready(self, replica: PartitionReplica, ready: Ready) -> None:
        before_bytes = replica.behind_bytes
        replica.note(ready)
        self._behind_bytes += replica.behind_bytes - before_bytes
        if replica.behind:
            self.lagging[replica.partition] = replica
        else:
            self.lagging.pop(replica.partition, None)
        if self.throttle.owed or self.pace.is_seeking:
            is_overdue = bool(ready.entries and replica.behind) and self.is_overdue
            self.throttle.record_ready(replica, ready, is_overdue=is_overdue)

    def release_replies(self) -> list[tuple[PartitionId, AppendReply]]:
        """Return the withheld responses that may be sent after a transaction."""
        return self.throttle.release(is_overdue=self.is_overdue) if self.throttle.owed else []

    def record_applied(self) -> list[PartitionReplica]:
        """Record that the transaction is committed, and return the replicas that have applied entries in it."""
        applied = [replica for replica in self.applying.values() if replica.applied_count]
        self.applying = {}
        self._whole.clear()
        for replica in applied:
            commands_count, before_bytes = replica.applied_commands, replica.behind_bytes
            replica.note_applied()
            self._behind_bytes += replica.behind_bytes - before_bytes
            self.throttle.record_applied(replica, commands_count)
            self.lagging.pop(replica.partition, None)
            if replica.behind:  # The others are next.
                self.lagging[replica.partition] = replica
        return applied

    def forget(self, partition: PartitionId) -> None:
        if lagging := self.lagging.pop(partition, None):
            self._behind_bytes -= lagging.behind_bytes
        self.applying.pop(partition, None)
        self.throttle.forget(partition)
