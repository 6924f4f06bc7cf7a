"""Recovery of bucket deletions, versioning changes and changes of settings that a crash of a node or a worker interrupted."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore, Item
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.model.errors import NoSuchBucket, ObjstoreError, OperationAborted
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord
from objstore.service.configurations.propagation import SettingsPropagation
from objstore.service.registry import BucketRegistry

__all__ = ["BucketRecovery"]

ABANDONED_S: Final = 30.0
"""A request whose item has not changed for this long is no longer in progress."""

_log = structlog.get_logger("objstore.worker")


class BucketRecovery(Job):
    """Completes an abandoned deletion, or rolls it back if the bucket is not empty. Completes other abandoned changes."""

    name = "bucket-recovery"
    scope = Scope.COORDINATOR

    def __init__(self, control: ControlStore, registry: BucketRegistry, clock: Clock) -> None:
        super().__init__()
        self._control = control
        self._registry = registry
        self._clock = clock
        self._scanned_revision = -1
        self._first_seen_s: dict[Item, float] = {}
        self._steps: dict[Item, Callable[[], Awaitable[None]]] = {}
        self._settings = SettingsPropagation(registry, control)

    async def work(self) -> JobState:
        revision, now_s = await self._control.revision(), self._clock.monotonic_s()
        if revision != self._scanned_revision:
            self._steps = await self._scan()
            self._first_seen_s = {item: self._first_seen_s.get(item, now_s) for item in self._steps}
            self._scanned_revision = revision
        failure = None
        for item, since_s in self._first_seen_s.items():
            if now_s - since_s >= ABANDONED_S:
                try:
                    await self._steps[item]()
                except ObjstoreError as error:
                    # One unreachable bucket must not hold up the others.
                    failure = error
        if failure is not None:
            raise failure
        return JobState.IDLE

    async def status(self) -> JobStatus | None:
        found = (one for _, one in await self._registry.unfinished() if one.is_deleting)
        parts = {f"deletion of {one.name}": JobStatus(is_running=True) for one in found}
        return JobStatus(is_running=True, parts=parts) if parts else None

    async def _scan(self) -> dict[Item, Callable[[], Awaitable[None]]]:
        """Return the item of each unfinished request, with the step that recovers it."""
        steps: dict[Item, Callable[[], Awaitable[None]]] = {}
        for item, bucket in await self._registry.unfinished():
            if bucket.is_deleting:
                steps[item] = partial(self._recover, item)
            else:
                steps[item] = partial(self._finish_settings, bucket)
        for item in await self._registry.versioning.unfinished():
            steps[item] = partial(self._finish_versioning, item)
        return steps

    async def _finish_settings(self, bucket: BucketRecord) -> None:
        with suppress(NoSuchBucket):
            await self._settings.propagate(bucket, self._clock.now())
            _log.warning("bucket_settings_recovered", bucket=bucket.name)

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
