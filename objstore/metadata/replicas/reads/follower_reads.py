"""Reads from the followers of a standalone store, so that a bucket's lookups use the disks of all its replicas.

`key_shares` assigns each key to a replica, and `follower_board` tells whether that replica is current for it. The leader serves
every read that a follower cannot, or at which it fails in any way.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final

from objstore.metadata.catalog_files import Store
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partition_of
from objstore.metadata.replicas.reads.follower_board import FollowerTable, follower_of, is_confirmed
from objstore.metadata.replicas.reads.key_shares import KeyShares
from objstore.metadata.replicas.reads.read_thread import FileFault, ReadThread, ReplicaFiles
from objstore.metadata.routing import Read, Route
from objstore.model.errors import ObjstoreError
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord

__all__ = ["SHARED_READS", "FollowerReads"]

SHARED_READS: Final[Mapping[str, Callable[[Mapping[str, Any]], bytes]]] = {
    "find": lambda arguments: arguments["key"],
    "list_current": lambda arguments: max(arguments["prefix"], arguments["after"]),
    "list_versions": lambda arguments: max(arguments["prefix"], arguments["after"][0]),
}
"""The reads that followers may serve, and the key at which each begins."""


class FollowerReads:
    """Use it from one event loop."""

    def __init__(self, table: FollowerTable, thread: ReadThread[Store]) -> None:
        self._table = table
        self._thread = thread
        self._shares = KeyShares()
        self.divided = self._shares.bounds.keys()
        """The IDs of the buckets whose reads are shared."""

    def note_disk(self, read: Read, arguments: Mapping[str, Any]) -> None:
        """Record that a read needs the disk. Other disks help only if it has to queue, and the bucket has a single leader."""
        bucket: BucketRecord = arguments["bucket"]
        if self._thread.disk.is_busy and bucket.spread == 1 and not bucket.snapshot:
            self._shares.note(bucket.bucket_id, SHARED_READS[read.name](arguments))

    async def read(
        self, read: Read, arguments: Mapping[str, Any], from_leader: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Run one of `SHARED_READS` on the replica that serves its key."""
        bucket: BucketRecord = arguments["bucket"]
        start, words = SHARED_READS[read.name](arguments), self._table.words
        key = start if read.route is Route.KEY else None
        partition = partition_of(bucket.bucket_id, bucket.spread, ObjectKey(start))
        key_range = bisect_right(self._shares.bounds.get(bucket.bucket_id, ()), start)
        try:
            file = self._table.file(follower_of(words, partition, key_range, key))
            if file is not None and not bucket.snapshot:
                catalog = SqlCatalog(ReplicaFiles({partition: file}, self._thread))
                call = partial(getattr(catalog, read.name), **arguments)
                on_disk = partial(self.note_disk, read, arguments)
                result = await self._thread.run(call, read.kind, on_disk)
                if is_confirmed(self._table.words, partition, key):
                    return result
        except (FileFault, ObjstoreError):
            pass
        return await from_leader()
