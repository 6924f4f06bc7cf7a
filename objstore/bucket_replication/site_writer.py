"""The writer for a bucket of another objstore site. Merges commute, so small changes travel in batches and in any order."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from objstore.bucket_replication.transfer import Item, object_headers
from objstore.bucket_replication.writer import Writer, is_outage
from objstore.model.buckets.replication import is_small
from objstore.model.buckets.warehouse import FOLLOWS, REPLICA_OF, stamp_of
from objstore.model.checksums.algorithms import Checksum, ChecksumType
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.merge import NO_ORIGIN, NO_STAMPS, Provenance
from objstore.model.object_lock import ObjectLock, Retention, RetentionMode
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.s3.objects.merge import merge_headers
from objstore.s3.objects.merge_batch import (
    EntryKind,
    MergeEntry,
)
from objstore.s3.objects.metadata import literal_words
from objstore.service.object_data.encryption import shown_checksum

__all__ = ["SiteWriter"]

_BODY_BYTES_MAX: Final = 2 * 1024 * 1024
"""The bodies in one request."""
_ENDED: Final = Retention(RetentionMode.GOVERNANCE, Instant(0))


class SiteWriter(Writer):
    """Sends versions with their IDs, dates and stamps."""

    repeats = 3

    async def probe(self) -> None:
        await self._client.merge_versions(self._remote, ())

    async def send(self, items: Sequence[Item]) -> None:
        """First offer the tags and lock of what the destination may have, then send the data that it lacks."""
        await self._release_locks([item for item in items if item.is_delete])
        offered = [item for item in items if _is_offered(item)]
        await self._offer(offered)
        left = [item for item in items if not item.is_done]
        group: list[Item] = []
        size = 0
        for item in left:
            if is_small(item.version):
                group.append(item)
                size += item.version.size
            if size >= _BODY_BYTES_MAX:
                await self._send_small(group)
                group, size = [], 0
        await self._send_small(group)
        await self._each([item for item in left if not item.is_done], self._send_large)

    async def send_catalog(self, item: Item, follows: str) -> None:
        """Send the catalog object of a warehouse. It gets the destination's default retention."""
        stamp = stamp_of(self._uploader.bucket, item.version)
        user = tuple((dict(item.version.user) | {REPLICA_OF: stamp, FOLLOWS: follows}).items())
        item.version = replace(item.version, user=user, lock=None, tags=())
        kind = EntryKind.FIRST_CATALOG if item.may_create else EntryKind.CATALOG
        try:
            entry = await self._read_entry(item)
            if entry.checksum and entry.checksum.type is ChecksumType.COMPOSITE:
                entry = replace(entry, checksum=None)
            await self._post([(item, replace(entry, kind=kind))])
        except ObjstoreError as error:
            item.finish(f"the source cannot be read: {error}")
        except OutboundError as error:
            if error.retryable or is_outage(error):
                raise
            is_old = error.status == 400 and "catalog" in str(error)
            item.finish("the destination is an older objstore; upgrade it" if is_old else error)

    async def _release_locks(self, deletions: Sequence[Item]) -> None:
        """Send the last lock changes of deleted versions. If one is rejected, the deletion then reports the lock."""
        entries = [
            _entry(item, EntryKind.UPDATE)
            for item in deletions
            if (stamps := (item.version.origin or NO_ORIGIN).stamps).retention or stamps.legal_hold
        ]
        if entries:
            await self._client.merge_versions(self._remote, entries)

    async def _send_small(self, items: Sequence[Item]) -> None:
        entries = []
        async with self._slots:
            for item in items:
                try:
                    entries.append((item, _deletion_entry(item) or await self._read_entry(item)))
                except ObjstoreError as error:
                    item.finish(f"the source cannot be read: {error}")
            await self._post(entries)

    async def _offer(self, items: Sequence[Item]) -> None:
        """The checksum lets the destination check that its version with this ID is a copy."""
        entries = []
        for item in items:
            version, key = item.version, None
            try:
                if version.encryption is not None:
                    key = await self._uploader.source.key_of(version)
                checksum = shown_checksum(version.checksum, key)
                entries.append((item, _entry(item, EntryKind.UPDATE, checksum=checksum)))
            except ObjstoreError as error:
                item.finish(f"the source cannot be read: {error}")
        await self._post(entries)

    async def _read_entry(self, item: Item) -> MergeEntry:
        source, version = self._uploader.source, item.version
        key = await source.key_of(version)
        body = await source.read(self._uploader.bucket, version, key)
        return _entry(item, EntryKind.OBJECT, body, shown_checksum(version.checksum, key))

    async def _send_large(self, item: Item) -> None:
        stamps, lock = (item.version.origin or NO_ORIGIN).stamps, item.version.lock or ObjectLock()
        is_released = stamps.retention and lock.retention is None
        if not (is_released and await self._upload_without_default(item, lock)):
            await self._upload(item, lock)
        if stamps != NO_STAMPS:
            update = [_entry(item, EntryKind.UPDATE)]
            (error,) = await self._client.merge_versions(self._remote, update)
            if error is not None:
                raise error

    async def _upload(self, item: Item, lock: ObjectLock) -> None:
        headers = _headers(item, lock)
        await self._uploader.upload(item.version, headers, _identity(item.version), {})

    async def _upload_without_default(self, item: Item, lock: ObjectLock) -> bool:
        """Send a version whose retention was removed. Return False if the destination insists on its default retention.

        An upload has no stamps that would tell of the removal. It gets a retention that has ended, which the update removes.
        """
        try:
            await self._upload(item, ObjectLock(_ENDED, lock.legal_hold))
        except OutboundError as error:
            if error.status not in {400, 403}:
                raise
            return False
        return True

    async def _post(self, entries: Sequence[tuple[Item, MergeEntry]]) -> None:
        """Finish the items, except those whose data the destination needs."""
        if not entries:
            return
        errors = await self._client.merge_versions(self._remote, [entry for _, entry in entries])
        outage = None
        for (item, _), error in zip(entries, errors, strict=True):
            if error is None:
                item.finish()
            elif error.status == 200:  # The destination has a later null version.
                item.is_done = item.is_skipped = True
            elif error.code == "NoSuchVersion":
                item.is_done = item.is_missing = not item.may_create
            elif is_outage(error):
                outage = error
            else:
                item.finish(error)
        if outage is not None:
            raise outage


def _is_offered(item: Item) -> bool:
    if item.is_delete or item.version.is_delete_marker:
        return False
    return not (item.is_new and is_small(item.version))


def _identity(version: ObjectVersion) -> dict[str, str]:
    provenance = Provenance(
        version.version_id, version.last_modified, version.etag, is_replica=True
    )
    return merge_headers(provenance)


def _deletion_entry(item: Item) -> MergeEntry | None:
    """Return the entry of a deletion or a delete marker, or None for an object."""
    version = item.version
    if item.is_delete or version.is_delete_marker:
        kind = EntryKind.DELETE if item.is_delete else EntryKind.MARKER
        return MergeEntry(kind, version.key.decode(), _identity(version))
    return None


def _headers(item: Item, lock: ObjectLock | None) -> dict[str, str]:
    stored = {f"x-amz-meta-{name}": value for name, value in item.version.user if "=?" in value}
    return object_headers(item, lock) | literal_words(stored)


def _entry(
    item: Item, kind: EntryKind, body: bytes = b"", checksum: Checksum | None = None
) -> MergeEntry:
    version = item.version
    headers = _headers(item, version.lock)
    headers |= _identity(version)
    stamps = (version.origin or NO_ORIGIN).stamps
    return MergeEntry(kind, version.key.decode(), headers, body, checksum, stamps)
