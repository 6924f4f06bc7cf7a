"""A scan that verifies every row of one catalog partition. It continues past damaged rows, and reads one row at a time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, TypeAlias

import apsw

from objstore.metadata.sqlite.extent_owners import Owner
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
from objstore.model.objects import Extent, ExtentBody, PartsBody

__all__ = ["DamagedRow", "scan_partition"]


class DamagedRow(NamedTuple):
    """A finding of the catalog scan: one damaged row, or a table that could not be read to its end."""

    cause: str
    owner: Owner | None = None
    """The affected object version or open upload, if it is known."""


_Finding: TypeAlias = Extent | DamagedRow


def scan_partition(connection: apsw.Connection, partition: PartitionId) -> Iterator[_Finding]:
    """Verify a partition's rows. Yield a `DamagedRow` for each damaged one, and the data extent of each intact version or part.

    The caller must hold a read transaction.
    """
    try:
        verifier = RowVerifier(connection, partition)
        for bucket_id, number in verifier.buckets():
            scopes = [Scope(table, number, bucket_id) for table in TABLES if table.is_of_bucket]
            yield from _scan(verifier, scopes)
        yield from _scan(
            verifier, [Scope(table, partition, b"") for table in TABLES if not table.is_of_bucket]
        )
        verify_counters(connection, partition)
    except READ_ERRORS as error:
        yield DamagedRow(str(error))


def _scan(verifier: RowVerifier, scopes: list[Scope]) -> Iterator[_Finding]:
    damaged_parts: dict[str, str] = {}
    """The error messages of damaged multipart parts, by upload ID. They are reported later, with the part's object or upload."""
    for scope in scopes:
        try:
            for row in verifier.scan(scope):
                yield from _findings(scope, row, damaged_parts)
        except READ_ERRORS as error:
            yield DamagedRow(str(error))
    yield from map(DamagedRow, damaged_parts.values())


def _findings(scope: Scope, row: ScannedRow, damaged_parts: dict[str, str]) -> Iterator[_Finding]:
    columns, _, result = row
    if isinstance(result, Verified):
        if result.record is not None and isinstance(result.record.body, ExtentBody):
            yield result.record.body.extent
    elif scope.table.name == "parts":
        damaged_parts[str(columns["upload_id"])] = str(result)
    else:
        version = intact_version(columns)
        if version is not None and isinstance(version.body, ExtentBody):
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
    return version.body.upload_id if version and isinstance(version.body, PartsBody) else ""
