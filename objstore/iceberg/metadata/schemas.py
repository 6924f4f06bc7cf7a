"""Schemas: their columns, their validation, and the column IDs of a new table."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from itertools import count
from typing import Any, Final, NamedTuple

from objstore.iceberg.documents import Json
from objstore.iceberg.metadata import shapes
from objstore.iceberg.metadata.primitives import (
    VERSION_3,
    checked_default,
    comparable,
    family,
    type_name,
)
from objstore.iceberg.metadata.shapes import checked, require

__all__ = [
    "NESTED",
    "Column",
    "Columns",
    "content_of",
    "read_schema",
    "require_format_version",
    "require_strict",
    "with_fresh_ids",
]

NESTED: Final = {"struct": (), "list": ("element",), "map": ("key", "value")}
PATH_CHARACTERS_MAX: Final = 1024
"""Each child repeats the path of its struct, so long names would take quadratic time."""
_DEFAULTS: Final = ("initial-default", "write-default")


class Column(NamedTuple):
    """A field at any depth. The element of a list and the key and value of a map count as fields."""

    field: Json
    path: str
    kind: str
    """The family of a primitive type, or a key of `NESTED`."""
    parent: Column | None

    def ancestors(self) -> Iterator[Column]:
        if self.parent is not None:
            yield self.parent
            yield from self.parent.ancestors()


class Columns:
    """An index of a schema."""

    def __init__(self, schema: Json) -> None:
        self.all = list(_walk(schema | {"type": "struct"}, None))
        self.by_id: dict[int, Column] = {one.field["id"]: one for one in self.all}
        self.by_name = {_short_path(one): one for one in reversed(self.all)}
        self.by_name.update((one.path, one) for one in self.all)


def _children(nested: Json) -> list[Json]:
    if nested["type"] == "struct":
        fields: list[Json] = nested["fields"]
        return fields
    return [
        {"id": nested[f"{name}-id"], "name": name, "type": nested[name]}
        | {"required": nested.get(f"{name}-required", True)}
        for name in NESTED[nested["type"]]
    ]


def _walk(nested: Json, parent: Column | None) -> Iterator[Column]:
    for field in _children(nested):
        kind, path = field["type"], f"{parent.path}.{field['name']}" if parent else field["name"]
        is_short = parent is None or len(path) <= PATH_CHARACTERS_MAX
        require(
            is_short, f"The path of a nested column exceeds {PATH_CHARACTERS_MAX:,} characters."
        )
        if isinstance(kind, str):
            yield Column(field, path, family(type_name(kind)), parent)
        else:
            yield (column := Column(field, path, kind["type"], parent))
            yield from _walk(kind, column)


def _short_path(column: Column) -> str:
    """Java also finds a field of a struct in a list or map without the `element` or `value` in its path."""
    return ".".join(
        one.field["name"]
        for one in reversed((column, *column.ancestors()))
        if one is column
        or one.kind != "struct"
        or one.parent is None
        or (one.parent.kind, one.field["name"]) not in {("list", "element"), ("map", "value")}
    )


def read_schema(value: Any) -> Json:
    """Return a checked copy of a schema that a client has sent."""
    schema = _read_struct(value)
    schema.setdefault("identifier-field-ids", [])
    columns = Columns(schema)
    ids, paths = set[int](), set[str]()
    for field, path, kind, _ in columns.all:
        require(path not in paths, f"Invalid schema: multiple fields for name {path}")
        require(field["id"] not in ids, f"Invalid schema: multiple fields for ID {field['id']}")
        is_possible = kind != "unknown" or not field["required"]
        require(
            is_possible, f"Invalid schema: {path} has the type unknown, so it must be optional."
        )
        ids.add(field["id"])
        paths.add(path)
    for number in schema["identifier-field-ids"]:
        require(
            number in ids and _can_identify(columns.by_id[number]),
            f"Invalid schema: the identifier field {number} must be required, also in its parent structs, "
            "and have a primitive type other than float or double.",
        )
    return schema


def require_strict(schema: Json) -> None:
    """Check a schema that is stored as it is, without the repairs of `read_schema`."""
    require(read_schema(schema) and "type" in schema, "Invalid schema: its type is missing.")
    for field, path, kind, _ in _walk(schema, None):
        for default in (field[name] for name in _DEFAULTS if name in field):
            is_valid = (
                isinstance(default, float) if kind in {"float", "double"} else default is not None
            )
            require(is_valid, f"Invalid default value for {path}: {default!r:.100}")


def _can_identify(column: Column) -> bool:
    return (
        column.kind not in {*NESTED, "variant", "float", "double"}
        and column.field["required"]
        and all(one.kind == "struct" and one.field["required"] for one in column.ancestors())
    )


def _read_struct(value: Any) -> Json:
    struct = checked(value, shapes.Schema, "schema")
    return {"type": "struct"} | struct | {"fields": list(map(_read_field, struct["fields"]))}


def _read_field(value: Any) -> Json:
    field = checked(value, shapes.Field, "field of a schema")
    field["type"] = kind = _read_type(field["type"])
    for name in field.keys() & _DEFAULTS:
        shown = kind if isinstance(kind, str) else kind["type"]
        field[name] = checked_default(field[name], shown, field["name"])
    return field


def _read_type(value: str | Json) -> str | Json:
    if isinstance(value, str):
        return type_name(value)
    kind = value.get("type")
    if kind not in ("list", "map"):
        return _read_struct(value)
    nested = checked(value, shapes.ListType if kind == "list" else shapes.MapType, f"{kind} type")
    return nested | {name: _read_type(nested[name]) for name in NESTED[kind]}


def require_format_version(columns: Columns, version: int) -> None:
    for field, path, kind, _ in columns.all if version < 3 else ():
        subject = f"Invalid schema for v{version}: {path} has"
        advice = "which is not supported until v3. Upgrade the table's format-version first."
        require(kind not in VERSION_3, f"{subject} the type {kind}, {advice}")
        require("initial-default" not in field, f"{subject} an initial default, {advice}")


def content_of(schema: Json) -> Hashable:
    """Return a value that is equal for schemas that Java considers the same."""
    columns = tuple(
        (
            *(field["id"], path, field["required"], parent and parent.field["id"]),
            kind if kind in NESTED else type_name(field["type"]),
            repr(field.get("doc")),
            *(comparable(field.get(name), kind) for name in _DEFAULTS),
        )
        for field, path, kind, parent in _walk(schema | {"type": "struct"}, None)
    )
    return columns, frozenset(schema.get("identifier-field-ids") or ())


def with_fresh_ids(schema: Json) -> tuple[Json, dict[int, int]]:
    """Number the columns from 1, siblings before their children. Also return the new ID for each old one."""
    numbers, new_ids = count(1), dict[int, int]()

    def renumbered(kind: Any) -> Any:
        if isinstance(kind, str):
            return kind
        children = _children(kind)
        new_ids.update((one["id"], next(numbers)) for one in children)
        fields = [f | {"id": new_ids[f["id"]], "type": renumbered(f["type"])} for f in children]
        if kind["type"] == "struct":
            return kind | {"fields": fields}
        ids = {f"{one['name']}-id": one["id"] for one in fields}
        return kind | ids | {one["name"]: one["type"] for one in fields}

    fresh = renumbered(schema)
    fresh["identifier-field-ids"] = [new_ids[one] for one in schema["identifier-field-ids"]]
    return fresh, new_ids
