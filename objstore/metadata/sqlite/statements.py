"""The SQL statements of the hot paths. APSW's statement cache prepares each once per connection.

The table `shards` and the columns named `shard` refer to bucket partitions, not to data shards.
"""

# ruff: noqa: S608 - text is put together from constants of this module only

from __future__ import annotations

from functools import cache
from typing import Final

from objstore.metadata.sqlite.packed_records import unpacked


def is_among(columns: str, source: str) -> str:
    """Return the condition that a row is one of a batch. `source` is the query for the batch, from its `FROM` to its `LIMIT`.

    Without the outer query, SQLite 3.55 scans the table instead of looking up each row of the batch.
    """
    return f"({columns}) IN (SELECT * FROM (SELECT {columns} {source}))"


_RECORD: Final = unpacked("objects")
"""The plain record of a row, in any table that has packed records and the column `key`."""
_VERSION_FIELDS: Final = (
    "key, sequence, version_id, is_delete_marker, last_modified, size, etag, storage_class, "
    "checksum_algorithm, checksum_type, owner, inline_id"
)
_VERSION: Final = f"{_VERSION_FIELDS}, {_RECORD}"
VERSION_TEXT: Final = (
    "version_id",
    "etag",
    "storage_class",
    "checksum_algorithm",
    "checksum_type",
    "owner",
)
_VERSION_MARKS: Final = ",".join("?" * 14)
_USAGE: Final = "objects, versions, delete_markers, size_bytes, uploads, part_bytes"

# --- partitions and bucket partitions

SELECT_PARTITION: Final = (
    "SELECT epoch, applied, next_sequence, fence, state_hash FROM partitions WHERE partition=?"
)
SELECT_PARTITIONS: Final = "SELECT partition, applied FROM partitions ORDER BY partition"
PUT_PARTITION: Final = "INSERT OR REPLACE INTO partitions VALUES (?,?,?,?,?,?)"
SELECT_BUCKET: Final = (
    f"SELECT number, is_open, versioning, {_USAGE} FROM shards WHERE bucket_id=? AND partition=?"
)
ADD_BUCKET: Final = (
    "INSERT INTO shards (bucket_id, partition, is_open, versioning, objects, versions, "
    "delete_markers, size_bytes, uploads, part_bytes) VALUES (?,?,1,'',0,0,0,0,0,0)"
)
SAVE_BUCKET: Final = (
    "UPDATE shards SET is_open=?, versioning=?, objects=?, versions=?, delete_markers=?, "
    "size_bytes=?, uploads=?, part_bytes=? WHERE number=?"
)
DROP_BUCKET: Final = "DELETE FROM shards WHERE number=?"
DROP_INLINE_OF_PARTS: Final = (
    "DELETE FROM inline WHERE id IN (SELECT inline_id FROM parts WHERE shard=?)"
)
DROP_CHARGES: Final = "DELETE FROM versions WHERE shard=? AND key>=x'ff03'"
READ_SHARED_BYTES: Final = (
    "SELECT CAST(etag AS INTEGER) FROM versions WHERE shard=? AND key=x'ff03'"
)
SAMPLE_SIZES: Final = (
    "SELECT * FROM (SELECT count(*), coalesce(sum(size), 0) FROM (SELECT size FROM objects WHERE shard=?1 LIMIT ?2)), "
    "(SELECT count(*), coalesce(sum(size), 0) FROM "
    "(SELECT size, is_delete_marker FROM versions WHERE shard=?1 AND key<x'ff' LIMIT ?2) WHERE NOT is_delete_marker)"
)
DROP_PARTS: Final = "DELETE FROM parts WHERE shard=?"
DROP_FINISHED: Final = "DELETE FROM finished WHERE shard=?"

# --- settings and lifecycle due index, in files of `SETTINGS_FORMAT`

SELECT_SETTINGS: Final = "SELECT record FROM settings WHERE shard=?"
PUT_SETTINGS: Final = "INSERT OR REPLACE INTO settings VALUES (?,?)"
DROP_SETTINGS: Final = "DELETE FROM settings WHERE shard=?"
DROP_DUE: Final = "DELETE FROM due WHERE shard=?"
_DUE: Final = "key, kind, id, lane, at, sequence, position"
SELECT_DUE: Final = f"SELECT {_DUE} FROM due WHERE shard=? AND key=? AND kind=? AND id=?"
PUT_DUE: Final = "INSERT OR REPLACE INTO due VALUES (?,?,?,?,?,?,?,?)"
REMOVE_DUE: Final = "DELETE FROM due WHERE shard=? AND key=? AND kind=? AND id=?"
# Skips through the index from one bucket partition to the next, so buckets without entries cost nothing.
READ_DUE_BUCKETS: Final = (
    "WITH RECURSIVE scheduled(shard) AS (SELECT min(shard) FROM due WHERE lane=?1 UNION ALL "
    "SELECT (SELECT min(shard) FROM due WHERE lane=?1 AND shard>t.shard) FROM scheduled t "
    "WHERE t.shard IS NOT NULL) "
    "SELECT s.partition, s.number, s.bucket_id FROM scheduled t CROSS JOIN shards s ON s.number=t.shard "
    "WHERE s.is_open AND (SELECT min(at) FROM due WHERE lane=?1 AND shard=t.shard)<=?2"
)
READ_DUE: Final = (
    f"SELECT {_DUE} FROM due INDEXED BY due_by_time WHERE lane=? AND shard=? AND at<=? "
    "ORDER BY at, sequence LIMIT ?"
)

# --- versions

ROWS_FEW: Final = 16
ROWS_MANY: Final = 64
BATCH_SIZES: Final = (ROWS_MANY, *range(ROWS_FEW, 0, -1))
"""The row counts for which multi-row SQL statements are predefined. A larger batch is split into these sizes, largest first."""


def _marks(rows: int, each: str) -> str:
    return ",".join([each] * rows)


SELECT_CURRENT: Final = f"SELECT {_VERSION} FROM objects WHERE shard=? AND key=?"
SELECT_CURRENT_ROWS: Final = {
    rows: f"SELECT {_VERSION} FROM objects WHERE shard=? AND key IN ({_marks(rows, '?')})"
    for rows in BATCH_SIZES
}
SELECT_NEWEST: Final = (
    f"SELECT {_VERSION} FROM versions WHERE shard=? AND key=? ORDER BY sequence DESC LIMIT 1"
)
SELECT_NEWEST_ROWS: Final = (
    f"SELECT {_VERSION} FROM versions WHERE shard=? AND key=? ORDER BY sequence DESC LIMIT ?"
)
_NEWER: Final = "FROM versions WHERE shard=? AND key=? AND sequence>? ORDER BY sequence LIMIT ?"
SELECT_NEWER_TIMES: Final = f"SELECT last_modified {_NEWER}"
SELECT_NEWER_ROWS: Final = f"SELECT {_VERSION} {_NEWER}"
SCAN_CURRENT: Final = f"SELECT {_VERSION} FROM objects WHERE shard=? AND key>? ORDER BY key LIMIT ?"
SCAN_NONCURRENT: Final = (
    f"SELECT {_VERSION} FROM versions WHERE shard=? AND key<? ORDER BY key DESC, sequence LIMIT ?"
)
SELECT_NONCURRENT: Final = (
    f"SELECT {_VERSION} FROM versions WHERE shard=? AND key=? AND version_id=?"
)
SELECT_OF_SIZE: Final = " UNION ALL ".join(
    f"SELECT {_VERSION} FROM {table} WHERE shard=?1 AND size=?2 AND inline_id IS NULL"
    for table in ("objects", "versions")
)
PUT_CURRENT_ROWS: Final = {
    rows: f"INSERT OR REPLACE INTO objects VALUES {_marks(rows, f'({_VERSION_MARKS})')}"
    for rows in BATCH_SIZES
}
PUT_NONCURRENT: Final = f"INSERT OR REPLACE INTO versions VALUES ({_VERSION_MARKS})"
REMOVE_CURRENT_ROWS: Final = {
    rows: f"DELETE FROM objects WHERE shard=? AND key IN ({_marks(rows, '?')})"
    for rows in BATCH_SIZES
}
REMOVE_NONCURRENT: Final = "DELETE FROM versions WHERE shard=? AND key=? AND sequence=?"
MAX_INLINE: Final = "SELECT coalesce(max(id), 0) FROM inline"
ADD_INLINE_ROWS: Final = {
    rows: f"INSERT INTO inline VALUES {_marks(rows, '(?,?,?)')}" for rows in BATCH_SIZES
}
REMOVE_INLINE_ROWS: Final = {
    rows: f"DELETE FROM inline WHERE id IN ({_marks(rows, '?')})" for rows in BATCH_SIZES
}


def with_text_as_bytes(query: str) -> str:
    """Rewrite a query for object versions to return text columns as bytes, so that damaged text causes no decoding error."""
    columns = (
        f"CAST({name} AS BLOB)" if name in VERSION_TEXT else name
        for name in _VERSION_FIELDS.split(", ")
    )
    return query.replace(_VERSION_FIELDS, ", ".join(columns))


# --- tombstones, in files of `TOMBSTONES_FORMAT`

_TOMBSTONES: Final = f"SELECT key, version_id, check_at, {_RECORD} FROM tombstones WHERE shard=?"
SELECT_TOMBSTONE: Final = f"{_TOMBSTONES} AND key=? AND version_id=?"
DUE_TOMBSTONES: Final = f"{_TOMBSTONES} AND check_at<=? ORDER BY check_at, key, version_id LIMIT ?"
READ_TOMBSTONE_NAMES: Final = (
    "SELECT key, version_id FROM tombstones WHERE shard=? AND (key, version_id)>(?,?) "
    "ORDER BY key, version_id LIMIT ?"
)
PUT_TOMBSTONE: Final = "INSERT OR REPLACE INTO tombstones VALUES (?,?,?,?,?)"
REMOVE_TOMBSTONE: Final = "DELETE FROM tombstones WHERE shard=? AND key=? AND version_id=?"
DROP_TOMBSTONES: Final = "DELETE FROM tombstones WHERE shard=?"

# --- change log, in files of `CHANGES_FORMAT`

PUT_LOG: Final = "INSERT OR REPLACE INTO change_logs VALUES (?,?)"
DROP_LOG: Final = "DELETE FROM change_logs WHERE shard=?"
ADD_CHANGE_ROWS: Final = {
    rows: f"INSERT INTO changes VALUES {_marks(rows, '(?,?,?,?,?)')}" for rows in BATCH_SIZES
}
FIRST_CHANGE: Final = (
    "SELECT number FROM changes WHERE shard=? AND number<=? AND at>=? AND total_bytes>? "
    "ORDER BY number LIMIT 1"
)
SELECT_CHANGE: Final = (
    f"SELECT number, at, total_bytes, {unpacked('changes')} FROM changes WHERE shard=? AND number=?"
)
REMOVE_CHANGES: Final = "DELETE FROM changes WHERE shard=? AND number<=?"

# --- uploads, parts

SELECT_UPLOAD: Final = (
    f"SELECT {_RECORD}, is_touched FROM uploads WHERE shard=? AND key=? AND upload_id=?"
)
HAS_UPLOAD: Final = "SELECT 1 FROM uploads WHERE shard=? AND key=? AND upload_id=?"
COMPLETED_OF_SIZE: Final = (
    "SELECT upload_id FROM parts WHERE shard=?1 GROUP BY upload_id HAVING total(size)=?2 "
    "AND upload_id NOT IN (SELECT upload_id FROM uploads WHERE shard=?1)"
)
SCAN_UPLOADS: Final = (
    "SELECT key, upload_id FROM uploads WHERE shard=? AND (key, upload_id)>(?,?) "
    "ORDER BY key, upload_id LIMIT ?"
)
ADD_UPLOAD: Final = "INSERT INTO uploads VALUES (?,?,?,0,?)"
SAVE_UPLOAD: Final = "UPDATE uploads SET record=?4 WHERE shard=?1 AND key=?2 AND upload_id=?3"
TOUCH_UPLOADS: Final = "UPDATE uploads SET is_touched=1 WHERE shard=? AND key=? AND is_touched=0"
REMOVE_UPLOAD: Final = "DELETE FROM uploads WHERE shard=? AND key=? AND upload_id=?"
SELECT_BUCKET_UPLOADS: Final = (
    "SELECT key, upload_id FROM uploads WHERE shard=? ORDER BY key, upload_id"
)
_PART: Final = "number, size, etag, checksum, crc64nvme, inline_id, record"
SELECT_PART: Final = f"SELECT {_PART} FROM parts WHERE shard=? AND upload_id=? AND number=?"
SELECT_PARTS: Final = f"SELECT {_PART} FROM parts WHERE shard=? AND upload_id=? ORDER BY number"
PUT_PART: Final = "INSERT OR REPLACE INTO parts VALUES (?,?,?,?,?,?,?,?,?)"
SELECT_PART_HEADS: Final = (
    "SELECT number, size, etag, checksum, crc64nvme FROM parts "
    "WHERE shard=? AND upload_id=? ORDER BY number"
)
# Each part gets its own sequence number in the GC queue, counting up from the given one.
GARBAGE_OF_PARTS: Final = (
    "INSERT INTO gc SELECT ?, ? + row_number() OVER (ORDER BY number), ?, 1, record FROM parts "
    "WHERE shard=? AND upload_id=? AND number BETWEEN ? AND ? AND inline_id IS NULL AND size>0"
)
INLINE_OF_PARTS: Final = (
    "DELETE FROM inline WHERE id IN "
    "(SELECT inline_id FROM parts WHERE shard=? AND upload_id=? AND number BETWEEN ? AND ? "
    "AND inline_id IS NOT NULL)"
)
RECORDS_OF_PARTS: Final = (
    "SELECT record FROM parts WHERE shard=? AND upload_id=? AND number BETWEEN ? AND ? "
    "AND inline_id IS NULL"
)
REMOVE_PARTS: Final = "DELETE FROM parts WHERE shard=? AND upload_id=? AND number BETWEEN ? AND ?"
SELECT_FINISHED: Final = (
    f"SELECT {unpacked('finished')} FROM finished WHERE shard=? AND upload_id=?"
)
ADD_FINISHED: Final = "INSERT INTO finished VALUES (?,?,?,?,?)"
REMOVE_FINISHED: Final = (
    "DELETE FROM finished WHERE shard=?1 AND upload_id IN "
    "(SELECT upload_id FROM finished WHERE shard=?1 ORDER BY upload_id LIMIT ?2)"
)
FORGET_FINISHED: Final = "DELETE FROM finished WHERE " + is_among(
    "shard, upload_id",
    "FROM finished WHERE partition=? AND at<? ORDER BY at, upload_id LIMIT ?",
)

# --- queues

ADD_GARBAGE: Final = "INSERT INTO gc VALUES (?,?,?,0,?)"
REMOVE_GARBAGE: Final = "DELETE FROM gc WHERE partition=? AND sequence=?"
PUT_REPAIR: Final = "INSERT OR REPLACE INTO repair VALUES (?,?,?,?,?,?,?,?,?)"
REMOVE_REPAIR: Final = "DELETE FROM repair WHERE partition=? AND data_id=? AND part=?"
HAS_REPAIRS: Final = "SELECT 1 FROM repair WHERE partition=? LIMIT 1"
# The next two scan the partition's queue. They are only for damaged records, whose data IDs are unknown.
REMOVE_REPAIR_OF_VERSION: Final = (
    "DELETE FROM repair WHERE partition=? AND bucket_id=? AND key=? "
    "AND version_id=? AND upload_id IS NULL"
)
REMOVE_REPAIR_OF_PARTS: Final = (
    "DELETE FROM repair WHERE partition=? AND upload_id=? AND part BETWEEN ? AND ?"
)

# --- results

ADD_LOG_ROWS: Final = {
    rows: f"INSERT INTO replica_log VALUES {_marks(rows, '(?,?,?,?,?)')}" for rows in BATCH_SIZES
}
ADD_RESULT_ROWS: Final = {
    rows: f"INSERT INTO results VALUES {_marks(rows, '(?,?,?,?)')}" for rows in BATCH_SIZES
}
REMOVE_RESULTS: Final = 'DELETE FROM results WHERE partition=? AND "index"<=?'
SELECT_RESULT: Final = 'SELECT record FROM results WHERE partition=? AND "index"=?'
SELECT_RESULTS: Final = 'SELECT "index", at, record FROM results WHERE partition=? ORDER BY "index"'

# --- reads; each joins the bucket partition, so that a single statement gives a consistent result

_FOUND: Final = f"s.is_open, s.versioning, o.sequence, o.version_id, {unpacked('objects', 'o')}"
_CURRENT_JOIN: Final = "FROM shards s LEFT JOIN objects o ON o.shard=s.number AND o.key=?"
_OF_BUCKET: Final = "WHERE s.bucket_id=? AND s.partition=?"
FIND_CURRENT: Final = (
    f"SELECT {_FOUND}, o.inline_id, i.digest, i.data {_CURRENT_JOIN} "
    f"LEFT JOIN inline i ON i.id=o.inline_id {_OF_BUCKET}"
)
FIND_CURRENT_HEAD: Final = f"SELECT {_FOUND}, NULL, NULL, NULL {_CURRENT_JOIN} {_OF_BUCKET}"
FIND_NEWEST: Final = (
    f"SELECT {_RECORD} FROM versions WHERE shard="
    "(SELECT number FROM shards WHERE bucket_id=? AND partition=?) AND key=? "
    "ORDER BY sequence DESC LIMIT 1"
)
FIND_VERSION: Final = FIND_CURRENT.replace(
    "objects o ON o.shard=s.number AND o.key=?",
    "versions o ON o.shard=s.number AND o.key=? AND o.version_id=?",
)
READ_BUCKETS: Final = (
    f"SELECT partition, number, versioning, {_USAGE} FROM shards WHERE bucket_id=? AND is_open"
)
READ_BUCKET_NUMBERS: Final = "SELECT partition, number FROM shards WHERE bucket_id=? AND is_open"
READ_CUTS: Final = (
    "SELECT s.partition, s.number, s.versioning, n.record FROM shards s CROSS JOIN snapshots n ON n.shard=s.number AND n.id=?2 "
    "WHERE s.bucket_id=?1"
)
READ_CUT: Final = f"{READ_CUTS} AND s.partition=?3"
SEQUENCE_OF: Final = (
    "SELECT sequence FROM objects WHERE shard=?1 AND key=?2 AND version_id=?3 UNION ALL "
    "SELECT sequence FROM versions WHERE shard=?1 AND key=?2 AND version_id=?3"
)
READ_UPLOAD: Final = f"SELECT {_RECORD} FROM uploads WHERE shard=? AND key=? AND upload_id=?"
_READ_PART: Final = (
    "SELECT p.record, p.inline_id, i.digest, i.data FROM parts p "
    "LEFT JOIN inline i ON i.id=p.inline_id WHERE p.shard=? AND p.upload_id=? "
)
READ_PARTS: Final = (
    "SELECT record FROM parts WHERE shard=? AND upload_id=? AND number>? ORDER BY number LIMIT ?"
)
READ_PART: Final = f"{_READ_PART} AND p.number=?"
READ_GARBAGE: Final = (
    "SELECT sequence, since, is_part, record FROM gc WHERE partition=? AND since<? AND sequence>? "
    "ORDER BY sequence LIMIT ?"
)
READ_REPAIRS: Final = (
    "SELECT since, bucket_id, key, version_id, upload_id, record FROM repair "
    "WHERE partition=? AND (data_id, part)>(?,?) ORDER BY data_id, part LIMIT ?"
)

# --- listings of several bucket partitions in one query
#
# Parameters: ?1 first key, ?2 position within that key, ?3 upper bound, ?4 limit, then one number for each bucket partition.
# Every term is read in the order of its primary key, so SQLite merges the terms lazily and reads no more rows than it returns.

MERGED_PARTITIONS_MAX: Final = 32
LIST_COLUMNS: Final = (
    "key, last_modified, etag, size, storage_class, checksum_algorithm, checksum_type, owner"
)
VERSION_COLUMNS: Final = f"{LIST_COLUMNS}, version_id, is_delete_marker, sequence"
RECORD_COLUMNS: Final = VERSION_COLUMNS.replace("size", _RECORD)


def _merged(count: int, columns: str, tables: str, where: str, order: str) -> str:
    terms = (
        f"SELECT {columns} FROM {table} WHERE shard=?{5 + number} AND {where}"
        for number in range(count)
        for table in tables.split()
    )
    return f"{' UNION ALL '.join(terms)} ORDER BY {order} LIMIT ?4"


@cache
def list_current(count: int) -> str:
    return _merged(count, LIST_COLUMNS, "objects", "key>=?1 AND key<?3", "key")


@cache
def list_versions(count: int, columns: str = VERSION_COLUMNS) -> str:
    where = "key>=?1 AND key<?3"
    return _merged(count, columns, "objects versions", where, "key, sequence DESC")


@cache
def list_versions_of_key(count: int, columns: str = VERSION_COLUMNS) -> str:
    where = "key=?1 AND sequence<?2"
    return _merged(count, columns, "objects versions", where, "sequence DESC")


@cache
def list_uploads(count: int) -> str:
    where = "(key, upload_id)>(?1,?2) AND key<?3"
    return _merged(count, f"key, {_RECORD}, upload_id", "uploads", where, "key, upload_id")


# --- the scan of all references to shard data (`objstore.metadata.sqlite.reference_scan_by_key`)

_WALK_RECORD: Final = f"CASE WHEN inline_id IS NULL THEN {_RECORD} END"
WALK_NEXT_BUCKET: Final = (
    "SELECT number, bucket_id FROM shards WHERE partition=? AND bucket_id>=? "
    "ORDER BY bucket_id LIMIT 1"
)
WALK_CURRENT_FROM: Final = (
    f"SELECT key, sequence, {_WALK_RECORD}, version_id FROM objects WHERE shard=? AND key>=? "
    "ORDER BY key LIMIT ?"
)
WALK_VERSIONS_OF_KEY: Final = (
    f"SELECT key, sequence, {_WALK_RECORD}, version_id FROM versions WHERE shard=? AND key=? AND sequence<? "
    "ORDER BY sequence DESC LIMIT ?"
)
WALK_VERSIONS_BETWEEN: Final = (
    f"SELECT key, sequence, {_WALK_RECORD}, version_id FROM versions WHERE shard=? AND key>? AND key<=? "
    "ORDER BY key, sequence DESC LIMIT ?"
)
WALK_PARTS_OF_BUCKET: Final = (
    "SELECT upload_id, number, CASE WHEN inline_id IS NULL THEN record END FROM parts "
    "WHERE shard=(SELECT number FROM shards WHERE bucket_id=? AND partition=?) "
    "AND (upload_id, number)>(?,?) ORDER BY upload_id, number LIMIT ?"
)
