"""`Catalog` over replicas: routes each call to the leader of its partition and retries across leader changes.

If the partition has no leader or the leader fails, the call is retried with the same op-id until it succeeds or its deadline
passes, so a client sees only latency. After the deadline it raises `Unavailable`, and the outcome is unknown. The replica host
times out commands that wait in a store; reads never wait there. A lookup that finds a damaged file is retried on the next leader,
as long as an intact replica may exist.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final, Protocol, TypeVar

from objstore.metadata.catalog import DueItem
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.replicas.host import RETRY_TIMEOUT_S
from objstore.metadata.replicas.read_lane import FileFault, ReadLane
from objstore.metadata.routing import Read, RoutedCatalog
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.metadata.stores import Store, Stores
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

__all__ = ["Replicas", "ReplicatedCatalog", "given_up", "turned_away"]

T = TypeVar("T")

_PASSING: Final = (DriveUnavailable, NotLeader, TimeoutError)
"""Errors after which the outcome is unknown, and another leader may know it."""

RETRY_S: Final = 0.02
"""Shortest time between two tries of one call."""


class Replicas(Stores, Protocol):
    """Tracks the serving replica of each partition: the local coordinator, or a view of it in a worker process."""

    def is_serving(self, partition: PartitionId) -> bool:
        """Tell whether `at` would answer."""
        ...

    def refusal(self, partition: PartitionId) -> StorageFull | None:
        """Return why nothing can be written in a partition before there is room again; None if that is not so."""
        ...

    async def wait_for_change(self, timeout_s: float) -> None:
        """Return when it is worth looking again."""
        ...

    def hangs(self, store: Store) -> None:
        """Take note that a read of this store hangs: it must not be read until it `goes_on`."""
        ...

    def goes_on(self, store: Store) -> None:
        """Take note that a read came back that hung."""
        ...

    async def suspect(
        self, store: object, partitions: Sequence[PartitionId], error: Exception
    ) -> bool:
        """Take note that a look-up in one of these partitions found a store damaged, or not to be read.

        The answer tells whether it is worth asking again: another replica may be whole.
        """
        ...


class _Seen:
    """Tells the lane which store a look-up is about to read."""

    def __init__(self, replicas: Replicas, lane: ReadLane[Store]) -> None:
        self._replicas = replicas
        self._lane = lane
        self.scanned: tuple[PartitionId, ...] = ()
        """What the last scan looked at."""

    def at(self, partition: PartitionId) -> Store:
        """See `Stores`."""
        store = self._replicas.at(partition)
        self._lane.looks_at(store)
        return store

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        """See `Stores`."""
        for _, partition in list(self._replicas.scans()):
            with suppress(DriveUnavailable):
                self.scanned = (partition,)
                yield self.at(partition).reader, partition

    def files(self) -> Iterable[CatalogReader]:
        """Yield the reader of each file that serves a partition."""
        for partition in dict(self._replicas.scans()).values():
            with suppress(DriveUnavailable):
                self.scanned = (partition,)
                yield self.at(partition).reader


class ReplicatedCatalog(RoutedCatalog):
    """`Catalog` over the replicas of one node. Reads run in a dedicated thread."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._inner = SqlCatalog(replicas)
        self._lane: ReadLane[Store] = ReadLane(replicas.hangs, replicas.goes_on)
        self._seen = _Seen(replicas, self._lane)
        self._reads = SqlCatalog(self._seen)
        self.retry_timeout_s = RETRY_TIMEOUT_S

    def close(self) -> None:
        """End the thread of the look-ups."""
        self._lane.close()

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        return await self._change((partition,), partial(self._inner.submit, bucket, key, command))

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: Any) -> None:
        partitions = partitions_of(bucket.bucket_id, bucket.spread)
        await self._change(partitions, partial(self._inner.submit_all, bucket, make, **fields))

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        return await self._change((partition,), lambda: self._inner.submit_to(partition, command))

    def _dispatch(self, read: Read, arguments: Mapping[str, Any]) -> Coroutine[Any, Any, Any]:
        call = partial(getattr(self._reads, read.name), **arguments)
        return self._read(read.partitions(arguments), call)

    async def change_logs(self) -> Sequence[LogPage]:
        """Most stores have no change log, so each file is checked once before all partitions are visited."""

        async def read() -> Sequence[LogPage]:
            if not any(reader.has_change_logs() for reader in self._seen.files()):
                return ()
            return await self._reads.change_logs()

        return await self._read((), read)

    async def due(self, *, lane: int, until: Instant, limit: int) -> Sequence[DueItem]:
        """Most polls find nothing, so each file is checked once before all partitions are visited."""

        async def read() -> Sequence[DueItem]:
            if not any(reader.due_shards(lane, until) for reader in self._seen.files()):
                return ()
            return await self._reads.due(lane=lane, until=until, limit=limit)

        return await self._read((), read)

    async def look_through(
        self, partitions: Sequence[PartitionId], call: Callable[[SqlCatalog], Awaitable[T]]
    ) -> T:
        """Look through the parts of a bucket that are in some partitions."""
        among = SqlCatalog(self._seen, among=partitions)
        return await self._read(partitions, lambda: call(among))

    def _read(
        self, partitions: Sequence[PartitionId], call: Callable[[], Awaitable[T]]
    ) -> Coroutine[Any, Any, T]:
        return self._retrying(partitions, partial(self._lane.run, call))

    def _change(
        self, partitions: Sequence[PartitionId], call: Callable[[], Awaitable[T]]
    ) -> Awaitable[T]:
        return self._retrying(partitions, call, is_change=True)

    async def _retrying(
        self,
        partitions: Sequence[PartitionId],
        call: Callable[[], Awaitable[T]],
        *,
        is_change: bool = False,
    ) -> T:
        """Make a call when all its partitions are served, again and again until it is answered, or refused for lack of room."""
        until = monotonic() + self.retry_timeout_s
        failure: Exception | None = None
        has_waited = False
        while True:
            try:
                # Between this look and the first step of the call nothing else runs.
                if all(map(self._replicas.is_serving, partitions)):
                    if not has_waited:
                        # A timer for every call would cost as much as a look-up.
                        return await call()
                    async with asyncio.timeout(until - monotonic()):
                        return await call()
            except (SlowDown, StorageFull) as error:
                raise turned_away(error, after=failure) from failure
            except _PASSING as error:
                failure = error
            except FileFault as fault:
                failure = await self._doubted(fault, partitions)
            if is_change:
                self._check_room(partitions, failure)
            has_waited = True
            left_s = until - monotonic()
            if left_s <= 0:
                raise given_up(failure)
            if all(map(self._replicas.is_serving, partitions)):
                await asyncio.sleep(RETRY_S)
            else:
                await self._replicas.wait_for_change(min(left_s, 1.0))

    def _check_room(self, partitions: Sequence[PartitionId], failure: Exception | None) -> None:
        for partition in partitions:
            refusal = self._replicas.refusal(partition)
            if refusal is not None:
                raise turned_away(refusal, after=failure) from failure

    async def _doubted(self, fault: FileFault, partitions: Sequence[PartitionId]) -> Exception:
        """Return what a look-up met, if another replica may be better; else raise it."""
        doubted = partitions or self._seen.scanned
        if not await self._replicas.suspect(fault.file, doubted, fault.cause):
            raise _damage(fault.cause) from fault.cause
        return fault.cause


def turned_away(error: Unavailable, *, after: Exception | None) -> Unavailable:
    """This try was turned away; one before it may be committed yet, and then its bytes must stay (trap T7)."""
    return error if after is None else DriveUnavailable("the outcome is unknown")


def _damage(cause: Exception) -> Exception:
    return (
        cause if isinstance(cause, Corrupt) else CorruptRecord(f"the catalog is damaged: {cause}")
    )


def given_up(failure: Exception | None) -> Exception:
    """Return what to say after so much patience."""
    if isinstance(failure, Unavailable):
        return failure
    unavailable = DriveUnavailable("too few catalog replicas are reachable")
    unavailable.__cause__ = failure
    return unavailable
