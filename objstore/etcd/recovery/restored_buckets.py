"""The job that reopens the buckets whose records were written back to a rolled-back etcd.

If the rollback also covered a majority of a bucket's catalog replicas, those partitions no longer know the bucket. It would be
listed, but reject every request.
"""

from __future__ import annotations

import os

from objstore.cluster.control.store import ControlStore
from objstore.jobs.job import Job, JobState, Scope
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.instant import Clock
from objstore.service.configurations.propagation import SettingsPropagation
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry

__all__ = ["RestoredBuckets"]


class RestoredBuckets(Job):
    """Reopens each bucket in `names`, and removes it from that set. `ControlRepair` adds the names."""

    name = "restored-buckets"
    scope = Scope.NODE

    def __init__(
        self, names: set[str], control: ControlStore, catalog: Catalog, clock: Clock
    ) -> None:
        super().__init__()
        self._names = names
        self._control = control
        self._catalog = catalog
        self._clock = clock
        self._ids = Ids(os.urandom)

    async def work(self) -> JobState:
        """Open each restored bucket in all of its catalog partitions, and send them its settings again.

        A partition that still knows the bucket keeps its contents.
        """
        for name in sorted(self._names):
            registry = BucketRegistry(self._control, self._catalog, self._ids)
            bucket = await registry.find(name)
            if bucket is not None and not bucket.is_deleting:
                now = self._clock.now()
                await self._catalog.submit_all(bucket, OpenShard, op_id=self._ids.op(), at=now)
                await SettingsPropagation(registry, self._control).propagate(bucket, now)
            self._names.discard(name)
        return JobState.IDLE
