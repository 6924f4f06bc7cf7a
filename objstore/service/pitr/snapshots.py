"""Bucket snapshots in a restore: as its source, and as keepers of the versions that it replaces.

A restore from a snapshot visits only the keys that have changed since. Unless the requester allows data loss, it first takes an
*undo snapshot*. That keeps what the restore replaces, and shows which keys clients have changed since the start.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Self

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partition_of
from objstore.model.buckets.snapshots import SnapshotRow, SnapshotState
from objstore.model.errors import Corrupt, NoSuchSnapshot
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.model.restore_window import object_key_of
from objstore.service.pitr.attributes import has_same_content
from objstore.service.pitr.history import KeyHistory, Listed
from objstore.service.pitr.records import RestoreRun
from objstore.service.snapshots.registry import view_of

__all__ = ["SnapshotKeepers", "SnapshotScan", "has_nothing_to_undo"]

PAGE_KEYS: Final = 64
"""The keys of a page are read concurrently."""


async def has_nothing_to_undo(catalog: Catalog, bucket: BucketRecord, run: RestoreRun) -> bool:
    """Return whether a restore with failed keys has changed nothing. Its counts can miss the writes of an interrupted step."""
    if not (run.undo_snapshot and run.progress.failed):
        return False
    view = view_of(bucket, run.undo_snapshot)
    page = await catalog.list_changed(view, prefix=run.prefix, after=b"", limit=PAGE_KEYS)
    return not page.rows and page.next_after is None


class SnapshotScan:
    """Reads the keys below a prefix that have changed since a snapshot, in order. Raises `NoSuchSnapshot`."""

    def __init__(self, catalog: Catalog, bucket: BucketRecord, run: RestoreRun) -> None:
        self._catalog = catalog
        self._bucket = bucket
        self._run = run

    async def page(self, after: bytes) -> tuple[list[KeyHistory], bool]:
        """Return the next keys, and whether they are the last ones."""
        run, view = self._run, view_of(self._bucket, self._run.snapshot)
        if run.keys:
            keys = [key for key in run.keys if key > after]
            is_last = len(keys) <= PAGE_KEYS
            del keys[PAGE_KEYS:]
        else:
            page = await self._catalog.list_changed(
                view, prefix=run.prefix, after=after, limit=PAGE_KEYS
            )
            keys, is_last = [row[0] for row in page.rows], page.next_after is None
        found = await asyncio.gather(*(self._history(ObjectKey(key)) for key in keys))
        # A single key that exists in neither state is probably mistyped, and must not count as unchanged.
        return [one for one in found if len(run.keys) != 1 or one != KeyHistory(one.key)], is_last

    async def _history(self, key: ObjectKey) -> KeyHistory:
        run = self._run
        try:
            target = await self._listed(key, run.snapshot)
            at_start = current = await self._listed(key, 0)
            if run.undo_snapshot:
                at_start = await self._listed(key, run.undo_snapshot)
            elif run.allows_data_loss and current is not None and current.arrived > run.started:
                at_start = current._replace(etag="")  # Nothing records it, but it was another one.
        except Corrupt:
            return KeyHistory(key, is_damaged=True)
        return KeyHistory(key, target, at_start, current)

    async def _listed(self, key: ObjectKey, snapshot: int) -> Listed | None:
        view = view_of(self._bucket, snapshot)
        found = (await self._catalog.find(view, key, with_data=False)).version
        if found is None or found.is_delete_marker:
            return None
        arrived, address = found.arrived or found.last_modified, (key, found.version_id)
        identity = found.last_modified, found.version_id, found.etag, arrived
        return Listed(*identity, is_delete_marker=False, address=address, snapshot=snapshot)


class SnapshotKeepers:
    """Finds out whether snapshots keep a version after its removal. A dry run assumes the undo snapshot that it does not take."""

    def __init__(self, catalog: Catalog, bucket: BucketRecord, *, has_undo: bool) -> None:
        self._catalog = catalog
        self._bucket = bucket
        self._has_undo = has_undo
        self._rows: dict[PartitionId, list[SnapshotRow]] = {}

    async def load(self) -> Self:
        rows = await self._catalog.snapshots(self._bucket) if self._bucket.has_snapshots else ()
        for partition, row in rows:
            if row.state == SnapshotState.READY:
                self._rows.setdefault(partition, []).append(row)
        return self

    def may_keep(self, version: ObjectVersion) -> bool:
        """Return whether a snapshot is newer than a version. Quotas then assume that replacing it frees nothing."""
        return self._has_undo or bool(self._newer_than(version))

    async def keeps(self, version: ObjectVersion) -> bool:
        """Only the first and the last newer snapshot are read, so a version that was current only in between is missed."""
        newer = self._newer_than(version)
        views = {min(newer), max(newer)} if newer else set()
        for snapshot in sorted(views | {0} if self._has_undo else views):
            view = view_of(self._bucket, snapshot)
            with suppress(NoSuchSnapshot):
                found = (await self._catalog.find(view, version.key, with_data=False)).version
                if found and not found.is_delete_marker and has_same_content(found, version):
                    return True
        return False

    async def keeper_of(self, retired: ObjectVersion) -> int:
        """Return the last snapshot before a version entered the restore window if it holds that version, or else 0."""
        key = object_key_of(retired.key)
        rows = self._rows.get(partition_of(self._bucket.bucket_id, self._bucket.spread, key), ())
        snapshot = max((row.id for row in rows if row.cut < retired.sequence), default=0)
        if not snapshot:
            return 0
        with suppress(NoSuchSnapshot):
            view = view_of(self._bucket, snapshot)
            found = (await self._catalog.find(view, key, with_data=False)).version
            if found is not None and found.sequence == retired.sequence:
                return snapshot
        return 0

    def _newer_than(self, version: ObjectVersion) -> list[int]:
        partition = partition_of(self._bucket.bucket_id, self._bucket.spread, version.key)
        return [row.id for row in self._rows.get(partition, ()) if version.sequence < row.cut]
