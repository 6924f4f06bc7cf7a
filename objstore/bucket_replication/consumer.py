"""The change log consumer of bucket replication."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

import structlog
from msgspec import msgpack

from objstore.jobs.change_consumer import ChangeBatch, ChangeConsumer, ChangeGap
from objstore.metadata.catalog import Catalog
from objstore.model.bucket_replication import CONSUMER_KIND, Scan, progress_of
from objstore.model.instant import Clock
from objstore.model.names import BucketId, PartitionId
from objstore.observability.metrics import Gauge
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.merge_batch import BATCH_ENTRIES_MAX
from objstore.service.configurations import ConfigurationService
from objstore.service.encryption import DataKeys
from objstore.service.grants import Grants
from objstore.service.ports import DataStore, Ids
from objstore.service.reading import ObjectReader
from objstore.service.targets import TargetRegistry

if TYPE_CHECKING:
    from objstore.bucket_replication.delivery import DeliveryParts

__all__ = ["BucketReplicationConsumer", "ReplicationParts"]

_log = structlog.get_logger("objstore.worker")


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


class BucketReplicationConsumer(ChangeConsumer):
    """Runs one `Delivery` for each batch. The sending code loads with the first one, so that the server starts faster."""

    kind = CONSUMER_KIND
    batch_size = BATCH_ENTRIES_MAX
    linger_s = 0.2
    has_own_work = True

    def __init__(self, parts: ReplicationParts) -> None:
        self._parts = parts
        self._opened: DeliveryParts | None = None
        self._done: dict[tuple[BucketId, PartitionId, str], dict[int, str | None]] = {}
        self._results: Counter[str] = Counter(completed=0, failed=0)

    async def deliver(self, batch: ChangeBatch) -> None:
        from objstore.bucket_replication.delivery import Delivery  # noqa: PLC0415 - see above

        replication = await self._parts.configurations.read(batch.bucket, REPLICATION)
        if (
            replication is None
            or batch.consumer.partition(":")[2] not in replication.by_destination
        ):
            return
        delivery = Delivery(self._opened or self._open(), batch, replication)
        place = (batch.bucket.bucket_id, batch.partition, batch.consumer)
        done = self._done.pop(place, {})
        try:
            await delivery.run(done)
        finally:
            if done:
                self._done[place] = done
            failed = sum(bool(item.error) for item in delivery.sent)
            self._results.update(completed=len(delivery.sent) - failed, failed=failed)

    async def on_gap(self, gap: ChangeGap) -> None:
        progress = progress_of(gap.state)
        progress.start_scan(Scan.MISSED)
        replication = await self._parts.configurations.read(gap.bucket, REPLICATION)
        destination = gap.consumer.partition(":")[2]
        rules = () if replication is None else replication.by_destination.get(destination, ())
        if any(rule.deletes for rule in rules):
            progress.lost_deletes += gap.lost
            _log.error("version_deletions_may_be_lost", bucket=gap.bucket.name, to=destination)
        gap.state = msgpack.encode(progress)

    async def close(self) -> None:
        if self._opened is not None:
            await self._opened.destinations.close()

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_bucket_replication_attempts",
            "Versions, markers and changes that this node has sent since its start, by result.",
            lambda: self._results,
            label="result",
        )

    def _open(self) -> DeliveryParts:
        from objstore.bucket_replication import delivery, destinations, transfer  # noqa: PLC0415 - see the class

        parts = self._parts
        source = transfer.Source(parts.catalog, ObjectReader(parts.catalog, parts.data), parts.keys)
        opened = destinations.Destinations(parts.targets, source, parts.clock, parts.host_id)
        self._opened = delivery.DeliveryParts(
            parts.catalog, opened, parts.ids, parts.clock, parts.grants
        )
        return self._opened
