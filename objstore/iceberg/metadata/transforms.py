"""Partition specs and sort orders, and whether their transforms fit a schema."""

from __future__ import annotations

import re
from collections.abc import Hashable
from typing import Any, Final

from objstore.iceberg.documents import Json
from objstore.iceberg.metadata import shapes
from objstore.iceberg.metadata.primitives import TIMESTAMPS
from objstore.iceberg.metadata.schemas import NESTED, Column, Columns
from objstore.iceberg.metadata.shapes import checked, require, typed

__all__ = [
    "FIRST_FIELD_ID",
    "content_of",
    "read_order",
    "read_spec",
    "require_order_fits",
    "require_spec_fits",
]

FIRST_FIELD_ID: Final = 1000
_WIDTH: Final = re.compile(r"(\w+)\[(\d+)\]", re.ASCII)
_TRUNCATED: Final = frozenset({"int", "long", "decimal", "string", "binary"})
_SOURCES: Final = {
    "bucket[": _TRUNCATED | TIMESTAMPS | {"date", "time", "fixed", "uuid"},
    "truncate[": _TRUNCATED,
    "hour": TIMESTAMPS,
    **dict.fromkeys(("year", "month", "day"), TIMESTAMPS | {"date"}),
}
_CONTENT: Final = ("source-id", "transform", "name", "direction", "null-order")


def read_spec(value: Any) -> Json:
    """Return a checked copy. The fields get IDs if they have none."""
    fields = _read_fields(value, shapes.PartitionField, "partition spec")
    typed(value.get("spec-id"), shapes.Int | None, "spec-id")
    has_ids = {"field-id" in one for one in fields}
    require(len(has_ids) < 2, "Invalid partition spec: only some of its fields have a field-id.")
    numbered = [{"field-id": n} | one for n, one in enumerate(fields, FIRST_FIELD_ID)]
    spec: Json = value | {"fields": numbered}
    return spec


def read_order(value: Any) -> Json:
    """Return a checked copy."""
    fields = _read_fields(value, shapes.SortField, "sort order")
    number = typed(value.get("order-id", len(fields)), shapes.Int, "order-id")
    require(bool(number) == bool(fields), "The sort order 0, and no other, must be without fields.")
    for field in fields:
        field.update({name: field[name].lower() for name in ("direction", "null-order")})
    order: Json = value | {"fields": fields}
    return order


def _read_fields(value: Any, shape: Any, subject: str) -> list[Json]:
    listed = typed(typed(value, Json, subject).get("fields", []), list, subject)
    fields = [checked(one, shape, subject) for one in listed]
    return [one | {"transform": _transform(one["transform"])} for one in fields]


def _transform(text: str) -> str:
    """Return the spelling that Java writes. A transform that it does not know is kept."""
    lower = text.lower()
    if found := _WIDTH.fullmatch(lower):
        width, is_known = int(found[2].lstrip("0")[:11] or 0), f"{found[1]}[" in _SOURCES
        require(is_known <= width < 2**31, f"Invalid transform {text}: its width is out of range.")
        return f"{found[1]}[{width}]" if is_known else text
    return lower if lower in {"identity", "void", "hour", "day", "month", "year"} else text


def content_of(value: Json) -> Hashable:
    """Return a value that is equal for specs, or for sort orders, that Java considers the same."""
    return tuple(tuple(repr(field.get(name)) for name in _CONTENT) for field in value["fields"])


def require_spec_fits(spec: Json, columns: Columns, *, is_used: bool = True) -> None:
    """Java binds every spec to the current schema. One that new files do not use may have lost its source columns."""
    names = set[str]()
    for field in spec["fields"]:
        name, source = field["name"], columns.by_id.get(field["source-id"])
        require(name and name not in names, f"The partition name {name!r} is empty or repeated.")
        names.add(name)
        require(
            source is None or columns.by_name.get(name, source) is source,
            f"The partition field {name} has the name of a column that is not its source.",
        )
        if _transform(field["transform"]) == "void":
            continue
        if is_used:
            _require_primitive(field, source, "partition")
            parents = () if source is None else source.ancestors()
            is_single = all(one.kind == "struct" for one in parents)
            require(is_single, f"The source of the partition field {name} is in a list or a map.")
        _require_source_type(field, source)


def require_order_fits(order: Json, columns: Columns) -> None:
    for field in order["fields"]:
        source = columns.by_id.get(field["source-id"])
        _require_primitive(field, source, "sort")
        _require_source_type(field, source)


def _require_primitive(field: Json, source: Column | None, use: str) -> None:
    number = field["source-id"]
    require(source, f"Cannot find source column for {use} field: the schema has no ID {number}.")
    is_primitive = source and source.kind not in {*NESTED, "variant"}
    require(is_primitive, f"Cannot {use} by non-primitive source field: {number}")


def _require_source_type(field: Json, source: Column | None) -> None:
    if source is None:
        return
    transform = _transform(field["transform"])
    if transform == "identity":
        fits = source.kind not in {"variant", "geometry", "geography"}
    else:
        name = f"{found[1]}[" if (found := _WIDTH.fullmatch(transform)) else transform.strip("[")
        fits = name not in _SOURCES or source.kind in _SOURCES[name]
    require(
        fits, f"Invalid source type {source.kind} of {source.path:.100} for transform: {transform}"
    )
