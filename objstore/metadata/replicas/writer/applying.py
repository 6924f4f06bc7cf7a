"""Applying committed log entries to the catalog tables, within a transaction of `ReplicaMachine`.

A command that fails because of its own content, or because it needs a record that the scrub has marked as lost, gets
`InvariantError` on every replica. Any other damaged row affects only this catalog file: that replica stops, and the others
continue.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import TypeAlias

import apsw

from objstore.consensus import Entry, EntryKind
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.replicas.partition import DecodedEntry, PartitionReplica, is_cluster_entry
from objstore.metadata.replicas.writer.backlog import ApplyBacklog
from objstore.metadata.sqlite.applier import COMMAND_FAULTS, Answer, Applier
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.state_machine.commands import Command
from objstore.model.errors import Corrupt, DriveUnavailable, InvariantError, check
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.model.versioned import is_seal_error

__all__ = ["DamagedError", "EntryApplier", "PoisonError"]

CommandPosition: TypeAlias = tuple[PartitionId, int, int]
"""The position of a command in the consensus logs: (partition, log index of its entry, index among that entry's commands)."""


class PoisonError(Exception):
    """Raised when applying a command fails in a way that is the same on every replica. All replicas then reject the command."""

    def __init__(self, at: CommandPosition) -> None:
        super().__init__("a command cannot be applied")
        self.at = at


class DamagedError(Exception):
    """Raised when a replica finds damaged data while applying log entries. That replica must stop; the others continue."""

    def __init__(self, partition: PartitionId, cause: Exception) -> None:
        super().__init__(str(cause))
        self.partition = partition


class EntryApplier:
    """Applies committed log entries to the tables of one catalog file, and collects command results and state hashes."""

    def __init__(
        self,
        connection: apsw.Connection,
        log: ReplicaLog,
        inline_ids: InlineIds,
        permit: PackingPermit | None,
    ) -> None:
        self._connection = connection
        self._log = log
        self._inline_ids = inline_ids
        self._permit = permit
        self.results: list[tuple[object, Answer]] = []
        """The result of each applied command that was submitted to this replica, with the ticket that identifies its caller."""
        self.hashes: list[tuple[PartitionReplica, int, bytes]] = []
        """The hashes of replica state to compare with other replicas, as (replica, log index, hash at that index)."""
        self.poisoned: set[CommandPosition] = set()
        """The commands that failed with `PoisonError`. When the transaction is retried, they are rejected without being run."""

    def apply(self, backlog: ApplyBacklog) -> list[PartitionReplica]:
        """Apply the entries of the replicas that `backlog` has chosen, and return the replicas that have applied any.

        Followers stop early on a slow drive. After `PoisonError` or `DamagedError`, the caller must roll back.
        """
        pace, has_follower = backlog.pace, False
        with pace:
            for replica in backlog.applying.values():
                replica.applied_count = replica.applied_commands = 0
                needs_all = backlog.needs_all(replica)
                while replica.applied_count < len(replica.behind):
                    if not needs_all and has_follower and not pace.allows_more:
                        break
                    has_follower |= not needs_all
                    self._apply_group(replica, inf if needs_all else pace.group_commands)
                replica.limit_compaction()
        applied = [replica for replica in backlog.applying.values() if replica.applied_count]
        pace.count(sum(replica.applied_commands for replica in applied))
        return applied

    def _apply_group(self, replica: PartitionReplica, commands_min: float) -> None:
        try:
            applier = replica.applier = replica.applier or Applier(
                self._connection,
                replica.partition,
                self._inline_ids,
                is_replicated=True,
                permit=self._permit,
            )
            group = replica.group_at(replica.applied_count, commands_min)
            commands = [command for _, batch, _ in group for command in batch]
            applier.read_ahead(commands)
            self._apply_entries(replica, applier, group)
            applier.flush()
        except Corrupt as error:
            raise DamagedError(replica.partition, error) from error
        replica.applied_count += len(group)
        replica.applied_commands += len(commands)

    def _apply_entries(
        self, replica: PartitionReplica, applier: Applier, group: Sequence[DecodedEntry]
    ) -> None:
        for entry, commands, at in group:
            if entry.kind is EntryKind.COMMAND:
                self._apply_commands(replica, applier, entry, commands, at)
            elif entry.kind is EntryKind.MEMBERSHIP:
                check(isinstance(entry.payload, bytes), "a membership is not encoded")
                self._log.set_membership(replica.partition, bytes(entry.payload))  # type: ignore[call-overload]  # checked
            applier.state.applied = entry.index
            if replica.log.config.is_hash_point(entry.index):
                self.hashes.append((replica, entry.index, applier.state.state_hash))
        applier.state.epoch = max(applier.state.epoch, group[-1][0].epoch)

    def _apply_commands(
        self,
        replica: PartitionReplica,
        applier: Applier,
        entry: Entry,
        commands: Sequence[Command],
        at: Instant,
    ) -> None:
        pending = replica.pending.get(entry.index)
        applier.is_cluster_entry = is_cluster_entry(entry)
        results = [
            self._apply_command(applier, command, (replica.partition, entry.index, position))
            for position, command in enumerate(commands)
        ]
        applier.finish_entry(entry.index, at)
        if pending is None:
            return
        if pending.epoch != entry.epoch:
            results = [DriveUnavailable("the outcome is unknown")] * len(pending.tickets)
        self.results.extend(zip(pending.tickets, results, strict=True))

    def _apply_command(self, applier: Applier, command: Command, at: CommandPosition) -> Answer:
        if at in self.poisoned:
            error = InvariantError("a command could not be applied")
            applier.reject(command, error)
            return error
        try:
            return applier.apply(command)
        except (Corrupt, apsw.Error) as error:
            if is_seal_error(error) or isinstance(error, COMMAND_FAULTS):
                raise PoisonError(at) from error
            raise
        except Exception as error:
            raise PoisonError(at) from error
