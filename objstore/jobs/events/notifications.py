"""The change log consumer that delivers bucket notifications to their targets."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import astuple, replace

from objstore.jobs.events.change_consumer import ChangeBatch, ChangeConsumer, ChangeHandler
from objstore.metadata.catalog import Catalog
from objstore.model.changes import Cause, Change
from objstore.model.targets import DISABLED_SUFFIX, Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.senders.pool import SenderPool
from objstore.outbound.senders.sender import Message
from objstore.s3.configurations.notification import NOTIFICATION, consumer_of
from objstore.s3.events import EventEncoder
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.events.failed_events import failure_mark
from objstore.service.targets.registry import TargetRegistry, serves

__all__ = ["NotificationConsumer"]


class NotificationConsumer(ChangeConsumer, ChangeHandler):
    """Applies a bucket's current rules to its changes. Each pair of bucket and target has its own cursor."""

    kind = "notify"

    def __init__(
        self, configurations: ConfigurationService, targets: TargetRegistry, catalog: Catalog
    ) -> None:
        self._catalog = catalog
        self._configurations = configurations
        self._targets = targets
        self._senders = SenderPool()

    async def deliver(self, batch: ChangeBatch) -> None:
        saved = await self._configurations.read(batch.bucket, NOTIFICATION)
        rules = [
            one for one in (saved.rules if saved else ()) if consumer_of(one) == batch.consumer
        ]
        if not rules:
            return
        name = batch.consumer.partition(":")[2]
        target = await self._targets.find(name)
        if target is None:
            await self._senders.drop(name)
            if await self._targets.find(name + DISABLED_SUFFIX):
                cause = f"the target {name} is disabled; set enable=on with `mc admin config set`, or remove its rules"
                raise OutboundError(cause, retryable=True)
        if target is None or not target.takes_events or not serves(target, batch.bucket):
            cause = f"the bucket has no target {name}; add it again, or remove its rules"
            raise OutboundError(cause, retryable=True)
        encoder = EventEncoder(batch.bucket, rules, is_minio=target.option("format") == "minio")
        events = [
            (change, Message(*astuple(event)))
            for change in batch.changes
            if (event := encoder.encode(change))
        ]
        if target.kind == "redis" and target.option("layout") == "namespace":
            events = [
                (change, await self._uncovered(batch, encoder, change) or message)
                for change, message in events
                if change.is_current
            ]
        if batch.state:  # Otherwise each retry would repeat the events behind the one that fails.
            await self._send_singly(batch, target, events[:1])
        if messages := [message for _, message in events if not message.is_sent]:
            try:
                await self._senders.send(target, messages)
            except OutboundError:
                await self._send_singly(batch, target, events)

    async def _uncovered(
        self, batch: ChangeBatch, encoder: EventEncoder, change: Change
    ) -> Message | None:
        """Return a creation event for the object that is current after a version or a delete marker was removed, if any."""
        if not change.is_versioned or change.cause not in (Cause.DELETE, Cause.EXPIRE):
            return None
        version = (await self._catalog.find(batch.bucket, change.key, with_data=False)).version
        if version is None or version.is_delete_marker:
            return None
        creation = replace(
            change,
            cause=Cause.PUT,
            version_id=version.version_id,
            size=version.size,
            etag=version.etag,
            content_type=version.system.content_type or "",
            user=version.user,
        )
        event = encoder.encode(creation)
        return Message(*astuple(event)) if event else None

    async def _send_singly(
        self, batch: ChangeBatch, target: Target, events: Sequence[tuple[Change, Message]]
    ) -> None:
        """Stop the cursor directly before the first event that fails, and name that event."""
        for change, message in events:
            try:
                if not message.is_sent:
                    await self._senders.send(target, [message])
            except OutboundError as error:
                batch.acknowledged, batch.state = change.number - 1, failure_mark(change.number)
                cause = f"{error} (key {change.key.decode(errors='replace')!r})"
                raise OutboundError(cause, retryable=True) from error
        batch.state = b""

    async def close(self) -> None:
        await self._senders.close()
