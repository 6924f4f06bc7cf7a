"""Applies catalog commands to one partition, and stores their results, within the caller's open transaction.

The replicated and the unreplicated catalog share this code. A command is applied only if its operation ID has no stored result,
and its result is then buffered. After the last command of a log entry, the buffered results are written as one row, and the
applied index and the rolling hash of all results are updated. The error of a rejected command is stored like any other result.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

import apsw
import xxhash

from objstore.metadata.sqlite.command_results import OpResults
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.state import SqlState
from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.commands import Command, CommandResult, DeleteKey, PutVersion
from objstore.metadata.state_machine.records import Outcome, Refused
from objstore.model.errors import (
    Conflict,
    Denied,
    InvalidRequest,
    InvariantError,
    NotFound,
    ObjstoreError,
    error_from_parts,
)
from objstore.model.instant import Instant
from objstore.model.names import BucketId, ObjectKey, PartitionId

__all__ = ["COMMAND_FAULTS", "REJECTIONS", "Answer", "Applier", "keys_of"]

Answer: TypeAlias = CommandResult | ObjstoreError

REJECTIONS: Final = (NotFound, Conflict, InvalidRequest, Denied)
COMMAND_FAULTS: Final = (
    apsw.ConstraintError,
    apsw.MismatchError,
    apsw.TooBigError,
    apsw.RangeError,
    apsw.SQLError,
)
"""SQLite errors that indicate an invalid statement or value, as opposed to a failing drive."""


class Applier:
    """Applies commands to one partition of a catalog file. An instance caches rows, so create a new one after a rollback."""

    def __init__(
        self,
        connection: apsw.Connection,
        partition: PartitionId,
        inline_ids: InlineIds,
        *,
        is_replicated: bool = False,
        permit: PackingPermit | None = None,
    ) -> None:
        self.state = SqlState(
            connection, partition, inline_ids, is_replicated=is_replicated, permit=permit
        )
        self.is_cluster_entry = False
        """Whether a cluster wrote the current log entry. If so, its results must be the same on nodes that run another release.
        """
        self._results = OpResults(connection, partition)

    def read_ahead(self, commands: Sequence[Command]) -> None:
        """Prefetch the rows that a batch of commands will read, as an optimization."""
        for bucket_id, bucket_keys in keys_of(commands).items():
            bucket = self.state.bucket(bucket_id)
            if bucket is not None:
                self.state.read_ahead(bucket, bucket_keys)

    def apply(self, command: Command) -> Answer:
        """Apply a command. If its operation ID has been applied before, return the stored result instead."""
        known = self._results.find(command.op_id)
        if known is not None:
            return _result_of(known)
        before = self.state.change_count
        try:
            result = apply(self.state, command, is_cluster_entry=self.is_cluster_entry)
        except REJECTIONS as error:
            if self.state.change_count != before:
                raise InvariantError("a command was rejected after its first write") from error
            self.reject(command, error)
            return error
        self._results.stage(command.op_id, result)
        return result

    def reject(self, command: Command, error: ObjstoreError) -> None:
        self._results.stage(command.op_id, Refused(*error.to_parts()))

    def finish_entry(self, index: int, at: Instant) -> None:
        """Store the command results of log entry `index`, and update the applied index and the hash that replicas compare.

        The caller must still call `flush` before COMMIT.
        """
        state = self.state
        state.applied = index
        record = self._results.write(index, at)
        state.state_hash = xxhash.xxh3_64_digest(state.state_hash + record)

    def flush(self) -> None:
        """Write everything that is buffered. This is the last step before COMMIT."""
        self._results.flush()
        self.state.flush()


def keys_of(commands: Iterable[Command]) -> dict[BucketId, list[ObjectKey]]:
    """Return the keys that commands put or delete, by bucket."""
    keys: dict[BucketId, list[ObjectKey]] = {}
    for command in commands:
        if type(command) is PutVersion:
            keys.setdefault(command.bucket_id, []).append(command.version.key)
        elif type(command) is DeleteKey:
            keys.setdefault(command.bucket_id, []).append(command.key)
    return keys


def _result_of(outcome: Outcome) -> Answer:
    if isinstance(outcome, Refused):
        return error_from_parts(outcome.name, outcome.message, outcome.detail)
    return outcome
