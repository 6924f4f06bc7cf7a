"""Dropping a table, and purging its files with the caller's permissions.

The change that drops a table also reserves its locations until the purge has finished. No new table can lose files to it, and
the same request continues a purge that was interrupted.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Final

import msgspec

from objstore.iceberg.errors import BadRequest, CatalogError, CommitFailed, NotFound, translated
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.names import TableName
from objstore.iceberg.state import CatalogState, Table
from objstore.iceberg.store import CatalogStore
from objstore.iceberg.tables import existing, read_metadata, same_table
from objstore.model.errors import ObjstoreError
from objstore.runtime.tasks import gather

__all__ = ["drop_table"]

_CONCURRENT_DELETES: Final = 64


class _Properties(msgspec.Struct):
    properties: dict[str, object] | None = None


async def drop_table(
    store: CatalogStore, files: BucketFiles, name: TableName, *, purges: bool
) -> None:
    """Drop a table. If it is already dropped, continue its purge, or abandon it if `purges` is false."""
    files = replace(files, is_dropping=True)
    state = await store.read(files)
    if state.find(name) is None and (locations := state.purges_of(name)):
        for location in locations:
            await files.require("DeleteObject", f"{location}/")
    else:
        locations = await _drop(store, files, state, name, purges=purges)
    if not locations:
        return
    try:
        for location in locations if purges else ():
            await _purge(store, files, location)
        await store.change(files, lambda state: state.without_purges(locations))
    except (CatalogError, ObjstoreError) as error:
        cause = error if isinstance(error, CatalogError) else translated(error)
        raise type(cause)(
            f"The table {name} is dropped, but its purge is unfinished. Repeat the request to continue. {cause.message}"
        ) from error


async def _drop(
    store: CatalogStore, files: BucketFiles, state: CatalogState, name: TableName, *, purges: bool
) -> list[str]:
    """Return the locations to purge."""
    seen = await existing(files, state, name)
    await files.require("DeleteObject", seen.metadata)
    for location in seen.locations if purges else ():
        await files.require("ListObjectsV2", f"{location}/")
    if purges:
        await _require_gc_enabled(files, name, seen)

    def change(state: CatalogState) -> CatalogState:
        table = same_table(state, name, seen)
        if purges and table != seen:
            raise CommitFailed(
                f"A commit has just changed {name}, perhaps its gc.enabled. Try again."
            )
        return state.without_table(name).with_purges(name, table.locations if purges else ())

    before = await store.change(files, change)
    if name.is_view:
        # As in Java's JDBC catalog. No engine removes the orphan files of a view, and dbt drops views in every run.
        with suppress(CatalogError, ObjstoreError):
            await _require_gc_enabled(files, name, before.table(name))
            await files.delete(before.table(name).metadata)
    return list(before.table(name).locations) if purges else []


async def _require_gc_enabled(files: BucketFiles, name: TableName, table: Table) -> None:
    """Raise unless the metadata shows that the table's files may be deleted."""
    try:
        document = await read_metadata(files, table.metadata, as_server=True)
        found = msgspec.json.decode(document, type=_Properties)
    except (NotFound, BadRequest, msgspec.DecodeError, UnicodeError, RecursionError):
        raise BadRequest(
            f"The metadata file of {name} is lost or damaged, so it is unknown whether gc.enabled allows a purge. "
            "Drop the table without a purge, and delete its files with an S3 client."
        ) from None
    if str((found.properties or {}).get("gc.enabled", "true")).lower() != "true":
        raise BadRequest(
            f"The table {name} has gc.enabled=false, so other tables may use its files. "
            "Drop it without a purge, or remove the property first."
        )


async def _purge(store: CatalogStore, files: BucketFiles, location: str) -> None:
    after = ""
    while keys := await files.keys(f"{location}/", after):
        if location not in (await store.read(files)).purging:
            return  # Another request has finished the purge, so these may be the files of a new table.
        for start in range(0, len(keys), _CONCURRENT_DELETES):
            await gather(map(files.delete, keys[start : start + _CONCURRENT_DELETES]))
        after = keys[-1]
