"""Operations on tables and views. Each has the permissions of its files, whatever its name.

A commit writes a metadata file under a unique name and then moves the table's pointer, provided that it has not moved meanwhile.
If it has, the requirements are checked again against the new metadata.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import uuid
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from objstore.iceberg.documents import CommitTable, CreateTable, CreateView, RegisterTable
from objstore.iceberg.errors import (
    AlreadyExists,
    BadRequest,
    CatalogError,
    CommitFailed,
    CommitStateUnknown,
    NoSuchTable,
    NoSuchView,
    NotFound,
)
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.metadata import commits
from objstore.iceberg.metadata.commits import METADATA_BYTES_MAX, Metadata
from objstore.iceberg.metadata.stored import served
from objstore.iceberg.names import TableName, folder_of, is_within, key_of, location_of
from objstore.iceberg.state import CatalogState, Table
from objstore.iceberg.store import CatalogStore, Contended
from objstore.model.errors import NoSuchKey, ObjstoreError

__all__ = ["LoadedTable", "Tables", "existing", "read_metadata", "same_table"]

COMMIT_ATTEMPTS_MAX: Final = 10
_INLINE_BYTES_MAX: Final = 256 * 1024
"""A larger metadata file is checked in a thread."""
_VERSION: Final = re.compile(r"/v?([0-9]{1,9})[-.][^/]*\Z")
_PATH_PROPERTIES: Final = (
    *("write.data.path", "write.metadata.path"),
    *("write.object-storage.path", "write.folder-storage.path"),
)


class LoadedTable(NamedTuple):
    """A pointer with the JSON of its metadata file."""

    table: Table
    document: bytes


class _Change(NamedTuple):
    """One table of a commit."""

    name: TableName
    before: Table | None
    after: LoadedTable
    obsolete: tuple[str, ...] = ()

    @property
    def is_empty(self) -> bool:
        return self.before == self.after.table


class _PointerMoved(Exception):
    """Another commit changed a table after its requirements were checked."""


class Tables:
    """Creates, loads, commits to and renames tables. A view is treated as a table without data files."""

    def __init__(self, store: CatalogStore) -> None:
        self._store = store

    async def find(self, files: BucketFiles, name: TableName) -> Table:
        """Return the pointer of a table that the caller may read."""
        table = await existing(files, await self._store.read(files), name)
        await files.require("GetObject", table.metadata)
        return table

    async def locate(
        self, files: BucketFiles, name: TableName, uri: str, *, is_staged: bool
    ) -> Table:
        """Return the pointer of the table with a location, whatever its name is now."""
        location = location_of(files.bucket.name, uri)
        if (table := (await self._store.read(files)).holder_of(location)) is not None:
            await files.require("GetObject", table.metadata)
            return table
        await files.require("PutObject" if is_staged else "GetObject", f"{location}/")
        if not is_staged:
            raise NoSuchTable(f"Table does not exist: {name}")
        return Table("", (location,))

    async def load(self, files: BucketFiles, name: TableName) -> LoadedTable:
        state = await self._store.read(files)
        while True:
            table = await existing(files, state, name)
            try:
                return LoadedTable(table, await read_metadata(files, table.metadata))
            except NotFound:
                # A purge or a later commit may have deleted the file.
                state = await self._store.read(files)
                if state.find(name) == table:
                    raise

    async def create(
        self,
        files: BucketFiles,
        name: TableName,
        request: CreateTable | CreateView,
        *,
        is_staged: bool = False,
    ) -> LoadedTable:
        """Create a table. A staged creation runs the same checks and writes nothing."""
        await files.require("PutObject", name.folder)
        state = await self._store.read(files)
        state.require_unused(name)
        location = (request.location or "").rstrip("/") or _new_location(files, name)
        now = files.services.clock.now()
        if isinstance(request, CreateView):
            created = await asyncio.to_thread(commits.create_view, request, location, now)
        else:
            created = await asyncio.to_thread(commits.create_table, request, location, now)
        change = _Change(name, None, _next_version(files, name, None, created))
        if is_staged:
            await _require_new_locations(files, change)
            await files.require("PutObject", change.after.table.metadata)
            state.with_table(name, change.after.table)
            return change.after
        try:
            await self._publish(files, state, [change])
        except _PointerMoved:
            raise AlreadyExists(f"{name.kind} already exists: {name}") from None
        return change.after

    async def register(
        self, files: BucketFiles, name: TableName, request: RegisterTable
    ) -> LoadedTable:
        await files.require("PutObject", name.folder)
        state = await self._store.read(files)
        replaced = state.find(name) if request.overwrite else None
        if replaced is None:
            state.require_unused(name)
        else:
            await files.require("DeleteObject", replaced.metadata)
        key = key_of(files.bucket.name, request.metadata_location)
        document = await read_metadata(files, key)
        found = await asyncio.to_thread(commits.registered, document, is_view=name.is_view)
        table = Table(key, _locations(files, None, found))
        if not is_within(key, table.locations[0]):
            raise BadRequest(f"The metadata file must be in its location {found.location}.")
        if replaced is not None and table.locations[0] in replaced.locations:
            table = Table(key, _locations(files, replaced, found))
        await files.require("PutObject", f"{table.locations[0]}/")

        def change(state: CatalogState) -> CatalogState:
            present = state.find(name)
            if present is not None and (
                replaced is None or present.locations != replaced.locations
            ):
                raise AlreadyExists(f"{name.kind} already exists: {name}")
            return state.with_table(name, table)

        await self._store.change(files, change)
        return LoadedTable(table, document)

    async def rename(self, files: BucketFiles, source: TableName, target: TableName) -> None:
        """Change the name. The files stay where they are."""
        seen = await existing(files, await self._store.read(files), source)
        await files.require("DeleteObject", seen.metadata)
        await files.require("PutObject", target.folder)

        def change(state: CatalogState) -> CatalogState:
            table = same_table(state, source, seen)
            for taken in (target, target._replace(is_view=not target.is_view)):
                if state.find(taken) is not None:
                    raise AlreadyExists(
                        f"Cannot rename {source} to {target}. {taken.kind} already exists"
                    )
            return state.without_table(source).with_table(target, table)

        await self._store.change(files, change)

    async def commit(
        self, files: BucketFiles, requests: Mapping[TableName, CommitTable]
    ) -> list[LoadedTable]:
        """Apply the changes of one or more tables atomically."""
        for _ in range(COMMIT_ATTEMPTS_MAX):
            state = await self._store.read(files)
            try:
                changes = [await self._prepare(files, state, *one) for one in requests.items()]
                await self._publish(files, state, changes)
            except _PointerMoved:
                continue
            except Contended as error:
                raise CommitFailed(error.message) from error
            for change in changes:
                await _discard(files, _obsolete_keys(files, change))
            return [change.after for change in changes]
        raise CommitFailed("Other writers keep changing the table. Try again.")

    async def _prepare(
        self, files: BucketFiles, state: CatalogState, name: TableName, request: CommitTable
    ) -> _Change:
        now = files.services.clock.now()
        if commits.is_creation(request) and not name.is_view and state.find(name) is None:
            await files.require("PutObject", name.folder)
            state.require_unused(name)
            location = _new_location(files, name)
            created = await asyncio.to_thread(commits.create_by_commit, request, location, now)
            return _Change(name, None, _next_version(files, name, None, created))
        before = await existing(files, state, name)
        # Also for a commit that changes nothing, or that moves the table elsewhere.
        await files.require("PutObject", before.metadata)
        uri = files.uri(before.metadata)
        try:
            current = await read_metadata(files, before.metadata)
        except NotFound:
            if (await self._store.read(files)).find(name) != before:
                raise _PointerMoved from None
            raise
        result = await asyncio.to_thread(
            commits.apply_commit, request, current, uri, now, is_view=name.is_view
        )
        if result is None:
            return _Change(name, before, LoadedTable(before, current))
        after = _next_version(files, name, before, result)
        is_moved = after.table.locations[0] not in before.locations
        if is_moved and not any(one.get("action") == "set-location" for one in request.updates):
            # The client that overwrote the file would move the table with this caller's permissions.
            raise BadRequest(
                f"{uri} was overwritten, and names a location that is not the table's: {result.location}. "
                "Restore the file, or set the table's location."
            )
        return _Change(name, before, after, result.obsolete)

    async def _publish(
        self, files: BucketFiles, seen: CatalogState, changes: Sequence[_Change]
    ) -> None:
        """Write the metadata files and move the pointers. If that certainly fails, delete the files again."""

        def change(state: CatalogState) -> CatalogState:
            for one in changes:
                if state.find(one.name) != one.before:
                    raise _PointerMoved
                state = state.with_table(one.name, one.after.table)
            return state

        for one in changes:
            await _require_new_locations(files, one)
        change(seen)  # Reject an overlapping location before anything is written to it.
        written: list[str] = []
        try:
            for table, document in (one.after for one in changes if not one.is_empty):
                await files.write(table.metadata, document)
                written.append(table.metadata)
            if written:
                await self._store.change(files, change)
        except CommitStateUnknown:
            raise
        except (CatalogError, ObjstoreError, _PointerMoved):
            await _discard(files, written)
            raise


async def existing(files: BucketFiles, state: CatalogState, name: TableName) -> Table:
    """Return a table's pointer. As in S3, only a caller who may list a name learns that it is missing."""
    if state.find(name) is None and not files.may_list(name.folder):
        await files.require("ListObjectsV2", folder_of(name.namespace))
    return state.table(name)


def same_table(state: CatalogState, name: TableName, authorized: Table) -> Table:
    """Return the current pointer, unless the name now belongs to another table than the one that was authorized."""
    table = state.table(name)
    if not set(authorized.locations) <= set(table.locations):
        error = NoSuchView if name.is_view else NoSuchTable
        raise error(f"{name.kind} does not exist: {name} has just been replaced.")
    return table


async def read_metadata(files: BucketFiles, key: str, *, as_server: bool = False) -> bytes:
    try:
        data = await files.read(key, METADATA_BYTES_MAX, as_server=as_server)
    except NoSuchKey:
        raise NotFound(f"Location does not exist: {files.uri(key)}") from None
    if len(data) > _INLINE_BYTES_MAX:
        return await asyncio.to_thread(served, data, files.uri(key))
    return served(data, files.uri(key))


async def _require_new_locations(files: BucketFiles, change: _Change) -> None:
    """Writing the metadata file does not authorize the location, because `write.metadata.path` can put the file elsewhere."""
    for location in change.after.table.locations:
        if change.before is None or location not in change.before.locations:
            await files.require("PutObject", f"{location}/")


def _new_location(files: BucketFiles, name: TableName) -> str:
    """The random part keeps a new table apart from a dropped or renamed one of the same name."""
    return files.uri(name.folder + secrets.token_hex(6))


def _locations(files: BucketFiles, before: Table | None, found: Metadata) -> tuple[str, ...]:
    bucket, earlier = files.bucket.name, () if before is None else before.locations
    locations = tuple(dict.fromkeys((location_of(bucket, found.location), *earlier)))
    for name in _PATH_PROPERTIES:
        path = found.properties.get(name)
        if path and not any(is_within(key_of(bucket, path), one) for one in locations):
            raise BadRequest(f"The property {name} must be within the location {found.location}.")
    return locations


def _next_version(
    files: BucketFiles, name: TableName, before: Table | None, found: Metadata
) -> LoadedTable:
    # A view needs no file in an earlier location, and Trino moves it with every replacement.
    locations = _locations(files, None if name.is_view else before, found)
    previous = None if before is None else _VERSION.search(before.metadata)
    number = 0 if previous is None else int(previous[1]) + 1
    path = found.properties.get("write.metadata.path")
    folder = key_of(files.bucket.name, path) if path else f"{locations[0]}/metadata"
    key = f"{folder}/{number:05d}-{found.mark}{str(uuid.uuid4())[len(found.mark) :]}.metadata.json"
    return LoadedTable(Table(key, locations), found.document)


def _obsolete_keys(files: BucketFiles, change: _Change) -> Iterable[str]:
    """A registered table's log can name any file, so only the table's own metadata files are deleted."""
    for uri in change.obsolete:
        with suppress(BadRequest):
            key = key_of(files.bucket.name, uri)
            is_own = any(is_within(key, one) for one in change.after.table.locations)
            if is_own and ".metadata.json" in key:
                yield key


async def _discard(files: BucketFiles, keys: Iterable[str]) -> None:
    """Delete files that no table refers to. A failure only leaves them behind."""
    with suppress(CatalogError, ObjstoreError):
        for key in keys:
            await files.delete(key)
