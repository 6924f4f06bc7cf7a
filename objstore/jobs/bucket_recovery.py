"""Recovery of DeleteBucket and PutBucketVersioning requests that were interrupted by a crash of a node or a worker process."""

from __future__ import annotations

from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore, Item
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import OperationAborted
from objstore.model.instant import Clock
from objstore.service.registry import BucketRegistry

__all__ = ["BucketRecovery"]

ABANDONED_S: Final = 30.0
"""A request whose item has not changed for this long is no longer in progress."""

_log = structlog.get_logger("objstore.worker")


class BucketRecovery(Job):
    """Completes an abandoned deletion, or rolls it back if the bucket is not empty. Completes an abandoned versioning change."""

    name = "bucket-recovery"
    scope = Scope.COORDINATOR

    def __init__(self, control: ControlStore, registry: BucketRegistry, clock: Clock) -> None:
        super().__init__()
        self._control = control
        self._registry = registry
        self._clock = clock
        self._scanned_revision = -1
        self._first_seen_s: dict[Item, float] = {}
        self._changes: frozenset[Item] = frozenset()

    async def work(self) -> JobState:
        revision, now_s = await self._control.revision(), self._clock.monotonic_s()
        if revision != self._scanned_revision:
            marked = await self._registry.deleting()
            self._changes = frozenset(await self._registry.versioning.unfinished())
            self._first_seen_s = {
                item: self._first_seen_s.get(item, now_s) for item in (*marked, *self._changes)
            }
            self._scanned_revision = revision
        for item, since_s in self._first_seen_s.items():
            if now_s - since_s >= ABANDONED_S:
                recover = self._finish_versioning if item in self._changes else self._recover
                await recover(item)
        return JobState.IDLE

    async def _finish_versioning(self, item: Item) -> None:
        name = item.value.decode()
        bucket = await self._registry.find(name)
        await self._registry.versioning.finish(item, bucket, self._clock.now())
        _log.warning("bucket_versioning_recovered", bucket=name)

    async def _recover(self, item: Item) -> None:
        try:
            is_deleted = await self._registry.take_over_removal(item, self._clock.now())
        except OperationAborted:
            return  # A client or another node changed the bucket first.
        bucket = item.key.partition("/")[2]
        _log.warning("bucket_deletion_recovered", bucket=bucket, is_deleted=is_deleted)
