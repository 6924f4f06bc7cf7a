"""One partition's replica in a catalog file: its log, its pending commands, and its committed but unapplied entries.

Applying committed entries may be deferred: see `metadata.replicas.machine`. Log compaction is deferred too, so that it happens in
larger steps.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

import msgspec

from objstore.consensus import (
    Entry,
    EntryKind,
    Epoch,
    LogConfig,
    PartitionLog,
    Ready,
    ReplicaId,
)
from objstore.consensus.messages import payload_size
from objstore.metadata.replicas.events import Proposal
from objstore.metadata.sqlite.applier import Applier
from objstore.metadata.state_machine.commands import AnyCommand, Command
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.model.versioned import RecordCodec

__all__ = [
    "DamagedError",
    "PartitionReplica",
    "Pending",
    "PoisonError",
    "Refused",
    "commands_in",
    "encode_commands",
    "is_cluster_entry",
    "log_config",
    "read_entry",
]

_PAYLOAD: Final[RecordCodec[tuple[AnyCommand, ...]]] = RecordCodec(
    tuple[AnyCommand, ...], version=1
)
"""An entry of the log: the commands of one partition that came together."""


class _Stamped(msgspec.Struct, frozen=True, array_like=True):
    """An entry of a partition whose replicas are on several nodes."""

    at: Instant
    """By the clock of its leader."""
    commands: tuple[AnyCommand, ...]


_STAMPED: Final = RecordCodec(_Stamped, version=2)
BEHIND_ENTRIES: Final = 64
BEHIND_BYTES: Final = 1024 * 1024
"""A follower with a patience of 1 applies when so much of a partition waits."""
COMPACT_EVERY: Final = 16
COMPACT_BYTES: Final = 4 * 1024 * 1024
"""Entries that nobody needs are removed when the log has moved on so often, or so many bytes were added."""
RETAINED_BYTES: Final = 64 * 1024
"""Applied entries that a log keeps in memory for followers that were away. A file has up to 256 logs: 16 MiB in all."""
SNAPSHOT_MS: Final = 15_000
"""After so long without a sign of a follower its snapshot is made again, unless it is still being copied."""
HANDOVER_MS: Final = 500
"""How long a planned hand-over may hold up writes before the leader goes on."""


Refused: TypeAlias = tuple[PartitionId, int, int]
"""A command that cannot be applied, by partition, index of its entry and position in it."""


def log_config(replica: ReplicaId) -> LogConfig:
    """Return the limits of each log of a file."""
    return LogConfig(
        replica=replica,
        retained_bytes=RETAINED_BYTES,
        has_history=True,
        expects_rollback=True,
        snapshot_ms=SNAPSHOT_MS,
        transfer_ms=HANDOVER_MS,
    )


class PoisonError(Exception):
    """A command that cannot be applied, on any replica."""

    def __init__(self, at: Refused) -> None:
        super().__init__("a command cannot be applied")
        self.at = at


class DamagedError(Exception):
    """A replica cannot go on."""

    def __init__(self, partition: PartitionId, cause: Exception) -> None:
        super().__init__(str(cause))
        self.partition = partition


class _Payload(bytes):
    """An encoded entry that remembers what it was made of: replicas in this process need not decode it again."""

    commands: tuple[Command, ...] = ()
    at = Instant(0)


def encode_commands(commands: tuple[AnyCommand, ...], now: Instant | None = None) -> bytes:
    """Return the payload of an entry; with the time of its leader where gateways may have other clocks.

    Then no command is from the future: it would be shown as last modified, and results would be forgotten too early.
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
    """Return whether an entry of commands was proposed by the leader of a partition with replicas on several nodes."""
    return isinstance(entry.payload, bytes) and entry.payload[:1] == b"\x02"


def read_entry(entry: Entry) -> tuple[tuple[Command, ...], Instant]:
    """Return the commands of an entry, whichever process proposed it, and its time."""
    payload = entry.payload
    if isinstance(payload, _Payload):
        return payload.commands, payload.at
    data = payload if isinstance(payload, bytes) else b""
    if is_cluster_entry(entry):
        stamped = _STAMPED.decode(data)
        return stamped.commands, stamped.at
    commands = _PAYLOAD.decode(data)
    return commands, max(command.at for command in commands)


def commands_in(entries: Sequence[Entry]) -> list[Command]:
    """Return the commands of several entries, in their order."""
    commands = [entry for entry in entries if entry.kind is EntryKind.COMMAND]
    return [command for entry in commands for command in read_entry(entry)[0]]


class Pending:
    """An entry that this replica proposed: who waits for it."""

    __slots__ = ("epoch", "tickets")

    def __init__(self, epoch: Epoch, proposals: Sequence[Proposal]) -> None:
        self.epoch = epoch
        self.tickets = [item.ticket for item in proposals]


class PartitionReplica:
    """One partition's log, and who waits for what in it."""

    __slots__ = (
        "added_bytes",
        "applier",
        "behind",
        "behind_bytes",
        "compact_to",
        "compactions",
        "log",
        "membership",
        "opening",
        "partition",
        "pending",
    )

    def __init__(self, partition: PartitionId, log: PartitionLog) -> None:
        self.partition = partition
        self.log = log
        self.membership = log.membership
        """As last reported to the host."""
        self.applier: Applier | None = None
        self.pending: dict[int, Pending] = {}
        self.opening: tuple[Epoch, int] | None = None
        """The epoch that will serve when that index is applied."""
        self.behind: list[Entry] = []
        """Committed, and not applied yet, though the log believes so."""
        self.behind_bytes = 0
        self.compact_to = 0
        """Entries up to here may be removed from the file, once they are applied."""
        self.compactions = 0
        self.added_bytes = 0

    def note(self, ready: Ready) -> None:
        """Take note of what a Ready brings that need not be carried out with it."""
        if ready.snapshot is not None:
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

    def note_applied(self) -> None:
        """Take note that what was behind is applied, durable and answered: nobody waits for it any more."""
        for entry in self.behind:
            self.pending.pop(entry.index, None)
        self.behind = []
        self.behind_bytes = 0
        if self.is_compaction_due:
            self.compact_to = self.compactions = self.added_bytes = 0

    def is_far_behind(self, patience: float) -> bool:
        """Tell whether enough waits to be applied in one transaction."""
        return (
            len(self.behind) >= BEHIND_ENTRIES * patience
            or self.behind_bytes >= BEHIND_BYTES * patience
        )

    @property
    def is_compaction_due(self) -> bool:
        """Tell whether it is time to remove entries that nobody needs."""
        return bool(self.compact_to) and (
            self.compactions >= COMPACT_EVERY or self.added_bytes >= COMPACT_BYTES
        )
