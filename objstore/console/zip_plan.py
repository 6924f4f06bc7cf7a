"""The plan of a ZIP download: an entry for each selected object, and a report of the objects that cannot be included."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.principal import AdminPrincipal, denial
from objstore.console.object_search import folded, key_contains
from objstore.console.zip_stream import Entry, SafeNames
from objstore.metadata.catalog import Catalog
from objstore.model.encryption import EncryptionMode
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.syntax.uris import encode_key
from objstore.service.access.permits import FindVersion
from objstore.service.objects.listing import scan_objects

__all__ = ["Member", "Omitted", "Selection", "ZipPlan", "ZipPlanner"]

_OBJECTS_MAX: Final = 100_000
"""The plan stays in memory until the download ends."""
_PAGE_ROWS: Final = 1000
_CONCURRENT_LOOKUPS: Final = 50
_READ: Final = "s3:GetObject"
_DENIED: Final = "AccessDenied"
_NEEDS_KEY: Final = "CustomerKeyRequired"
_REPORT_NAME: Final = "OMITTED-OBJECTS.txt"


class Selection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The objects to download."""

    bucket: str
    keys: list[str] = []
    """Exact keys, even if they end in a slash."""
    folders: list[str] = []
    """Prefixes. Each stands for all keys that start with it."""
    contains: str = ""
    """Limits `folders` to the keys that a search for this text finds."""
    base: str = ""
    """The folder that entry names are relative to."""


class Member(NamedTuple):
    """An entry of the archive and the object that it is read from."""

    key: ObjectKey
    etag: str
    entry: Entry


class Omitted(NamedTuple):
    """A selected object that cannot be read, with the S3 error code."""

    key: bytes
    code: str


class ZipPlan(NamedTuple):
    """Everything that determines the length of the archive."""

    members: list[Member]
    omitted: list[Omitted]
    report: tuple[Entry, bytes] | None
    """The text file that lists `omitted`, if there are any."""


class _Listed(NamedTuple):
    key: bytes
    modified: int
    etag: str
    size: int
    needs_key: bool
    """Encrypted with SSE-C, which the console cannot read."""


class ZipPlanner:
    """Resolves selections. Objects are authorized before they count, because the archive's length reveals their sizes."""

    def __init__(self, catalog: Catalog, find_version: FindVersion) -> None:
        self._catalog = catalog
        self._find_version = find_version

    async def plan(
        self, principal: AdminPrincipal, bucket: BucketRecord, selection: Selection
    ) -> ZipPlan:
        """Return the plan. Raises `ConsoleError` if every object would be omitted."""
        names = SafeNames()
        members: list[Member] = []
        omitted: list[Omitted] = []
        base = selection.base if selection.base.endswith("/") else ""
        async for row in self._rows(principal, bucket, selection):
            if isinstance(row, Omitted):
                omitted.append(row)
            elif row.needs_key and not _is_folder_marker(row):
                omitted.append(Omitted(row.key, _NEEDS_KEY))
            else:
                path = row.key.decode("utf-8", "replace").removeprefix(base)
                name = names.directory(path) if _is_folder_marker(row) else names.name(path)
                if name is not None:
                    entry = Entry(name, row.size, Instant(row.modified))
                    members.append(Member(ObjectKey(row.key), row.etag, entry))
            if len(members) + len(omitted) > _OBJECTS_MAX:
                message = f"A ZIP download is limited to {_OBJECTS_MAX:,} objects. Select fewer, or use an S3 client."
                raise ConsoleError(413, "TooManyObjects", message)
        if not omitted:
            return ZipPlan(members, omitted, None)
        if not members:
            if any(one.code == _DENIED for one in omitted):
                raise denial(_READ)
            if any(one.code == _NEEDS_KEY for one in omitted):
                message = "The selected objects are encrypted with a customer key (SSE-C). Download them with an S3 client."
                raise ConsoleError(400, _NEEDS_KEY, message)
            raise ConsoleError(404, "NoSuchKey", "The selected objects do not exist.")
        text = _report(omitted)
        entry = Entry(names.name(_REPORT_NAME), len(text), principal.now)
        return ZipPlan(members, omitted, (entry, text))

    async def _rows(
        self, principal: AdminPrincipal, bucket: BucketRecord, selection: Selection
    ) -> AsyncIterator[_Listed | Omitted]:
        for key in selection.keys:
            yield await self._find(principal, bucket, key.encode())
        for prefix in selection.folders:
            principal.require("ListObjectsV2", bucket, query={"list-type": "2", "prefix": prefix})
            async for row in self._below(bucket, prefix.encode(), folded(selection.contains)):
                if _is_folder_marker(row) or await self._may_read(principal, bucket, row.key):
                    yield row
                else:
                    yield Omitted(row.key, _DENIED)

    async def _find(
        self, principal: AdminPrincipal, bucket: BucketRecord, key: bytes
    ) -> _Listed | Omitted:
        if not await self._may_read(principal, bucket, key):
            return Omitted(key, _DENIED)
        version = (await self._catalog.find(bucket, ObjectKey(key))).version
        if version is None or version.is_delete_marker:
            return Omitted(key, "NoSuchKey")
        return _Listed(key, version.last_modified, version.etag, version.size, _needs_key(version))

    async def _below(
        self, bucket: BucketRecord, prefix: bytes, word: str
    ) -> AsyncIterator[_Listed]:
        async for page in scan_objects(self._catalog, bucket, prefix, _PAGE_ROWS):
            rows = [row for row in page if key_contains(row[0], len(prefix), word)]
            for start in range(0, len(rows), _CONCURRENT_LOOKUPS):
                batch = rows[start : start + _CONCURRENT_LOOKUPS]
                # The listing index does not say how an object is encrypted.
                lookups = (self._find_version(bucket, ObjectKey(row[0]), None) for row in batch)
                for row, version in zip(batch, await asyncio.gather(*lookups), strict=True):
                    yield _Listed(*row[:4], _needs_key(version))

    async def _may_read(self, principal: AdminPrincipal, bucket: BucketRecord, key: bytes) -> bool:
        return await principal.may_on_object(_READ, bucket, key, self._find_version)


def _needs_key(version: ObjectVersion | None) -> bool:
    encryption = None if version is None else version.encryption
    return encryption is not None and encryption.mode is EncryptionMode.CUSTOMER


def _is_folder_marker(row: _Listed) -> bool:
    return row.key.endswith(b"/") and row.size == 0


def _report(omitted: list[Omitted]) -> bytes:
    lines = (f"{one.code}\t{encode_key(ObjectKey(one.key))}\n" for one in omitted)
    heading = (
        "These objects could not be read and are not in this archive. Keys are URL-encoded.\n\n"
    )
    return (heading + "".join(lines)).encode()
