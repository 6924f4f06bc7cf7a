"""A scan that verifies every row of one catalog partition. It continues past damaged rows.

Each page of rows is one short read transaction, so the scan does not hold back the WAL checkpoints of a running server. A row
that the server moves meanwhile can be verified twice or not at all.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple, TypeAlias

import apsw

from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_verifier import (
    READ_ERRORS,
    TABLES,
    RowVerifier,
    ScannedRow,
    Scope,
    Verified,
    intact_version,
    name_of,
    verify_counters,
)
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import Extent
from objstore.model.restore_window import RESERVED
from objstore.sqlite.long_read import long_read

__all__ = ["DamagedRow", "scan_partition"]

PAGE_ROWS: Final = 1_000
_COUNTERS: Final = (
    "SELECT CAST(bucket_id AS BLOB), versions + delete_markers FROM shards WHERE partition=?"
)
_BUCKET_OF_ROW: Final = "SELECT partition, CAST(bucket_id AS BLOB) FROM shards WHERE number=?"


class DamagedRow(NamedTuple):
    """A finding of the catalog scan: one damaged row, or a table that could not be read to its end."""

    cause: str
    owner: Owner | None = None
    """The affected object version or open upload, if it is known."""


_Finding: TypeAlias = Extent | DamagedRow


def scan_partition(
    connection: apsw.Connection,
    partition: PartitionId,
    on_versions: Callable[[int], None] = lambda _: None,
    *,
    reads_ahead: bool = True,
) -> Iterator[_Finding]:
    """Verify a partition's rows. Yield a `DamagedRow` for each damaged one, and the data extent of each intact version or part.

    Unless the rows that it saw match the usage counters, the last step counts them again in one transaction. That can raise
    `LongReadStopped`. `on_versions` gets the number of intact versions in each page of rows.
    """
    try:
        verifier, counts = (
            RowVerifier(connection, partition, ReadAhead() if reads_ahead else None),
            Counter[bytes](),
        )
        # An open cursor would hold a transaction.
        for bucket_id, number in list(verifier.buckets()):
            scopes = [Scope(table, number, bucket_id) for table in TABLES if table.is_of_bucket]
            yield from _scan(connection, verifier, scopes, counts, on_versions)
        scopes = [Scope(table, partition, b"") for table in TABLES if not table.is_of_bucket]
        yield from _scan(connection, verifier, scopes, counts, on_versions)
        counters: list[Any] = connection.execute(_COUNTERS, (partition,)).fetchall()
        if any(counts[bucket_id] != count for bucket_id, count in counters):
            with long_read(connection):
                verify_counters(connection, partition)
    except READ_ERRORS as error:
        yield DamagedRow(str(error))


def _scan(
    connection: apsw.Connection,
    verifier: RowVerifier,
    scopes: list[Scope],
    counts: Counter[bytes],
    on_versions: Callable[[int], None],
) -> Iterator[_Finding]:
    damaged_parts: dict[str, str] = {}
    """The error messages of damaged multipart parts, by upload ID. They are reported later, with the part's object or upload."""
    for scope in scopes:
        after: tuple[Any, ...] | None = ()
        while after is not None:
            before = counts[scope.bucket_id]
            connection.execute("SAVEPOINT page")
            try:
                findings, after = _page(verifier, scope, after, damaged_parts, counts)
            finally:
                if connection.in_transaction:  # Some errors end it.
                    connection.execute("RELEASE page")
            on_versions(counts[scope.bucket_id] - before)
            yield from findings
    yield from map(DamagedRow, damaged_parts.values())


def _page(
    verifier: RowVerifier,
    scope: Scope,
    after: tuple[Any, ...],
    damaged_parts: dict[str, str],
    counts: Counter[bytes],
) -> tuple[list[_Finding], tuple[Any, ...] | None]:
    """Verify the rows after a key. Return the findings, and the key of the last row or None at the end of the table."""
    findings: list[_Finding] = []
    try:
        current = _current_scope(verifier, scope)
        if current is not None and not verifier.prepare(current, after):
            return findings, after
        for count, row in enumerate(() if current is None else verifier.scan(current, after), 1):
            counts[scope.bucket_id] += _is_counted(scope, row)
            findings += _findings(scope, row, damaged_parts)
            if count >= PAGE_ROWS and row.key and isinstance(row.result, Verified):
                return findings, row.key
    except READ_ERRORS as error:
        findings.append(DamagedRow(str(error)))
    return findings, None


def _is_counted(scope: Scope, row: ScannedRow) -> bool:
    """Return whether a row is an intact version that the usage counters include."""
    name = scope.table.name
    return isinstance(row.result, Verified) and (
        name == "objects" or (name == "versions" and row.columns["key"] < RESERVED)
    )


def _current_scope(verifier: RowVerifier, scope: Scope) -> Scope | None:
    """Follow a bucket that a replica image has given another row ID since the last page. Return None if it was deleted."""
    bucket_id, expected = scope.bucket_id, (verifier.partition, scope.bucket_id)
    if not bucket_id or verifier.execute(_BUCKET_OF_ROW, (scope.owner,)).get == expected:
        return scope
    found = list(verifier.buckets(only=bucket_id))
    return scope._replace(owner=found[0][1]) if found else None


def _findings(scope: Scope, row: ScannedRow, damaged_parts: dict[str, str]) -> Iterator[_Finding]:
    columns, _, result = row
    if isinstance(result, Verified):
        if result.record is not None and result.record.body.extent is not None:
            yield result.record.body.extent
    elif scope.table.name == "parts":
        damaged_parts[str(columns["upload_id"])] = str(result)
    else:
        version = intact_version(columns)
        if version is not None and version.body.extent is not None:
            yield version.body.extent  # Only a column is damaged, so the data may still be readable.
        yield DamagedRow(str(result), _owner(scope, row))
    if damaged_parts and (upload_id := _owned_upload(scope, row)) in damaged_parts:
        yield DamagedRow(damaged_parts.pop(upload_id), _owner(scope, row))


def _owner(scope: Scope, row: ScannedRow) -> Owner | None:
    if scope.table.name not in {"uploads", "objects", "versions"}:
        return None
    return Owner(BucketId(scope.bucket_id), *name_of(row.columns))


def _owned_upload(scope: Scope, row: ScannedRow) -> str:
    if scope.table.name == "uploads":
        return str(row.columns["upload_id"])
    version = intact_version(row.columns)
    return (version and version.body.upload_id) or ""
