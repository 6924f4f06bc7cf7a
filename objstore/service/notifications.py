"""The request side of notifications: validation of destinations, and the event stream of ListenBucketNotification."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import structlog

from objstore.model.errors import InvalidArgument, Unavailable
from objstore.model.notifications import NotificationRule, Notifications
from objstore.model.objects import BucketRecord
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.senders.pool import send_once
from objstore.outbound.senders.sender import Message
from objstore.s3.arguments import invalid_argument
from objstore.s3.configurations.kind import Configuration
from objstore.s3.configurations.notification import NOTIFICATION, NotificationRequest
from objstore.s3.events import EventEncoder, encode_test_event
from objstore.service.change_feed import ChangeFeed
from objstore.service.configurations import ConfigurationService
from objstore.service.grants import notification_denial
from objstore.service.ports import Call, SetConfiguration
from objstore.service.targets import TargetRegistry
from objstore.service.writes.path import WritePath

__all__ = ["EventStream", "NotificationService"]

_WAIT_S: Final = 1.0
_GAP: Final = b'{"Records":null,"Err":"events were lost because this client read too slowly"}\n'

_log = structlog.get_logger("objstore.notifications")


class EventStream:
    """The events of one listener, from the time of its request."""

    def __init__(
        self, feed: ChangeFeed, bucket: BucketRecord, rule: NotificationRule, token: str
    ) -> None:
        self._feed = feed
        self._token = token
        self._encoder = EventEncoder(bucket, [rule], is_minio=True, quotes_keys=False)

    async def read(self, bucket: BucketRecord) -> bytes:
        """Return the next JSON lines, or nothing after about a second."""
        try:
            page = await self._feed.read(bucket, self._token, limit=1000, wait_s=_WAIT_S)
        except Unavailable:  # A client that reconnected would miss the events in between.
            await asyncio.sleep(_WAIT_S)
            return b""
        self._token = page.token
        events = filter(None, map(self._encoder.encode, page.changes))
        lines = b"".join([b'{"Records":[%b]}\n' % event.record for event in events])
        return _GAP + lines if page.has_gap else lines


class NotificationService:
    """Adds validation to the generic handlers of the notification configuration, and serves listeners."""

    def __init__(
        self,
        configurations: ConfigurationService,
        targets: TargetRegistry,
        feed: ChangeFeed,
        writes: WritePath,
    ) -> None:
        self._writes = writes
        self._configurations = configurations
        self._targets = targets
        self._feed = feed

    async def listen_bucket_notification(self, call: Call, rule: NotificationRule) -> EventStream:
        with self._writes.holding_back(call.bucket):
            return EventStream(self._feed, call.bucket, rule, await self._feed.start(call.bucket))

    def validating(self, handler: SetConfiguration) -> SetConfiguration:
        """Wrap the generic Put of bucket configurations so that it validates new destinations first."""

        async def put(call: Call, request: Configuration) -> Any:
            if isinstance(request, NotificationRequest) and request.value is not None:
                await self._validate(call, request.value, sends=not request.skips_validation)
            return await handler(call, request)

        return put

    async def _validate(self, call: Call, wanted: Notifications, *, sends: bool) -> None:
        """Existing destinations are not checked again, so that one that is down or removed does not block other changes."""
        saved = await self._configurations.read(call.bucket, NOTIFICATION) or Notifications(())
        await self._authorize(call, [rule for rule in wanted.rules if rule not in saved.rules])
        targets: dict[str, tuple[str, Target]] = {}
        for arn in sorted({rule.arn for rule in wanted.rules} - {rule.arn for rule in saved.rules}):
            target = await self._targets.resolve(arn, call.bucket.name)
            if target is None or not target.takes_events:
                cause = "The bucket has no such target. An administrator adds one with `objstore-node target add`."
                raise _invalid_destination(arn, cause)
            if sends and target.option("format") == "s3":
                targets[target.name] = arn, target
        body = encode_test_event(call.bucket.name, call.now, call.request_id)
        for arn, target in targets.values():
            try:
                await send_once(target, [Message("", body)])
            except OutboundError as error:
                # The cause names the address, which only administrators may see.
                _log.warning("target_test_failed", target=target.name, cause=str(error))
                cause = f"The target did not accept a test event. `objstore-node target test {target.name}` shows why."
                raise _invalid_destination(arn, cause) from error

    async def _authorize(self, call: Call, rules: list[NotificationRule]) -> None:
        context, bucket = call.permission.context, call.bucket
        for rule in rules:
            target = await self._targets.resolve(rule.arn, bucket.name)
            if denial := target and notification_denial(context, bucket, target, rule.prefix or ""):
                raise _invalid_destination(rule.arn, f"{call.identity.name} {denial}.")


def _invalid_destination(arn: str, cause: str) -> InvalidArgument:
    return invalid_argument(
        f"Unable to validate the following destination configurations: {arn}. {cause}",
        name=arn,
        value=cause,
    )
