"""The bucket registry: maps names to bucket records in the control store.

Creating or deleting a bucket changes both the registry and the bucket partitions in the catalog. The order is crash-safe:
    create   open the bucket partitions, then publish the name; a bucket partition without a name is unreachable
    delete   mark the name, close every bucket partition (rejected unless empty), drop them, remove the name

If a process dies while a bucket is marked, `recover`, the bucket recovery job or the next delete completes or rolls back the
deletion. The drop is the commit point. It is rejected if a concurrent delete found the bucket not empty and reopened the bucket
partition, and a dropped one accepts no writes. After the drop the name can only be removed, and only from this bucket, never from
a later bucket of the same name. From feature level 4, the drop takes as many commands as the remaining rows need.

A spread bucket has the same mark, but its partitions are fenced and dropped as
`objstore.service.bucket_partitions.spread_deletion` describes.

Every process caches records until the control store changes (`objstore.cluster.control.cache`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.keys import CONFIGURATIONS
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import BUCKETS, ControlStore, Item
from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.commands import (
    ApplySettings,
    CloseShard,
    CloseShardForPurge,
    DropShard,
    OpenShard,
    PurgeShard,
    PurgeTombstones,
    ReopenShard,
)
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import FROM_END
from objstore.model.errors import (
    BucketNotEmpty,
    NoSuchBucket,
    ObjstoreError,
    OperationAborted,
)
from objstore.model.features import BATCHED_PURGES, SPREAD_BUCKETS
from objstore.model.instant import Instant
from objstore.model.names import BucketId, BucketName, CanonicalId
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.service.bucket_partitions.purges import purge
from objstore.service.bucket_partitions.spread_deletion import SpreadDeletion
from objstore.service.bucket_partitions.versioning import BucketVersioning
from objstore.service.ports import Ids

__all__ = ["BUCKETS", "BUCKETS_AT_ONCE", "BucketRegistry", "configuration_prefix", "read_buckets"]

_CODEC = RecordCodec(BucketRecord, version=1)
BUCKETS_AT_ONCE: Final = 1_000
"""The page size of a scan. One page blocks the event loop for 4 ms."""
_DELETION_TRIES: Final = 3
_TRIES_MAX: Final = 16
"""Attempts of one change while other processes change the same bucket."""


def read_buckets(reader: ControlReader) -> dict[BucketId, str]:
    """Return the names of all buckets by their ids, from the control store's file itself."""
    records = [_CODEC.decode(item.value) for item in reader.list(BUCKETS, after="", limit=0)]
    return {record.bucket_id: record.name for record in records}


def configuration_prefix(bucket: BucketRecord) -> str:
    """Return the key prefix of a bucket's configuration items. A later bucket of the same name has another one."""
    return f"{CONFIGURATIONS}{bucket.bucket_id.hex()}/"


class BucketRegistry:
    """Finds, publishes, changes and removes buckets."""

    def __init__(
        self,
        control: ControlStore,
        catalog: Catalog,
        ids: Ids,
        on_load: Callable[[str, BucketRecord], None] | None = None,
    ) -> None:
        """`on_load`, unless it is None, gets each record that `find` reads from the control store."""
        self._control = control
        self._catalog = catalog
        self._ids = ids
        self._features = FeatureGate(control)
        self.versioning = BucketVersioning(control, catalog, ids)
        self._changing = asyncio.Lock()
        self._records = ControlCache[BucketRecord](control)
        self._owned = ControlCache[Sequence[BucketRecord]](control)
        self._names: dict[BucketId, str] = {}
        """Never stale: a bucket keeps its name, and no ID is reused."""
        self._on_load = on_load

    async def find(self, name: str) -> BucketRecord | None:
        """Return the record of a bucket, or None. A cache hit does not suspend."""
        records = self._records.entries()
        record = records.get(name)
        if record is None and (item := await self._control.get(BUCKETS + name)) is not None:
            record = records[name] = _CODEC.decode(item.value)
            if self._on_load is not None:
                self._on_load(name, record)
        return record

    async def find_by_id(self, bucket_id: BucketId) -> BucketRecord | None:
        """Return the record of a bucket, or None if it was deleted. An unknown ID costs a scan of all buckets."""
        if bucket_id not in self._names:
            self._names = {record.bucket_id: record.name async for record in self.scan()}
        name = self._names.get(bucket_id)
        record = None if name is None else await self.find(name)
        return record if record is not None and record.bucket_id == bucket_id else None

    async def scan(self) -> AsyncIterator[BucketRecord]:
        """Yield all buckets in order of name. Other tasks run between pages."""
        async for item in self._items():
            yield _CODEC.decode(item.value)

    async def _items(self) -> AsyncIterator[Item]:
        after = ""
        while True:
            page = await self._control.list(BUCKETS, after=after, limit=BUCKETS_AT_ONCE)
            for item in page:
                yield item
            if len(page) < BUCKETS_AT_ONCE:
                return
            after = page[-1].key
            await asyncio.sleep(0)

    async def list(self, *, prefix: str, after: str, limit: int) -> Sequence[BucketRecord]:
        """Return records in order of name, strictly after `after`; limit 0 = all."""
        start = BUCKETS + after if after else ""
        items = await self._control.list(BUCKETS + prefix, after=start, limit=limit)
        return [_CODEC.decode(item.value) for item in items]

    async def owned_by(self, owner: CanonicalId) -> Sequence[BucketRecord]:
        """Return the buckets of an account, including those that are being deleted.

        This scans all buckets. The result is cached, because an account near its quota needs it for every write.
        """
        accounts = self._owned.entries()
        owned = accounts.get(owner)
        if owned is None:
            owned = accounts[owner] = [one async for one in self.scan() if one.owner == owner]
        return owned

    async def may_spread(self) -> bool:
        """Return whether the feature level allows a new bucket to have several partitions."""
        return await self._features.is_available(SPREAD_BUCKETS)

    async def publish(
        self, record: BucketRecord, now: Instant, settings: BucketSettings | None = None
    ) -> bool:
        """Create the bucket, with `settings` in its partitions before it is visible; False if the name is taken."""
        await self._features.admit(record)
        await self._catalog.submit_all(record, OpenShard, op_id=self._ids.op(), at=now)
        if settings is not None:
            await self.apply_settings(record, settings, now)
        key = BUCKETS + record.name
        revision = await self._control.put(key, _CODEC.encode(record), expected_revision=0)
        if revision is None:
            await self._close_unpublished(record, now)
            return False
        return True

    async def apply_settings(
        self,
        record: BucketRecord,
        settings: BucketSettings,
        now: Instant,
        *,
        may_purge: bool = True,
    ) -> None:
        """Submit `ApplySettings` to every partition of a bucket."""
        if may_purge and (settings.replication is None or not settings.replication.has_deletes):
            await self._purge_tombstones(record, settings.revision, now)
        await self._catalog.submit_all(
            record, ApplySettings, op_id=self._ids.op(), at=now, settings=settings
        )

    async def _purge_tombstones(self, record: BucketRecord, revision: int, now: Instant) -> None:
        """Remove tombstones in batches, because `ApplySettings` would remove all of them in one transaction."""
        ends = dict.fromkeys(partitions_of(record.bucket_id, record.spread), FROM_END)
        for log in await self._catalog.changes(record, ends, 0):
            may_have_any = log.state.tracked_after is not None
            if may_have_any and await self._features.is_available(BATCHED_PURGES):
                command = PurgeTombstones(
                    op_id=self._ids.op(), at=now, bucket_id=record.bucket_id, revision=revision
                )
                await purge(self._catalog, self._ids, log.partition, command)

    async def change(
        self, record: BucketRecord, change: Callable[[BucketRecord], BucketRecord]
    ) -> BucketRecord:
        """Change the present record of an existing bucket, and return the result; what others change at the same time stays.

        `change` may be called more than once. Raise `OperationAborted` if the bucket is going, or changes all the time.
        """
        async with self._changing:
            for _ in range(_TRIES_MAX):
                item = await self._item(record)
                present = _CODEC.decode(item.value)
                if present.is_deleting:
                    break
                changed = change(present)
                await self._features.admit(changed)
                revision = await self._control.put(
                    item.key, _CODEC.encode(changed), expected_revision=item.revision
                )
                if revision is not None:
                    return changed
        raise OperationAborted(bucket_name=record.name)

    async def update(self, record: BucketRecord, **fields: object) -> BucketRecord:
        """Set fields of an existing bucket with `change`, and return the result."""
        return await self.change(record, partial(msgspec.structs.replace, **fields))

    async def remove(self, record: BucketRecord, now: Instant) -> None:
        """Delete an empty bucket; raise `BucketNotEmpty` and leave it as it was otherwise."""
        if record.spread > 1:
            await SpreadDeletion(self._catalog, self._ids, record, now).require_empty()
        item = await self._item(record)
        marked = msgspec.structs.replace(_CODEC.decode(item.value), is_deleting=True)
        revision = await self._swap(item, marked)
        await self._finish_removal(marked, revision, now)

    async def _delete_configurations(self, dropped: BucketRecord) -> None:
        """Delete the configuration items of a bucket whose partitions are dropped, including unreferenced ones."""
        for item in await self._control.list(configuration_prefix(dropped)):
            await self._control.delete(item.key)

    async def deleting(self) -> Sequence[Item]:
        """Return the items of the buckets whose removal is in progress or was interrupted."""
        return [item for item, record in await self.unfinished() if record.is_deleting]

    async def unfinished(self) -> Sequence[tuple[Item, BucketRecord]]:
        """Return the buckets whose removal or change of settings is in progress or was interrupted."""
        records = ((item, _CODEC.decode(item.value)) async for item in self._items())
        return [(item, r) async for item, r in records if r.is_deleting or r.has_pending_settings]

    async def recover(self, now: Instant) -> Sequence[BucketName]:
        """Complete or roll back all removals, and return the bucket names. Call it only while no process serves requests."""
        marked = [(_CODEC.decode(item.value), item.revision) for item in await self.deleting()]
        for record, revision in marked:
            await self._resume_removal(record, revision, now)
        return [record.name for record, _ in marked]

    async def take_over_removal(self, item: Item, now: Instant) -> bool:
        """Complete or roll back one removal, and return whether the bucket is gone.

        Rewriting the item first proves that it is current. Raises `OperationAborted` if it is not.
        """
        record = _CODEC.decode(item.value)
        return await self._resume_removal(record, await self._swap(item, record), now)

    async def _resume_removal(self, marked: BucketRecord, revision: int, now: Instant) -> bool:
        """A bucket with open uploads is kept: the removal may have failed long ago, and clients have used the bucket since."""
        try:
            await self._finish_removal(marked, revision, now, is_late=True)
        except BucketNotEmpty:
            return False
        return True

    async def _finish_removal(
        self, marked: BucketRecord, revision: int, now: Instant, *, is_late: bool = False
    ) -> None:
        drop = self._drop_partition if marked.spread == 1 else self._drop_spread_partitions
        in_batches = await self._features.is_available(BATCHED_PURGES)
        await drop(marked, revision, now, is_late=is_late, in_batches=in_batches)
        await self._delete_configurations(marked)
        await self._unpublish(marked)

    async def _drop_spread_partitions(
        self, marked: BucketRecord, revision: int, now: Instant, *, is_late: bool, in_batches: bool
    ) -> None:
        """Make attempts until one has an outcome. Of concurrent requests, only the one with the latest mark tries again."""
        steps = SpreadDeletion(self._catalog, self._ids, marked, now)
        for _ in range(_DELETION_TRIES):
            try:
                deletion = await steps.fence(spares_uploads=is_late)
            except ObjstoreError:
                with suppress(ObjstoreError):  # else recovery does it
                    await self._unmark(marked, revision)
                raise
            with suppress(OperationAborted):
                await steps.commit(deletion, in_batches=in_batches)
                return
            item = await self._control.get(BUCKETS + marked.name)
            if item is None or item.revision != revision:
                break
        await self._unmark(marked, revision)
        raise OperationAborted(bucket_name=marked.name)

    async def _drop_partition(
        self, marked: BucketRecord, revision: int, now: Instant, *, is_late: bool, in_batches: bool
    ) -> None:
        close = CloseShardForPurge if in_batches else CloseShard
        try:
            await self._catalog.submit_all(
                marked, close, op_id=self._ids.op(), at=now, spares_uploads=is_late
            )
        except NoSuchBucket:
            pass  # a removal that came this far before has dropped it
        except ObjstoreError:
            with suppress(ObjstoreError):  # else recovery does it
                await self._take_back(marked, revision, now)
            raise
        try:
            if in_batches:
                (partition,) = partitions_of(marked.bucket_id, marked.spread)
                command = PurgeShard(
                    op_id=self._ids.op(), at=now, bucket_id=marked.bucket_id, deletion=None
                )
                await purge(self._catalog, self._ids, partition, command)
            else:
                await self._catalog.submit_all(marked, DropShard, op_id=self._ids.op(), at=now)
        except OperationAborted:
            await self._take_back(marked, revision, now)
            raise

    async def _take_back(self, marked: BucketRecord, revision: int, now: Instant) -> None:
        """Reopen a bucket whose deletion has failed. Its deletion mark stays if a later deletion has set it again."""
        await self._catalog.submit_all(marked, ReopenShard, op_id=self._ids.op(), at=now)
        await self._unmark(marked, revision)

    async def _unmark(self, marked: BucketRecord, revision: int) -> None:
        record = msgspec.structs.replace(marked, is_deleting=False)
        key = BUCKETS + marked.name
        await self._control.put(key, _CODEC.encode(record), expected_revision=revision)

    async def _unpublish(self, marked: BucketRecord) -> None:
        """Remove the name while it belongs to this bucket; a successor of the same name keeps it."""
        key = BUCKETS + marked.name
        while (item := await self._control.get(key)) is not None:
            if _CODEC.decode(item.value).bucket_id != marked.bucket_id:
                return
            if await self._control.delete(key, expected_revision=item.revision):
                return

    async def _close_unpublished(self, record: BucketRecord, now: Instant) -> None:
        await self._catalog.submit_all(record, CloseShard, op_id=self._ids.op(), at=now)
        await self._catalog.submit_all(record, DropShard, op_id=self._ids.op(), at=now)

    async def _item(self, record: BucketRecord) -> Item:
        item = await self._control.get(BUCKETS + record.name)
        if item is None or _CODEC.decode(item.value).bucket_id != record.bucket_id:
            raise NoSuchBucket(bucket_name=record.name)
        return item

    async def _swap(self, item: Item, record: BucketRecord) -> int:
        revision = await self._control.put(
            item.key, _CODEC.encode(record), expected_revision=item.revision
        )
        if revision is None:
            raise OperationAborted(bucket_name=record.name)
        return revision
