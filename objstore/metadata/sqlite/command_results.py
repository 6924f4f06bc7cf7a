"""Command deduplication: stores each command's result by operation ID, so that a retry returns it and is not applied again.

A row holds the packed results of one log entry. An in-memory index, rebuilt on the first use of a partition, maps operation IDs
to entries. The last `RECENT_COUNT` results are retained, and older ones up to an age of `RETENTION_MS`. That age exceeds the 15 s
for which a call is retried, because a retry that found no result would run again and could bring back old data. Age is measured
between entry timestamps, so every replica drops the same results. `RETAINED_COUNT_MAX` bounds memory if the clock is set back.
That limit is three times the highest measured number of results in one `RETENTION_MS` period.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

import apsw

from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.row_buffer import run_rows
from objstore.metadata.state_machine.records import RESULTS_CODEC, Outcome
from objstore.model.instant import Instant
from objstore.model.names import PartitionId

__all__ = ["RECENT_COUNT", "RETAINED_COUNT_MAX", "RETENTION_MS", "OpResults"]

RECENT_COUNT: Final = 1_024
RETAINED_COUNT_MAX: Final = 500_000
RETENTION_MS: Final = 20_000


class OpResults:
    """Stores the result of each catalog command by operation ID, so that a retry gets the same result and is not applied again.

    Lookups also see the results of the transaction that is still open.
    """

    def __init__(self, connection: apsw.Connection, partition: PartitionId) -> None:
        self._execute = connection.execute
        self._partition = partition
        self._entry_of: dict[bytes, int] = {}
        self._entries: deque[tuple[int, Instant, tuple[bytes, ...]]] = deque()
        self._staged: dict[bytes, Outcome] = {}
        self._rows: list[tuple[PartitionId, int, Instant, bytes]] = []
        self._expired_index = 0
        rows: list[Any] = self._execute(sql.SELECT_RESULTS, (partition,)).fetchall()
        for index, at, record in rows:
            ids = tuple(op_id for op_id, _ in RESULTS_CODEC.decode(record))
            self._index(index, Instant(at), ids)

    def find(self, op_id: bytes) -> Outcome | None:
        """Return the stored result of the command with this operation ID, or None if there is none."""
        staged = self._staged.get(op_id)
        if staged is not None:
            return staged
        index = self._entry_of.get(op_id)
        if index is None:
            return None
        self.flush()
        record = self._execute(sql.SELECT_RESULT, (self._partition, index)).get
        return dict(RESULTS_CODEC.decode(record))[op_id]

    def stage(self, op_id: bytes, outcome: Outcome) -> None:
        self._staged[op_id] = outcome

    def write(self, index: int, at: Instant) -> bytes:
        """Buffer the command results of one log entry as a row, prune expired results, and return the encoded row."""
        record = RESULTS_CODEC.encode(tuple(self._staged.items()))
        self._rows.append((self._partition, index, at, record))
        self._index(index, at, tuple(self._staged))
        self._staged.clear()
        self._prune(at)
        return record

    def flush(self) -> None:
        """Write the buffered rows and delete the expired ones. Call this before COMMIT."""
        rows, self._rows = self._rows, []
        run_rows(self._execute, sql.ADD_RESULT_ROWS, (), rows)
        if self._expired_index:
            self._execute(sql.REMOVE_RESULTS, (self._partition, self._expired_index))
            self._expired_index = 0

    def _index(self, index: int, at: Instant, ids: tuple[bytes, ...]) -> None:
        self._entries.append((index, at, ids))
        self._entry_of.update(dict.fromkeys(ids, index))

    def _prune(self, now: Instant) -> None:
        entries, entry_of = self._entries, self._entry_of
        while len(entries) > 1:
            index, at, ids = entries[0]
            left_count = len(entry_of) - len(ids)
            # A slow upload is stamped with its start time, so the next entry's time is a better estimate of its commit.
            at = max(at, entries[1][1])
            is_recent = left_count < RECENT_COUNT or now - at <= RETENTION_MS
            if is_recent and left_count < RETAINED_COUNT_MAX:
                break
            entries.popleft()
            for op_id in ids:
                del entry_of[op_id]
            self._expired_index = index
