"""The inputs and outputs of a partition log: its configuration, its persisted state and `Ready`.

A `Ready` is a batch of work that a `PartitionLog` hands to its caller, which must process it in this order:

    1. persist   in ONE transaction: `image` (replaces state and log), `truncate_from`, `entries`, `hard_state`
    2. send      `messages`, only after that transaction is durable. If it holds nothing but `entries`, append
                 requests may be sent while it is in flight, because they report only what was durable before
    3. apply     `committed`, in order; state, applied index and results change in one transaction (may be that of step 1)
    4. advance   `PartitionLog.advance(ready)`; then `reads` whose index is applied may be served

Only one Ready is outstanding at a time; messages and proposals may arrive meanwhile. If a step fails, the replica is out of
service: the caller must neither advance nor send.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

import msgspec

from objstore.consensus.membership import NO_MEMBERSHIP, NO_REPLICA, Membership, ReplicaId
from objstore.consensus.messages import Entry, Epoch, Message, ReplicaImage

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
    """Maximum number of entries that the leader has accepted but not yet applied. Further proposals get `SlowDown`."""
    inflight_bytes_max: int = 32 * 1024 * 1024
    """Maximum total payload size of the entries that the leader has accepted but not yet applied. Only `bytes` payloads count."""
    pending_reads_max: int = 8_192
    """Maximum number of reads that wait for a quorum to confirm this replica's leadership. Further reads get `SlowDown`."""
    message_entries_max: int = 512
    message_bytes_max: int = 1024 * 1024
    """Maximum payload bytes in one message that carries log entries. An entry that is larger is sent alone."""
    window_entries: int = 2_048
    """Maximum number of unacknowledged entries in flight to one follower."""
    apply_entries_max: int = 1_024
    """Maximum number of committed entries to apply in one batch. This keeps transactions small while a follower catches up."""
    retained_entries: int = 1_024
    retained_bytes: int = 1024 * 1024
    """Maximum total size of the applied log entries that are kept in memory for sending to lagging followers."""
    has_history: bool = False
    """Whether old log entries remain on disk after they leave memory. If so, lagging followers get them, not an image."""
    expects_rollback: bool = False
    """Whether to guard against a replica that rejoins with older data under the same ID, as after a VM snapshot is restored.

    See "Rollback under the same ID" in `DESIGN.md`.
    """
    resend_ms: int = 500
    """How long a leader or candidate waits for a response before it resends. No timer runs if no response is outstanding."""
    image_ms: int = 60_000
    """The timeout for sending a replica image to a follower. After it, the leader probes the follower's log again."""
    transfer_ms: int = 2_000
    """How long a leadership transfer may take before it is aborted. The leader rejects proposals during a transfer."""
    state_hash_every: int = 10_000
    """The interval, in log entries, at which replicas compare checksums of their applied state to detect divergence."""

    def is_hash_point(self, index: int) -> bool:
        """Return whether the caller must checksum its state after applying this index. Replicas compare these checksums."""
        return index > 0 and index % self.state_hash_every == 0


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """The state that must be durable before a message is sent, as in Raft.

    `leader` is the replica that this one voted for in `epoch`. The record is written only when `epoch` or `leader` has changed. A
    new commit index alone needs no write, because a restart can begin from the applied index, which the state machine stores with
    its data.
    """

    epoch: Epoch = Epoch(0)
    leader: ReplicaId = NO_REPLICA
    commit: int = 0


class LogState(msgspec.Struct, frozen=True, kw_only=True):
    """The persisted state from which a replica starts.

    `applied` is the index of the last applied entry, and `membership` is the set of replicas as of that entry. `entries` are all
    stored entries, starting after `compacted_index`. A single-replica log stores no entries, so its `compacted_index` equals
    `applied`.
    """

    hard_state: HardState = HardState()
    applied: int = 0
    compacted_index: int = 0
    compacted_epoch: int = 0
    membership: Membership = NO_MEMBERSHIP
    entries: Sequence[Entry] = ()

    @classmethod
    def initial(cls, *voters: ReplicaId) -> LogState:
        """Return the state with which each initial voter of a new partition starts.

        A replica that joins later must start from an empty `LogState()` instead. A replica that has lost its data must also start
        empty, and needs a new ID because it may have forgotten its votes.
        """
        return cls(membership=Membership(tuple(sorted(voters))))


class Role(Enum):
    """A replica's current role. It is not persisted: every replica restarts as a follower."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    """The control store has assigned this replica as leader, but it is still collecting votes or fetching missing entries."""
    LEADER = "leader"


FOLLOWER, CANDIDATE, LEADER = Role.FOLLOWER, Role.CANDIDATE, Role.LEADER
"""Aliases of the `Role` members for hot paths, because a global is ten times faster to read than an enum member."""


class SoftState(msgspec.Struct, frozen=True):
    """The replica's role and its view of the current leader. It is never persisted.

    When the replica stops being leader, every pending proposal has an *unknown* outcome: the next leader may still commit it.
    """

    role: Role
    leader: ReplicaId
    epoch: Epoch


class ReadState(msgspec.Struct, frozen=True):
    """A linearizable read whose quorum check of leadership has passed. Serve the read once the log is applied up to `index`."""

    context: object
    index: int


class Trace(msgspec.Struct, frozen=True):
    """An event for the traces of the simulation and the tests. The consensus code does no I/O itself."""

    event: str
    detail: dict[str, str | int]


class EntriesWanted(msgspec.Struct, frozen=True):
    """A request to read log entries from disk, because a lagging follower needs them and they are no longer in memory."""

    target: ReplicaId
    after: int


class Ready(msgspec.Struct, frozen=True):
    """A batch of work that the log's caller must persist, send and apply, in that order, like `Ready` in etcd's Raft library."""

    hard_state: HardState | None = None
    image: ReplicaImage | None = None
    """A replica image that the caller must install first. It replaces the replica's applied state and its whole log."""
    truncate_from: int = 0
    """The index from which the caller must delete stored log entries before it writes `entries`; 0 to delete none."""
    entries: Sequence[Entry] = ()
    """New log entries for the caller to persist. With a single replica they commit at once, so they are also in `committed`."""
    messages: Sequence[Message] = ()
    committed: Sequence[Entry] = ()
    reads: Sequence[ReadState] = ()
    reads_dropped: Sequence[object] = ()
    """The reads that failed because this replica lost leadership. Each is the token that the caller gave to `request_read`."""
    images_wanted: Sequence[ReplicaId] = ()
    """Replicas that need a replica image. The caller creates the image and passes it to `PartitionLog.send_image`."""
    compact_to: int = 0
    """The index up to which the caller may delete stored log entries; 0 if there is nothing new to delete."""
    transfer_to: ReplicaId = NO_REPLICA
    """The replica that has caught up to take over as leader, if any. The caller must assign it as leader in the control store."""
    soft_state: SoftState | None = None
    trace: Sequence[Trace] = ()
    entries_wanted: Sequence[EntriesWanted] = ()
    """Requests for old log entries that lagging followers need. The caller reads them from disk and calls `send_entries`."""

    @property
    def may_send_appends_early(self) -> bool:
        """Whether only new entries need persisting in this batch. If so, append requests may be sent before the disk sync."""
        return self.hard_state is None and self.image is None and not self.truncate_from

    @property
    def must_persist(self) -> bool:
        if self.entries or self.truncate_from:
            return True
        return self.hard_state is not None or self.image is not None
