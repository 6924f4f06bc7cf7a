"""Queries on the per-bucket change logs (tables `change_logs` and `changes`), used by the catalog's writer and its readers."""

from __future__ import annotations

from typing import Any, Final

import apsw
import xxhash

from objstore.metadata.sqlite.file import CHANGES_FORMAT
from objstore.metadata.sqlite.packed_records import unpacked
from objstore.metadata.state_machine.records import CHANGE_CODEC, LOG_CODEC
from objstore.metadata.state_machine.state import ChangeLog
from objstore.model.changes import FROM_END, LogPage, LogState
from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant
from objstore.model.names import BucketId, PartitionId
from objstore.model.versioned import ENVELOPE_BYTES
from objstore.sqlite.format_versions import format_of

__all__ = ["active_logs", "load_log", "read_page"]

_STATE: Final = "SELECT record FROM change_logs WHERE shard=?"
_NEWEST: Final = (
    "SELECT number, total_bytes FROM changes WHERE shard=? ORDER BY number DESC LIMIT 1"
)
_OLDEST: Final = "SELECT at FROM changes WHERE shard=? ORDER BY number LIMIT 1"
_RECORDS: Final = (
    f"SELECT {unpacked('changes')} FROM changes "  # noqa: S608 - constants
    "WHERE shard=? AND number BETWEEN ? AND ? ORDER BY number"
)
_LOGS: Final = (
    "SELECT s.number, s.bucket_id, s.partition FROM change_logs l "
    "CROSS JOIN shards s ON s.number=l.shard WHERE s.is_open AND s.partition>=0"
)


def load_log(connection: apsw.Connection, number: int) -> ChangeLog | None:
    """Load the state of a bucket's change log in one partition. Return None if the bucket never had a change log.

    `number` is the ID of the row that represents the bucket in that partition.
    """
    if format_of(connection) < CHANGES_FORMAT:
        return None
    record = connection.execute(_STATE, (number,)).get
    if record is None:
        return None
    state = LOG_CODEC.decode(record)
    newest = connection.execute(_NEWEST, (number,)).get
    return ChangeLog(state, *(newest or (state.trimmed, state.trimmed_bytes)))


def active_logs(connection: apsw.Connection) -> list[LogPage]:
    """Return the state of each change log that is enabled or still holds entries, as a `LogPage` that omits the entries."""
    if format_of(connection) < CHANGES_FORMAT:
        return []
    rows: list[Any] = connection.execute(_LOGS).fetchall()
    pages = (read_page(connection, number, location, FROM_END, 0) for number, *location in rows)
    return [page for page in pages if page.state.epoch or page.size_bytes]


def read_page(
    connection: apsw.Connection, number: int, location: Any, after: int, limit: int
) -> LogPage:
    """Return up to `limit` entries of a bucket partition's change log, starting after the entry at position `after`.

    `number` is the bucket partition's row ID, and `location` is its (bucket ID, partition). If the log has been trimmed beyond
    `after`, the page starts at the oldest remaining entry.
    """
    with connection:  # read in one transaction
        log = load_log(connection, number) or ChangeLog(LogState())
        state = log.state
        has_rows = log.end > state.trimmed
        oldest = connection.execute(_OLDEST, (number,)).get if has_rows else 0
        after = log.end if after == FROM_END else after
        start = min(max(after, state.trimmed), log.end)
        span = (number, start, min(start + limit, log.end))
        rows: list[Any] = connection.execute(_RECORDS, span).fetchall() if has_rows else []
    records = [record for (record,) in rows]
    checksums = [record[1:ENVELOPE_BYTES] for record in records]
    if start == state.trimmed:
        checksums.insert(0, state.trimmed_checksum)
    else:
        records = records[1:]
    changes = [CHANGE_CODEC.decode(record) for record in records]
    if [change.number for change in changes] != list(range(start + 1, span[2] + 1)):
        raise CorruptRecord("the change log lacks a row", number=start + 1)
    marks = [xxhash.xxh32_intdigest(checksum, state.epoch) for checksum in checksums]
    return LogPage(
        BucketId(location[0]),
        PartitionId(location[1]),
        state,
        log.end,
        log.total_bytes - state.trimmed_bytes,
        Instant(oldest or 0),
        changes,
        marks if start == after else (),
    )
