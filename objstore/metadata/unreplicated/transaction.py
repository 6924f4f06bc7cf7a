"""One transaction of the catalog writer: applies a batch of commands, records their results and commits with one fsync.

For each partition in the batch, in this order: propose the commands to its log as one entry, deduplicate by op-id and apply what
the log commits, write the results as one row, and update cursors and counters. Then COMMIT, and advance the logs only when the
commit is durable. The batch is atomic.

A command that fails for a reason other than a rejection (a damaged row, a bug) must not fail the batch, so the transaction is
rolled back and repeated without it. SQLite errors about the file or the drive are not a command's fault and propagate unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence
from time import perf_counter
from typing import Final, TypeAlias

import apsw

from objstore.consensus import (
    NO_REPLICA,
    EntryKind,
    Epoch,
    HardState,
    LogConfig,
    LogState,
    Membership,
    PartitionLog,
    Ready,
    ReplicaId,
)
from objstore.metadata.sqlite.applier import FAULTS_OF_COMMAND, REFUSALS, Answer, Applier
from objstore.metadata.sqlite.state import InlineIds
from objstore.metadata.state_machine.commands import Command
from objstore.model.errors import InvariantError, ObjstoreError, StorageFull, check
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.file import FullAsSuch

__all__ = ["Answer", "MixedError", "Transactor"]

_Payload: TypeAlias = tuple[tuple[int, Command], ...]
"""One entry: commands with their positions in the batch."""

LOCAL: Final = ReplicaId("local")
NO_TIME: Final = Instant(0)
"""A log of one replica has no timers."""


class _PoisonError(Exception):
    """A command that cannot be part of a batch."""

    def __init__(self, position: int, error: ObjstoreError) -> None:
        super().__init__(str(error))
        self.position = position
        self.error = error


class _UnclearError(Exception):
    """The rows of a batch cannot be written, and nobody knows whose they are."""


class MixedError(Exception):
    """A batch has to be carried out one by one; nothing of it is in the file."""

    def __init__(self, answers: Sequence[Answer | None]) -> None:
        super().__init__("the commands of a batch need transactions of their own")
        self.answers = answers
        """What is known already: errors of commands that were taken out."""


class _Replica:
    """Log, state and results of one partition in this file.

    The log has one replica: this file. What it is given comes back as committed in the same `Ready`, so that persisting
    and applying fall into one transaction, and the entries need not outlive it.
    """

    def __init__(
        self, connection: apsw.Connection, partition: PartitionId, inline_ids: InlineIds
    ) -> None:
        self._applier = Applier(connection, partition, inline_ids)
        self.state = self._applier.state
        self._ready: Ready | None = None
        state = self.state
        epoch = Epoch(state.epoch)
        self._log = PartitionLog(
            LogConfig(replica=LOCAL),
            LogState(
                hard_state=HardState(epoch, LOCAL if epoch else NO_REPLICA, state.applied),
                applied=state.applied,
                compacted_index=state.applied,
                compacted_epoch=epoch,
                membership=Membership((LOCAL,)),
            ),
        )
        # Alone, nobody but this file can have been promised the next epoch.
        refusal = self._log.become_leader(Epoch(epoch + 1), NO_TIME)
        check(refusal is None, "a log of one replica refused to be led")

    def propose(self, payload: _Payload) -> Ready:
        """Put the commands of a batch into the log as one entry, and return what is to be done."""
        first = self._log.propose([payload], NO_TIME)
        check(isinstance(first, int), "a log of one replica refused an entry")
        self._ready = self._log.take_ready()
        if self._ready.hard_state is not None:
            self.state.epoch = self._ready.hard_state.epoch
        return self._ready

    def advance(self) -> None:
        """Tell the log that all of it is durable."""
        if self._ready is not None:
            self._log.advance(self._ready)
            self._ready = None

    def finish_entry(self, index: int, at: Instant) -> None:
        """Move results, cursors and counters; the last step before COMMIT."""
        self._applier.finish_entry(index, at)
        self.state.flush()

    def read_ahead(self, commands: Sequence[Command]) -> None:
        """Read at once what the commands of a batch will look at."""
        self._applier.read_ahead(commands)

    def answer(self, command: Command) -> Answer:
        """Apply a command, or find what it was answered before."""
        return self._applier.answer(command)


class Transactor:
    """Carries batches out on the writer's connection."""

    def __init__(self, connection: apsw.Connection, stats: CatalogStats) -> None:
        self._connection = connection
        self._full_as_such = FullAsSuch(connection)
        self._stats = stats
        self._inline_ids = InlineIds(connection)
        self._replicas: dict[PartitionId, _Replica] = {}
        self._touched: list[_Replica] = []
        """Whose logs have to hear that the open transaction is durable."""
        self._applied_count = 0
        self._apply_s = 0.0
        self._committing_since_s = 0.0
        self._syncs = True
        """Whether SQLite syncs what it commits, and shows it to nobody before."""

    def run(self, batch: Sequence[tuple[PartitionId, Command]]) -> list[Answer]:
        """Return the answer to each command, all durable; raise `apsw.Error` if the commit is uncertain."""
        try:
            answers = self.apply(batch)
            self.commit()
            self.confirm()
        except MixedError as mixed:
            return self._one_by_one(batch, mixed.answers)
        return answers

    def apply(
        self, batch: Sequence[tuple[PartitionId, Command]], *, syncs: bool = True
    ) -> list[Answer]:
        """Apply commands in a transaction that stays open, and return what they are answered once it is durable.

        Where SQLite `syncs`, it is when `commit` has returned; otherwise the caller syncs the WAL after that.

        Raises `MixedError` where that takes several transactions, and `apsw.Error` for faults of the file.
        """
        self._set_syncs(syncs)
        answers: list[Answer | None] = [None] * len(batch)
        while True:
            try:
                with self._full_as_such:
                    self._attempt(batch, answers)
            except _PoisonError as poison:
                self._roll_back()
                answers = _without_results(answers)
                answers[poison.position] = poison.error
            except _UnclearError:
                self._roll_back()
                raise MixedError(_without_results(answers)) from None
            except apsw.Error:
                self._replicas.clear()
                raise
            else:
                return [answer for answer in answers if answer is not None]

    def commit(self) -> None:
        """Commit what was applied; raise `apsw.Error` if that is uncertain. Any thread may do it."""
        self._committing_since_s = perf_counter()
        try:
            with self._full_as_such:
                self._connection.execute("COMMIT")
        except apsw.Error:
            self._replicas.clear()
            raise

    def confirm(self) -> None:
        """Hear that what was committed is durable; the next batch comes after that."""
        for replica in self._touched:
            replica.advance()
        self._stats.count_batch(
            self._applied_count,
            apply_s=self._apply_s,
            commit_s=perf_counter() - self._committing_since_s,
        )

    def abandon(self) -> None:
        """Roll back what is open; raise `apsw.Error` if even that fails."""
        self._roll_back()

    def _set_syncs(self, syncs: bool) -> None:  # noqa: FBT001 - the one thing that it sets
        if syncs is not self._syncs:
            # Takes effect when it is compiled, so that a cached statement would change nothing.
            level = "FULL" if syncs else "NORMAL"
            self._connection.execute(f"PRAGMA synchronous={level}", can_cache=False)
            self._syncs = syncs

    def _one_by_one(
        self, batch: Sequence[tuple[PartitionId, Command]], known: Sequence[Answer | None]
    ) -> list[Answer]:
        """Give each command a transaction of its own: one of them writes what cannot be written."""
        return [
            self._run_alone(item) if answer is None else answer
            for item, answer in zip(batch, known, strict=True)
        ]

    def _run_alone(self, item: tuple[PartitionId, Command]) -> Answer:
        """Carry out one command; a full drive is its own answer here, because those before it are durable."""
        try:
            return self.run([item])[0]
        except apsw.FullError:
            self._roll_back()
            return StorageFull("the catalog's drive is full")

    def _attempt(
        self, batch: Sequence[tuple[PartitionId, Command]], answers: list[Answer | None]
    ) -> None:
        started = perf_counter()
        payloads: dict[PartitionId, list[tuple[int, Command]]] = {}
        for position, (partition, command) in enumerate(batch):
            if answers[position] is None:
                payloads.setdefault(partition, []).append((position, command))
        self._connection.execute("BEGIN IMMEDIATE")
        for partition, payload in payloads.items():
            self._apply(partition, tuple(payload), answers)
        self._touched = [self._replicas[partition] for partition in payloads]
        self._applied_count = len(batch)
        self._apply_s = perf_counter() - started

    def _apply(
        self, partition: PartitionId, payload: _Payload, answers: list[Answer | None]
    ) -> None:
        replica = self._replica(partition, payload[0][0])
        ready = replica.propose(payload)
        for entry in ready.committed:
            if entry.kind is not EntryKind.COMMAND:
                continue
            check(entry.payload is payload, "a log of one replica returned another entry")
            if len(payload) > 1:
                replica.read_ahead([command for _, command in payload])
            for position, command in payload:
                answers[position] = self._answer(replica, position, command)
            self._finish(replica, entry.index, payload)

    @staticmethod
    def _finish(replica: _Replica, index: int, payload: _Payload) -> None:
        """Write what the commands of an entry changed; their rows go to SQLite here, many in a statement."""
        try:
            replica.finish_entry(index, max(command.at for _, command in payload))
        except Exception as error:
            if isinstance(error, apsw.Error) and not isinstance(error, FAULTS_OF_COMMAND):
                raise
            if len(payload) > 1:
                raise _UnclearError from error
            raise _PoisonError(payload[0][0], _bug(error)) from error

    def _replica(self, partition: PartitionId, position: int) -> _Replica:
        replica = self._replicas.get(partition)
        if replica is None:
            try:
                replica = _Replica(self._connection, partition, self._inline_ids)
            except ObjstoreError as error:
                raise _PoisonError(position, error) from error
            self._replicas[partition] = replica
        return replica

    @staticmethod
    def _answer(replica: _Replica, position: int, command: Command) -> Answer:
        try:
            return replica.answer(command)
        except ObjstoreError as error:
            raise _PoisonError(position, error) from error
        except apsw.Error as error:
            if isinstance(error, FAULTS_OF_COMMAND):
                raise _PoisonError(position, _bug(error)) from error
            raise
        except Exception as error:
            raise _PoisonError(position, _bug(error)) from error

    def _roll_back(self) -> None:
        self._replicas.clear()
        if self._connection.in_transaction:
            self._connection.execute("ROLLBACK")


def _bug(error: Exception) -> InvariantError:
    return InvariantError(f"a command failed with {type(error).__name__}: {error}")


def _without_results(answers: Sequence[Answer | None]) -> list[Answer | None]:
    """Keep the answers of commands that were taken out; all others are to be found again."""
    return [
        answer if isinstance(answer, ObjstoreError) and not isinstance(answer, REFUSALS) else None
        for answer in answers
    ]
