"""The walk from a table's metadata in a bucket snapshot to all files that it refers to.

The files of branches and tags must exist. Those that only earlier table snapshots use are restored if that is possible.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final

import msgspec

from objstore.iceberg.avro import listed_files
from objstore.iceberg.errors import CatalogError, NotFound, translated
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.metadata.commits import reading
from objstore.iceberg.names import is_within
from objstore.iceberg.state import Table
from objstore.iceberg.tables import read_metadata
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.service.snapshots.registry import view_of

__all__ = ["Incomplete", "Lost", "References"]

_FILE_BYTES_MAX: Final = 64 * 1024 * 1024
_BATCH: Final = 64
_SEEN_MAX: Final = 100_000
"""Beyond this, a manifest that several table snapshots share is read again."""
_OVERWRITTEN: Final = (
    "It was overwritten after the snapshot, and another table may use the new content. "
    "If none does, restore that key from the snapshot first."
)
_URI: Final = re.compile(r"s3[an]?://([^/]+)/(.+)", re.DOTALL)

Lost = dict[bytes, int]
"""Files outside the table's locations that were deleted since the bucket snapshot: their keys and sizes."""


class Incomplete(Exception):
    """A file that the table needs is missing, or cannot be checked."""


@dataclass
class References:
    """Checks the files after the table's locations are restored. It holds one manifest list and one manifest at a time."""

    files: BucketFiles
    find_bucket: Callable[[str], Awaitable[BucketRecord | None]]
    table: Table
    snapshot: int
    is_dry_run: bool
    allows_incomplete: bool
    _seen: set[str] = field(default_factory=set)

    async def walk(self) -> AsyncIterator[Lost]:
        """Yield after each small step. Raises `Incomplete`."""
        old = replace(self.files, bucket=view_of(self.files.bucket, self.snapshot))
        roots = await asyncio.to_thread(_roots, await read_metadata(old, self.table.metadata))
        for is_needed, depth, uris in roots:
            async for lost in self._follow(
                ((uri, None) for uri in uris),
                depth,
                is_needed=is_needed and not self.allows_incomplete,
            ):
                yield lost

    async def _follow(
        self, uris: Iterator[tuple[str, int | None]], depth: int, *, is_needed: bool
    ) -> AsyncIterator[Lost]:
        """`depth` is 2 for manifest lists, 1 for manifests, and 0 for files that refer to no others."""
        while batch := await asyncio.to_thread(list, islice(uris, _BATCH)):
            for uri, size in (one for one in batch if one[0] not in self._seen):
                lost: Lost = {}
                with _checking(uri, is_needed=is_needed):
                    source, key = await self._locate(
                        uri, size, lost, is_used=is_needed or depth > 0
                    )
                    yield lost
                    if depth:
                        if len(self._seen) < _SEEN_MAX:
                            self._seen.add(uri)
                        paths = listed_files(await source.read(key, _FILE_BYTES_MAX))
                        async for lost in self._follow(paths, depth - 1, is_needed=is_needed):
                            yield lost
            yield {}

    async def _locate(
        self, uri: str, size: int | None, lost: Lost, *, is_used: bool
    ) -> tuple[BucketFiles, str]:
        """Return where a file can be read, and add it to `lost` if it must be restored. Raises `CatalogError`."""
        files, named = self.files, _URI.fullmatch(uri)
        if (
            named is None
            or (
                bucket := files.bucket
                if named[1] == files.bucket.name
                else await self.find_bucket(named[1])
            )
            is None
        ):
            raise NotFound("It is not in this store.")
        key, is_here = named[2], bucket is files.bucket
        is_own = is_here and any(is_within(key, one) for one in self.table.locations)
        if is_own and not is_used:
            return files, key
        files = replace(files, bucket=bucket)
        if not is_own:
            await files.require("GetObject", key)
        old = replace(files, bucket=view_of(bucket, self.snapshot))
        now = await _version(files, key)
        is_kept = (
            is_here and key.encode() != ICEBERG_CATALOG_KEY and (self.is_dry_run or not is_own)
        )
        if is_kept and (then := await _version(old, key)):
            if not is_own and now is None:
                await files.require("PutObject", key)
                lost[key.encode()] = then.size
            elif not is_own and now and now.etag != then.etag:
                raise NotFound(_OVERWRITTEN)
            return old, key
        if now is None or (not is_own and size not in (None, now.size)):
            cause = "does not exist" if now is None else "does not have the size in the manifest"
            raise NotFound(f"It {cause}, and cannot be restored from the snapshot.")
        return files, key


def _roots(document: bytes) -> list[tuple[bool, int, list[str]]]:
    """Return the files that metadata names, in groups: whether they are needed, and their depth. The needed ones are first."""
    with reading("The metadata file"):
        table = msgspec.json.decode(document)
        heads = {one["snapshot-id"] for one in (table.get("refs") or {}).values()}
        heads.add(table.get("current-snapshot-id"))
        roots = [
            (
                one["snapshot-id"] in heads,
                *(
                    (2, [one["manifest-list"]])
                    if one.get("manifest-list")
                    else (1, one["manifests"])
                ),
            )
            for one in table.get("snapshots") or ()
        ]
        statistics = (
            one for name in ("statistics", "partition-statistics") for one in table.get(name) or ()
        )
        roots.append((False, 0, [one["statistics-path"] for one in statistics]))
        return msgspec.convert(
            sorted(roots, key=lambda one: not one[0]), list[tuple[bool, int, list[str]]]
        )


async def _version(files: BucketFiles, key: str) -> ObjectVersion | None:
    found = await files.services.find_version(files.bucket, ObjectKey(key.encode()), None)
    return None if found is None or found.is_delete_marker else found


@contextmanager
def _checking(uri: str, *, is_needed: bool) -> Iterator[None]:
    try:
        yield
    except Unavailable:
        raise
    except (CatalogError, ObjstoreError) as error:
        if is_needed:
            cause = error if isinstance(error, CatalogError) else translated(error)
            raise Incomplete(f"The table needs {uri[:2000]}. {cause.message}") from error
