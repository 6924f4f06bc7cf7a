"""The summary of a table that the console shows. Snapshot IDs are text, because JavaScript would round them."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from objstore.iceberg.documents import Json
from objstore.iceberg.metadata.commits import read_table, reading
from objstore.iceberg.metadata.schemas import NESTED, Column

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
    with reading(uri):
        table = read_table(document, 0)
        table.require_loadable()
        columns, spec = table.columns(), table.specs.get(table.document["default-spec-id"])
        names = {number: column.path for number, column in columns.by_id.items()}
        newest = sorted(table.snapshots.values(), key=lambda one: one["timestamp-ms"])[::-1]
        return TableDescription(
            location=table.document["location"],
            metadata_location=uri,
            format_version=table.version,
            columns=[
                _column(one)
                for one in columns.all
                if all(parent.kind == "struct" for parent in one.ancestors())
            ],
            partitioning=[f"{f['transform']}({names.get(f['source-id'])})" for f in spec["fields"]],
            properties=table.properties,
            snapshots_count=len(newest),
            snapshots=[_snapshot(one, table.refs) for one in newest[:SNAPSHOTS_MAX]],
        )


def _column(column: Column) -> TableColumn:
    field = column.field
    shown = "struct" if column.kind == "struct" else _type_text(field["type"])
    return TableColumn(field["id"], column.path, shown, field["required"], field.get("doc") or "")


def _type_text(kind: Any) -> str:
    if isinstance(kind, str):
        return kind
    parts = [_type_text(kind[name]) for name in NESTED[kind["type"]]]
    if kind["type"] == "struct":
        parts = [f"{one['name']}: {_type_text(one['type'])}" for one in kind["fields"]]
    return f"{kind['type']}<{', '.join(parts)}>"


def _snapshot(snapshot: Json, refs: dict[str, Json]) -> TableSnapshot:
    summary, number = dict(snapshot.get("summary", {})), snapshot["snapshot-id"]
    names = sorted(name for name, ref in refs.items() if ref["snapshot-id"] == number)
    operation = summary.pop("operation", "")
    return TableSnapshot(str(number), snapshot["timestamp-ms"], operation, names, summary)
