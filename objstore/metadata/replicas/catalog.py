"""`Catalog` over replicas: routes each call to the leader of its partition and retries across leader changes.

If the partition has no leader or the leader fails, the call is retried with the same operation ID until it succeeds or its
deadline passes, so a client sees only latency. After the deadline it raises `Unavailable`, and the outcome is unknown.
`ReplicaHost` times out the commands that are queued in a replica store; reads bypass that queue. A lookup that finds a damaged
file is retried on the next leader, as long as an intact replica may exist.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from objstore.metadata.catalog import DueItem
from objstore.metadata.catalog_files import Store, Stores
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.replicas.reads.follower_board import FollowerTable
from objstore.metadata.replicas.reads.follower_reads import SHARED_READS, FollowerReads
from objstore.metadata.replicas.reads.read_thread import FileFault, ReadThread
from objstore.metadata.routing import READS, Read, RoutedCatalog
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.reference_scan_by_page import ScanRequest, ScanStep
from objstore.metadata.sqlite.shared_reader import LookupKind
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.model.changes import LogPage
from objstore.model.errors import (
    Corrupt,
    CorruptRecord,
    DriveUnavailable,
    NotLeader,
    SlowDown,
    StorageFull,
    Unavailable,
)
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.objects import BucketRecord
from objstore.operating_system.machine import boot_time_s
from objstore.runtime import timeouts

__all__ = ["Replicas", "ReplicatedCatalog", "rejection_error", "timeout_error"]

T = TypeVar("T")

_RETRYABLE: Final = (DriveUnavailable, NotLeader, TimeoutError)
"""Errors that leave the outcome of a catalog request unknown. The request is then retried on the current leader."""

RETRY_S: Final = 0.02
"""The delay before a failed catalog call is retried. If a partition lacks a leader, the call waits for a leader instead."""


class Replicas(Stores, Protocol):
    """Finds the replica store that serves each partition. Implemented by `ReplicaHost`, and by `WorkerReplicas` in workers."""

    def is_serving(self, partition: PartitionId) -> bool:
        """Return whether a partition has a leader that is ready to serve requests."""
        ...

    def refusal(self, partition: PartitionId) -> StorageFull | None:
        """Return the error for writes to a partition whose drives are full, or None if they have space."""
        ...

    async def wait_for_change(self, timeout_s: float) -> None:
        """Wait until the serving leaders may have changed, or the timeout expires."""
        ...

    def hangs(self, store: Store) -> None:
        """Record that a read of this store's catalog file hangs. The file must not be read again until that read returns."""
        ...

    def goes_on(self, store: Store) -> None:
        """Record that a hung read of this store's catalog file has returned, so that the file may be read again."""
        ...

    async def suspect(
        self, store: object, partitions: Sequence[PartitionId], error: Exception
    ) -> bool:
        """Report that a lookup in one of these partitions found a catalog file damaged or unreadable.

        Return whether the caller should retry the lookup, because the error may be transient or another replica may be intact.
        """
        ...


class _TrackedStores:
    """Finds the catalog file of a partition, and records that the read thread is about to use that file.

    If the read then hangs or fails, `ReadThread` knows which file is at fault.
    """

    def __init__(self, replicas: Replicas, lane: ReadThread[Store]) -> None:
        self._replicas = replicas
        self._lane = lane

    def at(self, partition: PartitionId) -> Store:
        store = self._replicas.at(partition)
        self._lane.record_file(store, partition)
        return store

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        for _, partition in list(self._replicas.scans()):
            with suppress(DriveUnavailable):
                yield self.at(partition).reader, partition

    def files(self) -> Iterable[CatalogReader]:
        """Yield a reader for each catalog file that holds the serving leader of at least one partition."""
        for partition in dict(self._replicas.scans()).values():
            with suppress(DriveUnavailable):
                yield self.at(partition).reader


class ReplicatedCatalog(RoutedCatalog):
    """`Catalog` over the replicas of one node. Reads run on threads."""

    def __init__(self, replicas: Replicas, followers: FollowerTable | None = None) -> None:
        """With `followers`, they share the reads of their leaders."""
        self._replicas = replicas
        self._inner = SqlCatalog(replicas)
        self.thread: ReadThread[Store] = ReadThread(replicas.hangs, replicas.goes_on)
        self._tracked = _TrackedStores(replicas, self.thread)
        self._reads = SqlCatalog(self._tracked)
        self._followers = None if followers is None else FollowerReads(followers, self.thread)
        self.retry_timeout_s = timeouts.current.retry_s

    def close(self) -> None:
        """Stop the read thread."""
        self.thread.close()

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        return await self._write((partition,), partial(self._inner.submit, bucket, key, command))

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: Any) -> None:
        partitions = partitions_of(bucket.bucket_id, bucket.spread)
        await self._write(partitions, partial(self._inner.submit_all, bucket, make, **fields))

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        return await self._write((partition,), lambda: self._inner.submit_to(partition, command))

    async def scan(self, request: ScanRequest) -> ScanStep:
        return await self._retrying(request.partitions[:1], partial(self._inner.scan, request))

    def _dispatch(self, read: Read, arguments: Mapping[str, Any]) -> Coroutine[Any, Any, Any]:
        call = partial(getattr(self._reads, read.name), **arguments)
        followers = self._followers
        if followers is None or read.name not in SHARED_READS:
            return self._read(read.partitions(arguments), call, read.kind)
        run = partial(
            self.thread.run, call, read.kind, partial(followers.note_disk, read, arguments)
        )
        if arguments["bucket"].bucket_id not in followers.divided:
            return self._retrying(read.partitions(arguments), run)
        return followers.read(
            read, arguments, lambda: self._retrying(read.partitions(arguments), run)
        )

    async def change_logs(self) -> Sequence[LogPage]:
        """Return the active change logs of buckets. If no catalog file has change log tables, as is usual, skip the scan."""

        async def read() -> Sequence[LogPage]:
            if not any(reader.has_change_logs() for reader in self._tracked.files()):
                return ()
            return await self._reads.change_logs()

        return await self._read((), read, LookupKind.POLL)

    async def due(self, *, lane: int, until: Instant, limit: int) -> Sequence[DueItem]:
        """Return the lifecycle rule evaluations that are scheduled at or before `until`.

        `lane` selects one of two queues: one for transitions that copy data, and one for actions that change only metadata.
        If no catalog file has anything due, as is usual, no partition is scanned.
        """

        async def read() -> Sequence[DueItem]:
            if not any(reader.due_buckets(lane, until) for reader in self._tracked.files()):
                return ()
            return await self._reads.due(lane=lane, until=until, limit=limit)

        return await self._read((), read, LookupKind.POLL)

    async def read_partitions(
        self, name: str, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Run the read method `name` on a view of the catalog that has only the given partitions of a bucket."""
        among = SqlCatalog(self._tracked, among=partitions)
        call = partial(getattr(among, name), **arguments)
        return await self._read(partitions, call, READS[name].kind)

    def _read(
        self, partitions: Sequence[PartitionId], call: Callable[[], Awaitable[T]], kind: LookupKind
    ) -> Coroutine[Any, Any, T]:
        return self._retrying(partitions, partial(self.thread.run, call, kind))

    def _write(
        self, partitions: Sequence[PartitionId], call: Callable[[], Awaitable[T]]
    ) -> Awaitable[T]:
        return self._retrying(partitions, call, is_write=True)

    async def _retrying(
        self,
        partitions: Sequence[PartitionId],
        call: Callable[[], Awaitable[T]],
        *,
        is_write: bool = False,
    ) -> T:
        """Run `call` when all `partitions` have serving leaders, and retry it after transient errors until the retry timeout.

        `SlowDown` and `StorageFull` end the retries at once. So does damage that a retry cannot avoid, which raises `Corrupt`.
        A read is never cut short, because it fails by itself if it hangs. Its retry timeout begins after its first attempt.
        """
        until = boot_time_s() + self.retry_timeout_s
        failure: Exception | None = None
        has_waited = False
        while True:
            try:
                # No other task runs between this check and the first step of the call.
                if all(map(self._replicas.is_serving, partitions)):
                    if not (is_write and has_waited):
                        # The first attempt has no timer, which would cost as much as a lookup.
                        return await call()
                    async with asyncio.timeout(until - boot_time_s()):
                        return await call()
            except (SlowDown, StorageFull) as error:
                raise rejection_error(error, after=failure) from failure
            except _RETRYABLE as error:
                failure = error
            except FileFault as fault:
                failure = await self._report_fault(fault, partitions)
            if is_write:
                self._check_space(partitions, failure)
            elif not has_waited:
                until = boot_time_s() + self.retry_timeout_s
            has_waited = True
            await self._pause(partitions, until - boot_time_s())
            if boot_time_s() >= until:  # After a suspend, a command's stored result may be gone.
                raise timeout_error(failure)

    async def _pause(self, partitions: Sequence[PartitionId], left_s: float) -> None:
        if left_s <= 0:
            return
        if all(map(self._replicas.is_serving, partitions)):
            await asyncio.sleep(RETRY_S)
        else:
            await self._replicas.wait_for_change(min(left_s, 1.0))

    def _check_space(self, partitions: Sequence[PartitionId], failure: Exception | None) -> None:
        for partition in partitions:
            refusal = self._replicas.refusal(partition)
            if refusal is not None:
                raise rejection_error(refusal, after=failure) from failure

    async def _report_fault(self, fault: FileFault, partitions: Sequence[PartitionId]) -> Exception:
        """Report that a read found a catalog file damaged or unreadable.

        If a retry may succeed, for example on another replica, return the read's error so that the caller retries. Otherwise
        raise `Corrupt`.
        """
        suspects = partitions
        if not partitions and fault.partition is not None:  # A scan over all partitions has failed.
            suspects = (fault.partition,)
        if not await self._replicas.suspect(fault.file, suspects, fault.cause):
            raise _damage(fault.cause) from fault.cause
        return fault.cause


def rejection_error(error: Unavailable, *, after: Exception | None) -> Unavailable:
    """Return the error to raise when a request is rejected for overload or lack of space.

    If an earlier attempt failed, `after` is its error, and its write could still commit. The returned error then says that the
    outcome is unknown, so that the caller does not delete the object data of that write.
    """
    return error if after is None else DriveUnavailable("the outcome is unknown")


def _damage(cause: Exception) -> Exception:
    return (
        cause if isinstance(cause, Corrupt) else CorruptRecord(f"the catalog is damaged: {cause}")
    )


def timeout_error(failure: Exception | None) -> Exception:
    """Return the `Unavailable` error to raise when a catalog request has used up its retry time. `failure` is its last error."""
    if isinstance(failure, Unavailable):
        return failure
    unavailable = DriveUnavailable("too few catalog replicas are reachable")
    unavailable.__cause__ = failure
    return unavailable
