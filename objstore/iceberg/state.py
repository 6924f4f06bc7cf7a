"""The content of the catalog object: the namespaces and table pointers of one warehouse (`docs/formats/iceberg.md`).

A state is immutable, because requests share it through a cache. Each change returns a new one or raises the protocol's error.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from objstore.iceberg.errors import (
    AlreadyExists,
    BadRequest,
    CatalogError,
    NamespaceNotEmpty,
    NoSuchNamespace,
    NoSuchTable,
    NoSuchView,
)
from objstore.iceberg.names import SEPARATOR, Namespace, TableName, is_within, location_of, uri_of
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY

__all__ = ["STATE_BYTES_MAX", "CatalogState", "Table", "decode_state", "encode_state"]

FORMAT: Final = 1
FORMAT_WITH_VIEWS: Final = 2
"""Older releases reject it. They would otherwise drop the views with their next change."""
TABLES_MAX: Final = 10_000
"""Every commit rewrites all pointers, at about 150 bytes each."""
NAMESPACES_MAX: Final = 2_000
PROPERTIES_BYTES_MAX: Final = 16 * 1024
LOCATIONS_MAX: Final = 4
"""They all have to fit into the session token of vended credentials."""
STATE_BYTES_MAX: Final = 8 * 1024 * 1024


class Table(Struct, frozen=True, array_like=True, gc=False):
    """The pointer to a table or a view."""

    metadata: str
    """The key of the current metadata file."""
    locations: tuple[str, ...]
    """The current location, then earlier ones, which can still hold files of the table."""


class NamespaceEntry(Struct, frozen=True, omit_defaults=True):
    """A namespace with its tables and views."""

    properties: dict[str, str] = {}
    tables: dict[str, Table] = {}
    views: dict[str, Table] = {}

    def of_kind(self, *, is_view: bool) -> dict[str, Table]:
        return self.views if is_view else self.tables


class CatalogState(Struct, frozen=True):
    """All namespaces and tables of a warehouse."""

    format: int
    bucket: str
    change_id: str = ""
    """Random, so that no two writes have the same ETag."""
    namespaces: dict[str, NamespaceEntry] = {}
    purging: dict[str, tuple[str, ...]] = {}
    """The locations of dropped tables whose files are still being deleted, with the levels of each table's name."""

    @classmethod
    def empty(cls, bucket: str) -> CatalogState:
        return cls(FORMAT, bucket)

    def namespace(self, levels: Namespace) -> NamespaceEntry:
        found = self.namespaces.get(SEPARATOR.join(levels))
        if found is None:
            raise NoSuchNamespace(f"Namespace does not exist: {'.'.join(levels)}")
        return found

    def all_namespaces(self) -> Iterator[Namespace]:
        return (tuple(name.split(SEPARATOR)) for name in self.namespaces)

    def children(self, parent: Namespace) -> list[Namespace]:
        return sorted(levels for levels in self.all_namespaces() if levels[:-1] == parent)

    def find(self, name: TableName) -> Table | None:
        entry = self.namespaces.get(SEPARATOR.join(name.namespace))
        return None if entry is None else entry.of_kind(is_view=name.is_view).get(name.name)

    def table(self, name: TableName) -> Table:
        if (found := self.find(name)) is None:
            error = NoSuchView if name.is_view else NoSuchTable
            raise error(f"{name.kind} does not exist: {name}")
        return found

    @property
    def tables_count(self) -> int:
        return sum(len(entry.tables) + len(entry.views) for entry in self.namespaces.values())

    @property
    def has_views(self) -> bool:
        return any(entry.views for entry in self.namespaces.values())

    def with_namespace(self, levels: Namespace, properties: Mapping[str, str]) -> CatalogState:
        """Add a namespace and its missing ancestors."""
        if SEPARATOR.join(levels) in self.namespaces:
            raise AlreadyExists(f"Namespace already exists: {'.'.join(levels)}")
        names = (SEPARATOR.join(levels[: depth + 1]) for depth in range(len(levels)))
        namespaces = dict.fromkeys(names, NamespaceEntry()) | self.namespaces
        if len(namespaces) > NAMESPACES_MAX:
            raise BadRequest(f"A warehouse can have up to {NAMESPACES_MAX:,} namespaces.")
        return replace(self, namespaces=namespaces).with_properties(levels, properties)

    def with_properties(self, levels: Namespace, properties: Mapping[str, str]) -> CatalogState:
        if len(msgspec.json.encode(properties)) > PROPERTIES_BYTES_MAX:
            raise BadRequest(
                f"The properties of a namespace can take up to {PROPERTIES_BYTES_MAX:,} bytes."
            )
        return self._with(levels, replace(self.namespace(levels), properties=dict(properties)))

    def without_namespace(self, levels: Namespace) -> CatalogState:
        entry = self.namespace(levels)
        if entry.tables or entry.views or self.children(levels):
            raise NamespaceNotEmpty(f"Namespace {'.'.join(levels)} is not empty.")
        namespaces = dict(self.namespaces)
        del namespaces[SEPARATOR.join(levels)]
        return replace(self, namespaces=namespaces)

    def require_unused(self, name: TableName) -> None:
        self.namespace(name.namespace)
        if self.find(name) is not None:
            raise AlreadyExists(f"{name.kind} already exists: {name}")
        if self.find(other := name._replace(is_view=not name.is_view)) is not None:
            raise AlreadyExists(f"{other.kind} with same name already exists: {name}")

    def with_table(self, name: TableName, table: Table) -> CatalogState:
        """Add a table or a view, or move its pointer."""
        if (present := self.find(name)) is None:
            self.require_unused(name)
            if self.tables_count >= TABLES_MAX:
                raise BadRequest(f"A warehouse can have up to {TABLES_MAX:,} tables and views.")
        if len(table.locations) > LOCATIONS_MAX:
            raise BadRequest(f"A table can have up to {LOCATIONS_MAX} locations in its lifetime.")
        for location in table.locations:
            if present is None or location not in present.locations:
                self._require_free(location, present)
        return self._with_pointer(name, table)

    def without_table(self, name: TableName) -> CatalogState:
        self.table(name)
        return self._with_pointer(name, None)

    def _with_pointer(self, name: TableName, table: Table | None) -> CatalogState:
        entry = self.namespace(name.namespace)
        pointers = dict(entry.of_kind(is_view=name.is_view))
        if table is None:
            del pointers[name.name]
        else:
            pointers[name.name] = table
        field = "views" if name.is_view else "tables"
        return self._with(name.namespace, replace(entry, **{field: pointers}))

    def purges_of(self, name: TableName) -> list[str]:
        levels = (*name.namespace, name.name)
        return [
            location
            for location, owner in self.purging.items()
            if owner == levels and not name.is_view
        ]

    def with_purges(self, name: TableName, locations: tuple[str, ...]) -> CatalogState:
        added = dict.fromkeys(locations, (*name.namespace, name.name))
        return replace(self, purging=self.purging | added)

    def without_purges(self, locations: list[str]) -> CatalogState:
        return replace(self, purging={k: v for k, v in self.purging.items() if k not in locations})

    def _with(self, levels: Namespace, entry: NamespaceEntry) -> CatalogState:
        return replace(self, namespaces=self.namespaces | {SEPARATOR.join(levels): entry})

    def holder_of(self, key: str) -> Table | None:
        """Return the table or view in whose locations a key lies."""
        pointers = self._pointers()
        return next((t for t in pointers if any(is_within(key, one) for one in t.locations)), None)

    def _pointers(self) -> Iterator[Table]:
        for entry in self.namespaces.values():
            yield from entry.tables.values()
            yield from entry.views.values()

    def _locations(self, other_than: Table | None = None) -> Iterator[str]:
        yield from self.purging
        for table in self._pointers():
            if table is not other_than:
                yield from table.locations

    def _require_free(self, location: str, owner: Table | None) -> None:
        """Otherwise the credentials or the purge of one table would reach the files of another."""
        for used in self._locations(owner):
            if is_within(location, used) or is_within(used, location):
                # The caller may have no permission to list the folders below its location.
                shared = uri_of(self.bucket, min(location, used, key=len))
                user = "an unfinished purge" if used in self.purging else "another table or view"
                raise BadRequest(
                    f"The location {uri_of(self.bucket, location)} overlaps that of {user} in {shared}. "
                    "Each table needs a folder of its own."
                )

    def validate(self) -> None:
        """Check a state that this catalog may not have written."""
        for location in self._locations():
            location_of(self.bucket, uri_of(self.bucket, location))


_DECODER: Final = msgspec.json.Decoder(CatalogState)


def encode_state(state: CatalogState, change_id: str) -> bytes:
    number = FORMAT_WITH_VIEWS if state.has_views else FORMAT
    data = msgspec.json.encode(replace(state, format=number, change_id=change_id))
    if len(data) > STATE_BYTES_MAX:
        raise BadRequest(
            f"The catalog of a warehouse can take up to {STATE_BYTES_MAX:,} bytes. "
            "Drop tables or namespace properties, or use another warehouse."
        )
    return data


def decode_state(data: bytes, bucket: str) -> CatalogState:
    where = uri_of(bucket, ICEBERG_CATALOG_KEY.decode())
    try:
        state = _DECODER.decode(data)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise CatalogError(f"{where} is not an Iceberg catalog of objstore.") from error
    if state.format not in {FORMAT, FORMAT_WITH_VIEWS}:
        raise CatalogError(f"{where} has format {state.format}, which needs a newer release.")
    if state.bucket != bucket:
        raise CatalogError(f"{where} describes the tables of another bucket, {state.bucket}.")
    return replace(state, format=FORMAT)
