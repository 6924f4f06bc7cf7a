"""The change log consumer of bucket replication."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple

from objstore.cluster.feature_level import FeatureGate
from objstore.jobs.events.change_consumer import ChangeConsumer, ChangeHandler
from objstore.jobs.job import JobStatus
from objstore.metadata.catalog import Catalog
from objstore.model.buckets.replication import CONSUMER_KIND, progress_of
from objstore.model.changes import Cursor
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord
from objstore.observability.metrics import Gauge
from objstore.replication.store import DataStore
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.objects.merge_batch import BATCH_ENTRIES_MAX
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.reading import ObjectReader
from objstore.service.ports import Ids
from objstore.service.targets.grants import Grants
from objstore.service.targets.registry import TargetRegistry

if TYPE_CHECKING:
    from objstore.bucket_replication.delivery import DeliveryParts

__all__ = ["BucketReplicationConsumer", "ReplicationParts"]


class ReplicationParts(NamedTuple):
    """The dependencies of the consumer."""

    catalog: Catalog
    data: DataStore
    keys: DataKeys
    configurations: ConfigurationService
    targets: TargetRegistry
    ids: Ids
    clock: Clock
    host_id: bytes
    grants: Grants
    features: FeatureGate


class BucketReplicationConsumer(ChangeConsumer):
    """Runs one `Delivery` for each cursor. The sending code loads with the first one, so that the server starts faster."""

    kind = CONSUMER_KIND
    batch_size = BATCH_ENTRIES_MAX
    linger_s = 0.2
    has_own_work = True

    def __init__(self, parts: ReplicationParts) -> None:
        self._parts = parts
        self._opened: DeliveryParts | None = None
        self._results: Counter[str] = Counter(completed=0, failed=0)

    @asynccontextmanager
    async def follow(
        self, name: str, cursor: Cursor, wake: Callable[[], None]
    ) -> AsyncIterator[ChangeHandler]:
        from objstore.bucket_replication.delivery import Delivery  # noqa: PLC0415 - see above

        delivery = Delivery(self._opened or self._open(), name, cursor, wake)
        try:
            yield delivery
        finally:
            await delivery.stop()

    async def close(self) -> None:
        if self._opened is not None:
            await self._opened.sending.destinations.close()

    async def status(
        self, bucket: BucketRecord, to: str, at: Cursor, backlog: JobStatus, /
    ) -> JobStatus:
        """`done` counts the versions that a resync or another scan has read."""
        rules, state = (
            await self._parts.configurations.read(bucket, REPLICATION),
            progress_of(at.state),
        )
        left = (backlog.left or 0) + len(state.failures) + state.unlisted
        return JobStatus(
            is_running=bool(left or state.scan or (rules and rules.due_scan(to, state))),
            left=left,
            done=state.scanned if state.scan else None,
            error=at.error or next((one.cause for one in state.failures), state.catalog_error),
            is_paused=rules is None or to not in rules.by_destination,
        )

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_bucket_replication_attempts",
            "Versions, markers and changes that this node has sent since its start, by result.",
            lambda: self._results,
            label="result",
        )

    def _open(self) -> DeliveryParts:
        from objstore.bucket_replication import (  # noqa: PLC0415 - see the class
            delivery,
            destinations,
            key_queues,
            sender,
            transfer,
        )

        parts = self._parts
        source = transfer.Source(parts.catalog, ObjectReader(parts.catalog, parts.data), parts.keys)
        opened = destinations.Destinations(parts.targets, source, parts.clock, parts.host_id)
        sending = sender.SenderParts(
            parts.catalog,
            opened,
            parts.ids,
            parts.clock,
            parts.grants,
            parts.features,
            self._results,
        )
        self._opened = delivery.DeliveryParts(
            sending, parts.configurations, defaultdict(key_queues.new_slots)
        )
        return self._opened
