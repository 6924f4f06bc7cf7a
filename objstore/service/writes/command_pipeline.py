"""The steps between a gateway's write and the catalog: bucket quota -> fences and holds -> feature gate -> commit.

The first two apply only to spread buckets, where one partition cannot enforce the rule alone. `GatedCatalog` has the last two.

Deletion. A write that meets the fence of a DeleteBucket cancels that deletion and is proposed again.

Snapshots. A write that a snapshot holds is proposed again until the hold ends. After `HOLD_S` it cancels the snapshot, whose
creator may have crashed (`objstore.service.snapshots.registry`).

Quota. The partition compares a command's quota with its own usage only. The command therefore carries the quota minus the usage
of the other partitions, minus all earlier commits that are in flight on any node (`objstore.service.quotas.writes_in_flight`).
Those may be counted twice or may fail, so a write that is rejected because of them waits for them and tries again. The quota is
exact while all nodes respond. Otherwise it can be exceeded by the writes that unresponsive nodes are committing at that moment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from time import monotonic
from typing import Any, Final

from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.metadata.lookups import sum_usages
from objstore.metadata.partitioning import partition_of
from objstore.metadata.state_machine.commands import Command, CommandResult, DropSnapshot
from objstore.model.buckets.snapshots import created_at
from objstore.model.errors import OperationAborted, QuotaExceeded, SlowDown
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import CanonicalId, ObjectKey, PartitionId
from objstore.model.objects import BucketRecord, Quota, Usage
from objstore.runtime.tasks import shielded
from objstore.service.bucket_partitions.spread_deletion import SpreadDeletion, fence_holder
from objstore.service.ports import Ids
from objstore.service.quotas.writes_in_flight import InFlight
from objstore.service.writes.gated_catalog import GatedCatalog

__all__ = ["CommandPipeline", "is_abandoned"]

FENCES_MAX: Final = 8
"""The number of deletions that one write cancels before it gives up."""
HOLD_S: Final = 3.0
"""The longest wait for one snapshot. It outlasts the failover of a partition leader."""
HOLD_POLL_S: Final = 0.05
QUOTA_WAIT_S: Final = 10.0
QUOTA_POLL_S: Final = 0.005


def is_abandoned(snapshot_id: int, now: Instant) -> bool:
    """Return whether a snapshot that still holds writes is too old to wait for. A wrong clock can only cancel it early."""
    return now - created_at(snapshot_id) > 4 * HOLD_S * MS_PER_SECOND


class CommandPipeline(GatedCatalog):
    """The `Catalog` of a gateway's services."""

    def __init__(self, catalog: Catalog, gate: FeatureGate, ids: Ids, in_flight: InFlight) -> None:
        super().__init__(catalog, gate)
        self._gate_and_commit = super().submit
        self._ids = ids
        self._in_flight = in_flight

    def submit(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Coroutine[Any, Any, CommandResult]:
        if bucket.spread == 1:
            return self._gate_and_commit(bucket, key, command)
        if (quota := getattr(command, "quota", None)) is not None:
            return self._within_quota(bucket, key, command, quota)
        return self._past_fences(bucket, key, command)

    async def submit_unblocked(
        self, bucket: BucketRecord, partition: PartitionId, command: Command
    ) -> CommandResult:
        """Like `submit_to`, but get past fences and holds as a write does."""
        return await self._unblocking(
            bucket, partition, partial(self.submit_to, partition), command
        )

    def _past_fences(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Coroutine[Any, Any, CommandResult]:
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        return self._unblocking(
            bucket, partition, partial(self._gate_and_commit, bucket, key), command
        )

    async def _unblocking(
        self,
        bucket: BucketRecord,
        partition: PartitionId,
        submit: Callable[[Command], Awaitable[CommandResult]],
        command: Command,
    ) -> CommandResult:
        fences, held_since_s = 0, None
        while fences < FENCES_MAX:
            try:
                return await submit(command)
            except OperationAborted as error:
                holder, snapshot = fence_holder(error), error.detail.get("held_by_snapshot")
                if holder is None and snapshot is None:
                    raise
            if holder is not None:
                fences += 1
                await SpreadDeletion(self, self._ids, bucket, command.at).cancel(holder, partition)
            elif isinstance(snapshot, int):
                held_since_s = held_since_s or monotonic()
                await self._await_hold(partition, command, snapshot, monotonic() - held_since_s)
            # The rejection is the stored result of the old operation ID.
            command = replace(command, op_id=self._ids.op())
        raise OperationAborted(bucket_name=bucket.name)

    async def _await_hold(
        self, partition: PartitionId, held: Command, snapshot: int, waited_s: float
    ) -> None:
        if waited_s < HOLD_S and not is_abandoned(snapshot, held.at):
            await asyncio.sleep(min(HOLD_POLL_S, QUOTA_POLL_S + waited_s / 2))
            return
        header: dict[str, Any] = {
            "op_id": self._ids.op(),
            "at": held.at,
            "bucket_id": held.bucket_id,
        }
        await self.submit_to(
            partition, DropSnapshot(**header, snapshot=snapshot, only_if_holding=True)
        )

    async def _within_quota(
        self, bucket: BucketRecord, key: ObjectKey, command: Command, quota: Quota
    ) -> CommandResult:
        writes, write = self._in_flight, command.op_id.hex()
        scope = CanonicalId(f"bucket/{bucket.bucket_id.hex()}")
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        deadline = monotonic() + QUOTA_WAIT_S
        try:
            # Before usage is read, so that a commit that ends in between is counted twice and never missed.
            earlier = await writes.begin(scope, write, command.quota_bytes() or 0)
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


def _left_of(quota: Quota, used: Usage, in_flight: tuple[int, int]) -> Quota:
    taken = used.used_bytes + in_flight[0], used.versions + in_flight[1]
    limits = zip((quota.bytes_max, quota.objects_max), taken, strict=True)
    return Quota(*(None if limit is None else max(0, limit - part) for limit, part in limits))
