"""One transaction of the catalog writer: applies a batch of commands, records their results and commits with one fsync.

The commands of each partition form one log entry. A log with a single replica has nothing to agree on, so the entry is applied at
once and never stored: deduplicate by op-id, apply, write the results as one row, and update the applied index and counters. The
applied index advances as in a replicated log, so the file can later become the first replica of a replicated catalog. The batch
is atomic.

A command that fails for a reason other than a rejection (a damaged row, a bug) must not fail the batch, so the transaction is
rolled back and repeated without it. SQLite errors about the file or the drive are not a command's fault and propagate unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence
from time import perf_counter

import apsw

from objstore.metadata.sqlite.applier import COMMAND_FAULTS, REJECTIONS, Answer, Applier
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.state_machine.commands import Command
from objstore.model.errors import InvariantError, ObjstoreError, StorageFull
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.full_errors import FullErrorTranslator

__all__ = ["Answer", "SplitBatchError", "Transactor"]


class _PoisonError(Exception):
    """A command failed unexpectedly, so its transaction must be rolled back and the batch retried without that command."""

    def __init__(self, position: int, error: ObjstoreError) -> None:
        super().__init__(str(error))
        self.position = position
        self.error = error


class SplitBatchError(Exception):
    """A batch's rows could not be written. It was rolled back, and each command must be retried in its own transaction."""

    def __init__(self, results: Sequence[Answer | None]) -> None:
        super().__init__("the commands of a batch need transactions of their own")
        self.results = results
        """One entry per command of the batch: its error if it has already failed, or None if it must be retried."""


class Transactor:
    """Executes batches of commands as transactions on the writer's connection."""

    def __init__(self, connection: apsw.Connection, stats: CatalogStats) -> None:
        self._connection = connection
        self._full_errors = FullErrorTranslator(connection)
        self._stats = stats
        self._inline_ids = InlineIds(connection)
        self._permit = PackingPermit(is_granted=True)
        self._appliers: dict[PartitionId, Applier] = {}
        self._unwritten: list[tuple[Applier, list[Command]]] = []
        self._results: Sequence[Answer | None] = ()

    def run(self, batch: Sequence[tuple[PartitionId, Command]]) -> list[Answer]:
        """Apply and commit a batch, and return each command's result. Raises `apsw.Error` if the outcome is unknown."""
        try:
            results = self.apply(batch)
            self.commit()
        except SplitBatchError as split:
            return self._one_by_one(batch, split.results)
        return results

    def apply(self, batch: Sequence[tuple[PartitionId, Command]]) -> list[Answer]:
        """Apply commands without committing them. The results must not be sent to clients until `commit` has succeeded.

        Raises `apsw.Error` if the file or its drive fails.
        """
        results: list[Answer | None] = [None] * len(batch)
        while True:
            try:
                with self._full_errors:
                    self._attempt(batch, results)
            except _PoisonError as poison:
                self._roll_back()
                results = _without_results(results)
                results[poison.position] = poison.error
            except apsw.Error:
                self._appliers.clear()
                raise
            else:
                self._results = results
                return [result for result in results if result is not None]

    def write_rows(self) -> None:
        """Write the commands' results, the buffered rows, the counters and the applied log indexes into the open transaction.

        Raises `SplitBatchError` if a row is invalid, and `apsw.Error` if the file or its drive fails.
        """
        unwritten, self._unwritten = self._unwritten, []
        try:
            with self._full_errors:
                for applier, commands in unwritten:
                    at = max([command.at for command in commands])
                    applier.finish_entry(applier.state.applied + 1, at)
                    applier.flush()
        except Exception as error:
            if _is_file_error(error):
                self._appliers.clear()
                raise
            self._roll_back()
            # One SQL statement writes the rows of several commands, so the faulty one is known only in a batch of one.
            known = [_bug(error)] if len(self._results) == 1 else _without_results(self._results)
            raise SplitBatchError(known) from error

    def commit(self) -> None:
        """Commit the open transaction. Any thread may call this.

        Raises the same errors as `write_rows`. After an `apsw.Error`, it is unknown whether the commit is durable.
        """
        if self._unwritten:
            self.write_rows()
        started = perf_counter()
        try:
            with self._full_errors:
                self._connection.execute("COMMIT")
        except apsw.Error:
            self._appliers.clear()
            raise
        self._stats.count_batch(len(self._results), commit_s=perf_counter() - started)

    def abandon(self) -> None:
        """Roll back the open transaction, if any. Raises `apsw.Error` if the rollback fails."""
        self._roll_back()

    def _one_by_one(
        self, batch: Sequence[tuple[PartitionId, Command]], known: Sequence[Answer | None]
    ) -> list[Answer]:
        """Run each command in its own transaction, to isolate the one whose rows cannot be written.

        `known` has one item per command. A command whose item is not None has already failed with that error, and is skipped.
        """
        return [
            self._run_alone(item) if result is None else result
            for item, result in zip(batch, known, strict=True)
        ]

    def _run_alone(self, item: tuple[PartitionId, Command]) -> Answer:
        """Run one command in its own transaction, after its batch could not be written as a whole.

        A full drive fails only this command, because the batch's earlier commands are already committed.
        """
        try:
            return self.run([item])[0]
        except apsw.FullError:
            self._roll_back()
            return StorageFull("the catalog's drive is full")

    def _attempt(
        self, batch: Sequence[tuple[PartitionId, Command]], results: list[Answer | None]
    ) -> None:
        entries: dict[PartitionId, dict[int, Command]] = {}
        for position, (partition, command) in enumerate(batch):
            if results[position] is None:
                entries.setdefault(partition, {})[position] = command
        self._unwritten = []
        self._connection.execute("BEGIN IMMEDIATE")
        for partition, entry in entries.items():
            self._apply(partition, entry, results)

    def _apply(
        self, partition: PartitionId, entry: dict[int, Command], results: list[Answer | None]
    ) -> None:
        commands = list(entry.values())
        applier = self._appliers.get(partition) or self._open(partition, next(iter(entry)))
        if len(commands) > 1:
            applier.read_ahead(commands)
        for position, command in entry.items():
            try:
                results[position] = applier.apply(command)
            except ObjstoreError as error:
                raise _PoisonError(position, error) from error
            except Exception as error:
                if _is_file_error(error):
                    raise
                raise _PoisonError(position, _bug(error)) from error
        self._unwritten.append((applier, commands))

    def _open(self, partition: PartitionId, position: int) -> Applier:
        """Load a partition's state on first use. If that fails, the command at index `position` of the batch gets the error.

        The epoch and the applied log index are incremented as in a leader election, so that the file can later become a replica.
        """
        try:
            applier = Applier(self._connection, partition, self._inline_ids, permit=self._permit)
        except ObjstoreError as error:
            raise _PoisonError(position, error) from error
        applier.state.epoch += 1
        applier.state.applied += 1
        self._appliers[partition] = applier
        return applier

    def _roll_back(self) -> None:
        self._appliers.clear()
        if self._connection.in_transaction:
            self._connection.execute("ROLLBACK")


def _is_file_error(error: Exception) -> bool:
    return isinstance(error, apsw.Error) and not isinstance(error, COMMAND_FAULTS)


def _bug(error: Exception) -> InvariantError:
    return InvariantError(f"a command failed with {type(error).__name__}: {error}")


def _without_results(results: Sequence[Answer | None]) -> list[Answer | None]:
    """Return the per-command results with which to retry a batch that was rolled back.

    A command that failed unexpectedly keeps its error. All others get None, which means that they run again.
    """
    return [
        result if isinstance(result, ObjstoreError) and not isinstance(result, REJECTIONS) else None
        for result in results
    ]
