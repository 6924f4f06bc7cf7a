"""The change log consumer that delivers bucket notifications to their targets."""

from __future__ import annotations

from msgspec.structs import astuple

from objstore.jobs.change_consumer import ChangeBatch, ChangeConsumer
from objstore.model.changes import Change
from objstore.outbound.errors import OutboundError
from objstore.outbound.senders.pool import SenderPool
from objstore.outbound.senders.sender import Message
from objstore.s3.configurations.notification import NOTIFICATION, consumer_of
from objstore.s3.events import EventEncoder
from objstore.service.configurations import ConfigurationService
from objstore.service.targets import TargetRegistry

__all__ = ["NotificationConsumer"]


class NotificationConsumer(ChangeConsumer):
    """Applies a bucket's current rules to its changes. Each pair of bucket and target has its own cursor."""

    kind = "notify"
    batch_size = 500

    def __init__(self, configurations: ConfigurationService, targets: TargetRegistry) -> None:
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
        if target is None or not target.takes_events or not target.allows(batch.bucket.name):
            cause = f"the bucket has no target {name}; add it again, or remove its rules"
            raise OutboundError(cause, retryable=True)
        encoder = EventEncoder(batch.bucket, rules, is_minio=target.option("format") == "minio")
        changes: list[Change] = []
        messages: list[Message] = []
        for change in batch.changes:
            if event := encoder.encode(change):
                changes.append(change)
                messages.append(Message(*astuple(event)))
        if not messages:
            return
        try:
            await self._senders.send(target, messages)
        except OutboundError:
            sent = next((i for i, one in enumerate(messages) if not one.is_sent), len(messages))
            if sent:
                batch.acknowledge(changes[sent - 1])
            raise

    async def close(self) -> None:
        await self._senders.close()
