"""The steps between a gateway's write and the catalog: bucket quota -> deletion fence -> feature gate -> commit.

The first two apply only to spread buckets, where one partition cannot enforce the rule alone. `GatedCatalog` has the last two.

Deletion. A write that meets the fence of a DeleteBucket cancels that deletion and is proposed again.

Quota. The partition compares a command's quota with its own usage only. The command therefore carries the quota minus the usage
of the other partitions, minus all earlier commits that are in flight on any node (`objstore.service.writes_in_flight`). Those may
be counted twice or may fail, so a write that is rejected because of them waits for them and tries again. The quota is exact while
all nodes respond. Otherwise it can be exceeded by the writes that unresponsive nodes are committing at that moment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from time import monotonic
from typing import Any, Final

from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.metadata.lookups import sum_usages
from objstore.metadata.partitioning import partition_of
from objstore.metadata.state_machine.commands import (
    Command,
    CommandResult,
    CompleteUpload,
    PutPart,
    PutVersion,
)
from objstore.model.errors import OperationAborted, QuotaExceeded, SlowDown
from objstore.model.names import CanonicalId, ObjectKey
from objstore.model.objects import BucketRecord, Quota, Usage
from objstore.service.gated_catalog import GatedCatalog
from objstore.service.ports import Ids
from objstore.service.spread_deletion import SpreadDeletion, fence_holder
from objstore.service.writes_in_flight import InFlight
from objstore.tasks import shielded

__all__ = ["CommandPipeline"]

FENCES_MAX: Final = 8
"""The number of deletions that one write cancels before it gives up."""
QUOTA_WAIT_S: Final = 10.0
QUOTA_POLL_S: Final = 0.005

_Growing = PutVersion | PutPart | CompleteUpload


class CommandPipeline(GatedCatalog):
    """The `Catalog` of a gateway's services."""

    def __init__(
        self, catalog: Catalog, gate: FeatureGate, ids: Ids, in_flight: Callable[[], InFlight]
    ) -> None:
        super().__init__(catalog, gate)
        self._gate_and_commit = super().submit
        self._ids = ids
        self._in_flight = in_flight

    def submit(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Coroutine[Any, Any, CommandResult]:
        if bucket.spread == 1:
            return self._gate_and_commit(bucket, key, command)
        if isinstance(command, _Growing) and command.quota is not None:
            return self._within_quota(bucket, key, command, command.quota)
        return self._past_fences(bucket, key, command)

    async def _past_fences(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> CommandResult:
        for _ in range(FENCES_MAX):
            try:
                return await self._gate_and_commit(bucket, key, command)
            except OperationAborted as error:
                holder = fence_holder(error)
                if holder is None:
                    raise
            deletion = SpreadDeletion(self, self._ids, bucket, command.at)
            await deletion.cancel(holder, partition_of(bucket.bucket_id, bucket.spread, key))
            # The rejection is the stored result of the old operation ID.
            command = replace(command, op_id=self._ids.op())
        raise OperationAborted(bucket_name=bucket.name)

    async def _within_quota(
        self, bucket: BucketRecord, key: ObjectKey, command: _Growing, quota: Quota
    ) -> CommandResult:
        writes, write = self._in_flight(), command.op_id.hex()
        scope = CanonicalId(f"bucket/{bucket.bucket_id.hex()}")
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        deadline = monotonic() + QUOTA_WAIT_S
        try:
            # Before usage is read, so that a commit that ends in between is counted twice and never missed.
            earlier = await writes.begin(scope, write, _size_of(command))
            while True:
                states = await self.partition_states(bucket)
                elsewhere = sum_usages(s.usage for s in states if s.partition != partition)
                narrowed = replace(
                    command, op_id=self._ids.op(), quota=_left_of(quota, elsewhere, earlier)
                )
                try:
                    return await self._past_fences(bucket, key, narrowed)
                except QuotaExceeded as error:
                    left = _left_of(quota, sum_usages(state.usage for state in states), (0, 0))
                    (limit,) = error.detail
                    if not earlier[1] or getattr(left, limit) == 0:
                        raise QuotaExceeded(**{limit: getattr(quota, limit)}) from error
                earlier = await _fewer(writes, scope, write, earlier, deadline)
        finally:
            await shielded(writes.end(scope, write))


async def _fewer(
    writes: InFlight, scope: CanonicalId, write: str, earlier: tuple[int, int], deadline: float
) -> tuple[int, int]:
    """Wait until an earlier commit has ended, and return the rest."""
    pause_s = QUOTA_POLL_S
    while (left := await writes.before(scope, write))[1] >= earlier[1]:
        if monotonic() > deadline:
            raise SlowDown("the bucket is near its quota, and earlier writes are still in flight")
        await asyncio.sleep(pause_s)
        pause_s *= 1.5
    return left


def _size_of(command: _Growing) -> int:
    if isinstance(command, PutVersion):
        return command.version.size
    return command.part.size if isinstance(command, PutPart) else 0


def _left_of(quota: Quota, used: Usage, in_flight: tuple[int, int]) -> Quota:
    taken = used.size_bytes + used.part_bytes + in_flight[0], used.versions + in_flight[1]
    limits = zip((quota.bytes_max, quota.objects_max), taken, strict=True)
    return Quota(*(None if limit is None else max(0, limit - part) for limit, part in limits))
