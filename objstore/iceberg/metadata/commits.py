"""Creations, registrations and commits produce the bytes of a metadata file. They block, so they run in a thread."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from typing import Final, NamedTuple

import msgspec

from objstore.iceberg.documents import CommitTable, CreateTable, CreateView, Json, parse
from objstore.iceberg.errors import BadRequest
from objstore.iceberg.metadata import schemas, shapes, transforms
from objstore.iceberg.metadata.builder import Builder, integer_property
from objstore.iceberg.metadata.requests import Update, read_requirement, read_update
from objstore.iceberg.metadata.shapes import checked, require, without_nulls
from objstore.iceberg.metadata.table import MAIN, TableBuilder, empty_table
from objstore.iceberg.metadata.view import ViewBuilder, empty_view

__all__ = [
    "METADATA_BYTES_MAX",
    "Metadata",
    "apply_commit",
    "create_by_commit",
    "create_table",
    "create_view",
    "is_creation",
    "read_table",
    "reading",
    "registered",
]

METADATA_BYTES_MAX: Final = 32 * 1024 * 1024
_RESERVED_PROPERTIES: Final = frozenset({
    "format-version", "uuid", "snapshot-count", "current-schema", "default-partition-spec", "default-sort-order",
    "current-snapshot-id", "current-snapshot-summary", "current-snapshot-timestamp-ms",
})  # fmt: skip
_DEFAULT_PROPERTIES: Final = {"write.parquet.compression-codec": "zstd"}
"""Without this property, Java's writers take a table for an old one, and use gzip."""
_RETRY_PROPERTIES: Final = ("num-retries", "min-wait-ms", "max-wait-ms", "total-timeout-ms")
_METRICS_PREFIX: Final = "write.metadata.metrics.column."


class Metadata(NamedTuple):
    """The content of a metadata file, with the values that the catalog checks."""

    document: bytes
    location: str
    properties: dict[str, str]
    obsolete: tuple[str, ...] = ()
    """Earlier metadata files that the table's properties ask to delete after the commit."""
    mark: str = ""
    """The start of the UUID in the file's name, by which a repetition of the commit is recognized."""


def create_table(request: CreateTable, location: str, now_ms: int) -> Metadata:
    """The server numbers the columns and partition fields of a new table."""
    given = {
        name: one if isinstance(one, str) else str(one).lower()
        for name, one in (request.properties or {}).items()
    }
    schema = schemas.read_schema(request.schema)
    spec = transforms.read_spec(request.partition_spec or {})
    order = transforms.read_order(request.write_order or {})
    fresh, new_ids = schemas.with_fresh_ids(schema)
    for field in (*spec["fields"], *order["fields"]):
        source = field["source-id"]
        require(source in new_ids, f"Cannot find source column: the schema has no ID {source}.")
        field["source-id"] = new_ids[source]
    for number, field in enumerate(spec["fields"], transforms.FIRST_FIELD_ID):
        field["field-id"] = number
    version = integer_property(given, "format-version", 2)
    table = TableBuilder(empty_table(version, location, now_ms), now_ms)
    table.add_schema(fresh)
    table.add_spec(spec)
    table.add_sort_order(order)
    table.set_default_sort_order(-1)
    kept = {name: value for name, value in given.items() if name not in _RESERVED_PROPERTIES}
    table.set_properties(_DEFAULT_PROPERTIES | kept)
    _require_valid_properties(table)
    return _finished(table, None)


def _require_valid_properties(table: TableBuilder) -> None:
    """Java checks these only for a new table."""
    for name in (f"commit.retry.{one}" for one in _RETRY_PROPERTIES):
        is_valid = integer_property(table.properties, name, 0) >= 0
        require(is_valid, f"Table property {name} must have non negative integer value")
    for name in table.properties:
        if name.startswith(_METRICS_PREFIX):
            is_found = name.removeprefix(_METRICS_PREFIX) in table.columns().by_name
            require(is_found, f"The property {name} names a column that the table does not have.")
        elif name in {"encryption.key-id", "encryption.data-key-length"}:
            require(table.version >= 3, f"The property {name} needs format version 3.")


def create_view(request: CreateView, location: str, now_ms: int) -> Metadata:
    version = checked(request.view_version, shapes.ViewVersion, "view-version")
    require(version["representations"], "Cannot create view without specifying a query")
    view = ViewBuilder(empty_view(location), now_ms)
    view.set_properties(request.properties or {})
    view.add_schema(schemas.read_schema(request.schema))
    view.add_view_version(version | {"version-id": 1, "schema-id": -1})
    view.set_current_view_version(-1)
    return _finished(view, None)


def registered(data: bytes, *, is_view: bool) -> Metadata:
    """Check that Java can load a file that a client wants to register."""
    document = parse(data, Json)
    current = document.get("current-snapshot-id")
    with reading("The file"):
        found = (ViewBuilder if is_view else TableBuilder)(document, 0)
        for schema in document["schemas"]:
            schemas.require_strict(schema)
    found.require_loadable()
    if isinstance(found, TableBuilder):
        main = found.refs.get(MAIN, {}).get("snapshot-id", current)
        require(main == current, "The current-snapshot-id does not match the branch main.")
        require(found.version == 1 or document.get("table-uuid"), "The table-uuid is missing.")
        numbers = (one.get("sequence-number", 0) for one in found.snapshots.values())
        is_counted = max(numbers, default=0) <= document["last-sequence-number"]
        require(is_counted, "A snapshot's sequence number is above the last-sequence-number.")
    return Metadata(data, document["location"], found.properties)


def is_creation(request: CommitTable) -> bool:
    kinds = {str(one.get("type")).lower() for one in request.requirements or ()}
    is_mixed = "assert-create" in kinds and len(kinds) > 1
    require(not is_mixed, "A commit with assert-create can have no other requirement.")
    return "assert-create" in kinds


def create_by_commit(request: CommitTable, location: str, now_ms: int) -> Metadata:
    """Finish a staged creation."""
    updates = list(map(read_update, request.updates))
    version = next((one.value for one in updates if one.action == "upgrade-format-version"), 2)
    table = TableBuilder(empty_table(version, location, now_ms), now_ms)
    mark = _mark(updates)
    _apply(table, updates)
    return _finished(table, None)._replace(mark=mark)


def apply_commit(
    request: CommitTable, current: bytes, uri: str, now_ms: int, *, is_view: bool
) -> Metadata | None:
    """Check the requirements and apply the updates. Return None if they change nothing."""
    requirements = [read_requirement(one, is_view=is_view) for one in request.requirements or ()]
    updates = list(map(read_update, request.updates))
    mark = _mark(updates)
    with reading(uri):
        found = (
            ViewBuilder(msgspec.json.decode(current), now_ms)
            if is_view
            else read_table(current, now_ms)
        )
        if (
            mark
            and isinstance(found, TableBuilder)
            and _is_repeat(found, current, uri, updates, mark)
        ):
            return None
        for requirement in requirements:
            requirement.check(found.document)
        return _finished(found, uri)._replace(mark=mark) if _apply(found, updates) else None


@contextmanager
def reading(uri: str) -> Iterator[None]:
    """Stored schemas are not validated again for each request, but a client can overwrite a metadata file with anything."""
    try:
        yield
    except (
        LookupError,
        TypeError,
        AttributeError,
        RecursionError,
        UnicodeError,
        msgspec.DecodeError,
    ) as error:
        raise BadRequest(f"{uri} is not valid Iceberg metadata: {error!r}") from error


def read_table(data: bytes, now_ms: int) -> TableBuilder:
    """Open the current file of a table. Version 0.2.0 could register one with nulls that Java rejects."""
    document = without_nulls(msgspec.json.decode(data), shapes.Table)
    document["snapshots"] = [
        without_nulls(one, shapes.Snapshot) if None in one.values() else one
        for one in document.get("snapshots", ())
    ]
    return TableBuilder(document, now_ms)


def _mark(updates: list[Update]) -> str:
    """Return the first 23 characters of a UUID: 8 digits for the added snapshots, and 12 for all updates. Empty without any."""
    added = [one.value["snapshot-id"] for one in updates if one.action == "add-snapshot"]
    if not added:
        return ""
    first, rest = (
        sha256(msgspec.json.encode(one, order="sorted")).hexdigest() for one in (added, updates)
    )
    return f"{first[:8]}-{rest[:4]}-{rest[4:8]}-{rest[8:12]}"


def _is_repeat(
    table: TableBuilder, current: bytes, uri: str, updates: list[Update], mark: str
) -> bool:
    """Recognize a commit that a client or proxy sends again. A conflict would make the client delete committed files.

    The name of a metadata file has the mark of its commit. Without that proof, all that the commit asks for must be in effect.
    """
    names = [uri, *(one["metadata-file"] for one in table.document.get("metadata-log", ()))]
    if any(mark in name for name in names):
        return True
    for added in (one.value for one in updates if one.action == "add-snapshot"):
        stored = table.snapshots.get(added["snapshot-id"], {})
        summary = stored.get("summary") or {}
        is_equal = added | {"summary": summary} == stored | {"summary": summary}
        if not (is_equal and (added.get("summary") or {}).items() <= summary.items()):
            return False
    is_unmarked = not any(f"-{mark[:9]}" in name for name in names)
    rest = [
        one
        for one in updates
        if one.action != "add-snapshot" and not (is_unmarked and _is_passed(table, one))
    ]
    before, after = (read_table(current, table.now_ms) for _ in range(2))
    with suppress(BadRequest):
        _apply(after, rest)
        before.finish(None)
        after.finish(None)
        return before.document == after.document
    return False


def _is_passed(table: TableBuilder, update: Update) -> bool:
    """Return whether an update sets a branch to a snapshot that later commits have built on."""
    if update.action != "set-snapshot-ref":
        return False
    at = table.refs.get(update.value["ref-name"], {}).get("snapshot-id", -1)
    for _ in table.snapshots:  # Parents can form a cycle.
        at = table.snapshots.get(at, {}).get("parent-snapshot-id", -1)
        if at == update.value["snapshot-id"]:
            return True
    return False


def _apply(builder: Builder, updates: list[Update]) -> bool:
    is_changed = False
    for action, value in updates:
        method = getattr(builder, action.replace("-", "_"), None)
        if method is None:
            subject = builder.uuid_key.removesuffix("-uuid")
            raise BadRequest(f"The update {action} does not apply to a {subject}.")
        is_changed |= method(value)
    return is_changed


def _finished(builder: Builder, previous_uri: str | None) -> Metadata:
    obsolete = builder.finish(previous_uri)
    data = msgspec.json.encode(builder.document)
    require(
        len(data) <= METADATA_BYTES_MAX,
        f"The metadata would exceed {METADATA_BYTES_MAX:,} bytes. Expire old snapshots.",
    )
    return Metadata(data, builder.document["location"], builder.properties, obsolete)
