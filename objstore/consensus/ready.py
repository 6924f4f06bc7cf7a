"""The inputs and outputs of a partition log: its configuration, its persisted state and `Ready`.

The driver of a `PartitionLog` must process each `Ready` in this order:

    1. persist   in ONE transaction: `snapshot` (replaces state and log), `truncate_from`, `entries`, `hard_state`
    2. send      `messages`, only after that transaction is durable. If it holds nothing but `entries`, append
                 requests may be sent while it is in flight, because they report only what was durable before
    3. apply     `committed`, in order; state, apply cursor and results change in one transaction (it may be that of 1)
    4. advance   `PartitionLog.advance(ready)`; then `reads` whose index is applied may be served

Only one Ready is outstanding at a time; messages and proposals may arrive meanwhile. If a step fails, the replica is out of
service: the driver must neither advance nor send.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

import msgspec

from objstore.consensus.membership import NO_MEMBERSHIP, NO_REPLICA, Membership, ReplicaId
from objstore.consensus.messages import Entry, Epoch, Message, Snapshot

__all__ = [
    "EntriesWanted",
    "HardState",
    "LogConfig",
    "LogState",
    "ReadState",
    "Ready",
    "Role",
    "SoftState",
    "Trace",
]


class LogConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of one replica: its ID, size limits and timeouts."""

    replica: ReplicaId
    inflight_entries_max: int = 8_192
    """Maximum number of proposed but unapplied entries on the leader. Beyond it, `propose` returns `SlowDown`."""
    inflight_bytes_max: int = 32 * 1024 * 1024
    """Maximum total size of the proposed but unapplied payloads. Only payloads of type `bytes` count."""
    pending_reads_max: int = 8_192
    """Maximum number of reads that wait for a majority to confirm the leader. Beyond it, `request_read` returns `SlowDown`."""
    message_entries_max: int = 512
    message_bytes_max: int = 1024 * 1024
    """Size limit of one append or fetch message. A larger entry is sent by itself."""
    window_entries: int = 2_048
    """Maximum number of unacknowledged entries in flight to one follower."""
    apply_entries_max: int = 1_024
    """Maximum number of committed entries per Ready. It bounds the transactions of a follower that is catching up."""
    retained_entries: int = 1_024
    retained_bytes: int = 1024 * 1024
    """Size limit of the applied entries that stay in memory for lagging followers."""
    has_history: bool = False
    """Whether entries dropped from memory can be read from disk. If so, a lagging follower gets those instead of a snapshot."""
    expects_rollback: bool = False
    """Whether a replica may return with an older state under the same ID, as after restoring a VM snapshot. See `DESIGN.md`."""
    resend_ms: int = 500
    """Retransmission timeout. An idle log runs no timer."""
    snapshot_ms: int = 60_000
    """Timeout of a snapshot transfer, after which the follower is probed again."""
    transfer_ms: int = 2_000
    """Timeout of a leadership transfer, during which proposals are rejected."""
    state_hash_every: int = 10_000
    """Replicas compare digests of their state at every multiple of this index."""

    def is_hash_point(self, index: int) -> bool:
        """Return whether replicas compare digests of their state at this index, so one must be computed after applying it."""
        return index > 0 and index % self.state_hash_every == 0


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """State that must be durable before any message is sent: the promised epoch, its leader and the commit index.

    A Ready carries it when the epoch or leader has changed. A new commit index alone needs no write, because a restart can
    begin from the applied index, which is stored with the state.
    """

    epoch: Epoch = Epoch(0)
    leader: ReplicaId = NO_REPLICA
    commit: int = 0


class LogState(msgspec.Struct, frozen=True, kw_only=True):
    """The persisted state from which a replica starts.

    `membership` is the one in effect at `applied`. `entries` are all retained entries, starting after `compacted_index`. A
    single-replica log retains none, so its `compacted_index` equals `applied`.
    """

    hard_state: HardState = HardState()
    applied: int = 0
    compacted_index: int = 0
    compacted_epoch: int = 0
    membership: Membership = NO_MEMBERSHIP
    entries: Sequence[Entry] = ()

    @classmethod
    def initial(cls, *voters: ReplicaId) -> LogState:
        """Return the initial state of one of a new partition's first voters.

        A store that joins later, or returns empty, starts as `LogState()` under a new ID, because it may have forgotten its
        votes.
        """
        return cls(membership=Membership(tuple(sorted(voters))))


class Role(Enum):
    """A replica's current role. It is not persisted: every replica restarts as a follower."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    """Assigned as leader, but still collecting promises or fetching the most up-to-date log."""
    LEADER = "leader"


FOLLOWER, CANDIDATE, LEADER = Role.FOLLOWER, Role.CANDIDATE, Role.LEADER
"""Aliases for the hot path: a module global is ten times faster to read than an enum attribute."""


class SoftState(msgspec.Struct, frozen=True):
    """The replica's role and its view of the current leader. It is never persisted.

    When the replica stops being leader, every pending proposal has an *unknown* outcome: the next leader may still commit it.
    """

    role: Role
    leader: ReplicaId
    epoch: Epoch


class ReadState(msgspec.Struct, frozen=True):
    """A read that has passed the quorum check. It may be served once `index` is applied."""

    context: object
    index: int


class Trace(msgspec.Struct, frozen=True):
    """An event for the caller to write to the server log, since the consensus state machine does no I/O."""

    event: str
    detail: dict[str, str | int]


class EntriesWanted(msgspec.Struct, frozen=True):
    """A request to read the log entries after an index from disk, because a lagging follower needs them and memory lacks them."""

    target: ReplicaId
    after: int


class Ready(msgspec.Struct, frozen=True):
    """A batch of work that the log's caller must persist, send and apply, in that order, like `Ready` in etcd's Raft library."""

    hard_state: HardState | None = None
    snapshot: Snapshot | None = None
    """A snapshot to install first. It replaces the state, the applied index and the whole log."""
    truncate_from: int = 0
    """Delete log entries from this index on before writing `entries`; 0 for no truncation."""
    entries: Sequence[Entry] = ()
    """Contiguous entries to persist. In a single-replica log, this is the same list as `committed`."""
    messages: Sequence[Message] = ()
    committed: Sequence[Entry] = ()
    reads: Sequence[ReadState] = ()
    reads_dropped: Sequence[object] = ()
    """Contexts of the reads that failed because leadership was lost."""
    snapshots_wanted: Sequence[ReplicaId] = ()
    """Replicas that need a snapshot. The caller creates one and passes it to `PartitionLog.send_snapshot`."""
    compact_to: int = 0
    """Log entries up to this index may be deleted; 0 if that index has not changed."""
    transfer_to: ReplicaId = NO_REPLICA
    """The target of a leadership transfer, once it has caught up. The caller then makes it leader through the control store."""
    soft_state: SoftState | None = None
    trace: Sequence[Trace] = ()
    entries_wanted: Sequence[EntriesWanted] = ()
    """Older entries that the caller must read from disk and pass to `PartitionLog.send_entries`."""

    @property
    def may_send_appends_early(self) -> bool:
        """Whether append requests may be sent before this batch is synced: only if it has no vote, snapshot or truncation."""
        return self.hard_state is None and self.snapshot is None and not self.truncate_from

    @property
    def must_persist(self) -> bool:
        if self.entries or self.truncate_from:
            return True
        return self.hard_state is not None or self.snapshot is not None
