"""The summary of a table that the console shows. Snapshot IDs are text, because JavaScript would round them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from objstore.iceberg.metadata import reading

__all__ = ["TableDescription", "describe"]

SNAPSHOTS_MAX: Final = 100


class TableColumn(Struct, frozen=True):
    """A column. The fields of a struct follow it, with dotted names."""

    id: int
    name: str
    type: str
    is_required: bool
    doc: str


class TableSnapshot(Struct, frozen=True):
    """An Iceberg snapshot."""

    id: str
    timestamp_ms: int
    operation: str
    refs: list[str]
    """The branches and tags that point to it."""
    summary: dict[str, str]


class TableDescription(Struct, frozen=True, kw_only=True):
    """An Iceberg table."""

    location: str
    metadata_location: str
    format_version: int
    columns: list[TableColumn]
    partitioning: list[str]
    properties: dict[str, str]
    snapshots_count: int
    snapshots: list[TableSnapshot]
    """The newest 100, newest first."""


def describe(document: bytes, uri: str) -> TableDescription:
    with reading(document) as table:
        schema = table.schema()
        newest = sorted(table.snapshots, key=lambda one: one.timestamp_ms)[::-1][:SNAPSHOTS_MAX]
        return TableDescription(
            location=table.location,
            metadata_location=uri,
            format_version=table.format_version,
            columns=list(_columns(schema.fields, "")),
            partitioning=[
                f"{field.transform}({schema.find_column_name(field.source_id)})"
                for field in table.spec().fields
            ],
            properties=table.properties,
            snapshots_count=len(table.snapshots),
            snapshots=[_snapshot(table, one) for one in newest],
        )


def _columns(fields: Any, parent: str) -> Iterator[TableColumn]:
    for field in fields:
        kind, name = field.field_type, parent + field.name
        shown = "struct" if kind.is_struct else str(kind)
        yield TableColumn(field.field_id, name, shown, field.required, field.doc or "")
        if kind.is_struct:
            yield from _columns(kind.fields, f"{name}.")


def _snapshot(table: Any, snapshot: Any) -> TableSnapshot:
    summary = {} if snapshot.summary is None else snapshot.summary.ser_model()
    return TableSnapshot(
        str(snapshot.snapshot_id),
        snapshot.timestamp_ms,
        summary.pop("operation", ""),
        sorted(name for name, ref in table.refs.items() if ref.snapshot_id == snapshot.snapshot_id),
        {name: str(value) for name, value in summary.items()},
    )
