"""One partition's replica in a catalog file: its log, its pending commands, and its committed but unapplied entries.

Applying committed entries may be deferred: see `writer.machine`. Log compaction is deferred too, so that it happens in
larger steps.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

import msgspec

from objstore.consensus import (
    Entry,
    EntryKind,
    Epoch,
    LogConfig,
    Membership,
    PartitionLog,
    Ready,
    ReplicaId,
)
from objstore.consensus.messages import payload_size
from objstore.metadata.sqlite.applier import Applier
from objstore.metadata.state_machine.commands import AnyCommand, Command
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.model.versioned import RecordCodec

__all__ = [
    "DecodedEntry",
    "PartitionReplica",
    "Pending",
    "commands_in",
    "encode_commands",
    "is_cluster_entry",
    "log_config",
    "read_entry",
]

_PAYLOAD: Final[RecordCodec[tuple[AnyCommand, ...]]] = RecordCodec(
    tuple[AnyCommand, ...], version=1
)
"""The codec for the payload of a log entry on a standalone server: one batch of commands for one partition."""


class _Stamped(msgspec.Struct, frozen=True, array_like=True):
    """The payload of a log entry in a cluster: a batch of commands with the leader's timestamp."""

    at: Instant
    """The time, on the leader's clock, at which the leader proposed this log entry."""
    commands: tuple[AnyCommand, ...]


_STAMPED: Final = RecordCodec(_Stamped, version=2)
_NO_COMMANDS: Final = ((), Instant(0))
BEHIND_ENTRIES: Final = 64
BEHIND_BYTES: Final = 1024 * 1024
"""The backlog size at which a follower applies its committed log entries. Followers delay applying so that they can batch.

A backlog of `BEHIND_ENTRIES` entries is also applied. Each drive multiplies both limits by its own factor between 1 and 2.
"""
COMPACT_EVERY: Final = 16
COMPACT_BYTES: Final = 4 * 1024 * 1024
"""The number of bytes by which a partition's on-disk log grows before it is due for the next compaction.

The on-disk log is also due after every `COMPACT_EVERY` compactions of the in-memory log.
"""
RETAINED_BYTES: Final = 64 * 1024
"""How many bytes of applied entries each partition log keeps in memory for lagging followers. 256 logs keep 16 MiB in all."""
IMAGE_MS: Final = 15_000
"""How long a leader waits for a follower to acknowledge a replica image before it retries.

A retry does not restart a transfer that is still running.
"""
TRANSFER_MS: Final = 500
"""How long a leadership transfer may block writes before the leader abandons it."""


def log_config(replica: ReplicaId) -> LogConfig:
    """Return the consensus configuration for the partition logs of one replica store."""
    return LogConfig(
        replica=replica,
        retained_bytes=RETAINED_BYTES,
        has_history=True,
        expects_rollback=True,
        image_ms=IMAGE_MS,
        transfer_ms=TRANSFER_MS,
    )


class _Payload(bytes):
    """An encoded log entry payload that also keeps the command objects, so that replicas in this process need not decode it."""

    commands: tuple[Command, ...] = ()
    at = Instant(0)


def encode_commands(commands: tuple[AnyCommand, ...], now: Instant | None = None) -> bytes:
    """Encode catalog commands as the payload of a log entry. In a cluster, `now` is the leader's time.

    A command timestamp later than `now` is lowered to `now`. Otherwise an object could get a Last-Modified time in the future,
    and the stored results that deduplicate retries would expire too early.
    """
    if now is None:
        payload = _Payload(_PAYLOAD.encode(commands))
        payload.at = max(command.at for command in commands)
    else:
        commands = tuple(c if c.at <= now else msgspec.structs.replace(c, at=now) for c in commands)
        payload = _Payload(_STAMPED.encode(_Stamped(now, commands)))
        payload.at = now
    payload.commands = commands
    return payload


def is_cluster_entry(entry: Entry) -> bool:
    """Return whether a log entry with commands uses the cluster format, which includes the leader's timestamp."""
    return isinstance(entry.payload, bytes) and entry.payload[:1] == b"\x02"


def read_entry(entry: Entry) -> tuple[tuple[Command, ...], Instant]:
    """Return the commands and the timestamp of a log entry. Accepts both the standalone and the cluster format."""
    payload = entry.payload
    if isinstance(payload, _Payload):
        return payload.commands, payload.at
    data = payload if isinstance(payload, bytes) else b""
    if is_cluster_entry(entry):
        stamped = _STAMPED.decode(data)
        return stamped.commands, stamped.at
    commands = _PAYLOAD.decode(data)
    return commands, max(command.at for command in commands)


def commands_in(entry: Entry) -> int:
    """Count the commands of a log entry, which can mean decoding it. Damage is reported only when the entry is applied."""
    try:
        return len(read_entry(entry)[0]) if entry.kind is EntryKind.COMMAND else 0
    except ObjstoreError:
        return 0


DecodedEntry: TypeAlias = tuple[Entry, tuple[Command, ...], Instant]
"""A log entry with its commands, if any, and their timestamp."""


class Pending(NamedTuple):
    """A log entry that was proposed but is not applied yet. `tickets` identifies the waiting caller of each of its commands."""

    epoch: Epoch
    tickets: list[object]


@dataclass(slots=True, eq=False)
class PartitionReplica:
    """The in-memory state of one partition's replica: its log, pending proposals and apply backlog."""

    partition: PartitionId
    log: PartitionLog
    membership: Membership
    """The partition's voters and learners as last reported to the `ReplicaHost`. It is kept to detect membership changes."""
    ranked_for: Membership | None = None
    """The membership for which `PartitionLog.first_followers` was chosen."""
    applier: Applier | None = None
    pending: dict[int, Pending] = field(default_factory=dict)
    opening: tuple[Epoch, int] | None = None
    """For a new leader that cannot serve requests yet: its epoch, and the log index up to which it must first apply entries."""
    behind: list[Entry] = field(default_factory=list)
    """The log entries that are known to be committed, but that this replica has not applied to the catalog tables yet."""
    behind_bytes: int = 0
    applied_count: int = 0
    """The number of entries at the start of `behind` that the open transaction has applied."""
    applied_commands: int = 0
    compact_to: int = 0
    """The index of the last entry that compaction may delete from the on-disk log. Only applied entries are deleted."""
    compactions: int = 0
    added_bytes: int = 0

    def note(self, ready: Ready) -> None:
        """Queue the newly committed log entries in `ready` for applying, and record how far the log may be compacted."""
        if ready.image is not None:
            self.behind.clear()
            self.behind_bytes = self.compact_to = self.compactions = 0
        if ready.committed:
            self.behind += ready.committed
            self.behind_bytes += sum(payload_size(entry.payload) for entry in ready.committed)
        if ready.compact_to:
            self.compact_to = ready.compact_to
            self.compactions += 1
        if ready.entries:
            self.added_bytes += sum(payload_size(entry.payload) for entry in ready.entries)

    def group_at(self, start: int, commands_min: float) -> list[DecodedEntry]:
        """Decode entries from the position `start` of `behind`, until they have `commands_min` commands. Raises `Corrupt`."""
        group: list[DecodedEntry] = []
        for entry in islice(self.behind, start, None):
            commands, at = read_entry(entry) if entry.kind is EntryKind.COMMAND else _NO_COMMANDS
            group.append((entry, commands, at))
            if (commands_min := commands_min - len(commands)) <= 0:
                break
        return group

    def limit_compaction(self) -> None:
        """Keep the entries that the open transaction has not applied from being compacted."""
        if 0 < self.applied_count < len(self.behind):
            self.compact_to = min(self.compact_to, self.behind[self.applied_count - 1].index)

    def note_applied(self) -> None:
        """Remove the applied entries from the backlog, with their proposals. Call this after their results are delivered."""
        applied, self.behind = self.behind[: self.applied_count], self.behind[self.applied_count :]
        self.applied_count = self.applied_commands = 0
        for entry in applied:
            self.pending.pop(entry.index, None)
        if self.behind:
            self.behind_bytes -= sum(payload_size(entry.payload) for entry in applied)
        else:
            self.behind_bytes = 0
        if self.is_compaction_due:
            self.compact_to = self.compactions = self.added_bytes = 0

    def is_far_behind(self, scale: float) -> bool:
        """Return whether the backlog of committed log entries has reached its count or byte limit, each multiplied by `scale`."""
        return (
            len(self.behind) >= BEHIND_ENTRIES * scale or self.behind_bytes >= BEHIND_BYTES * scale
        )

    @property
    def is_compaction_due(self) -> bool:
        """Whether the on-disk log should be compacted now."""
        return bool(self.compact_to) and (
            self.compactions >= COMPACT_EVERY or self.added_bytes >= COMPACT_BYTES
        )
