"""The request side of notifications: validation of destinations."""

from __future__ import annotations

from typing import Any

import structlog

from objstore.model.buckets.notifications import NotificationRule, Notifications
from objstore.model.errors import InvalidArgument
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.senders.pool import send_once
from objstore.outbound.senders.sender import Message
from objstore.s3.configurations.kind import Configuration
from objstore.s3.configurations.notification import NOTIFICATION, NotificationRequest
from objstore.s3.events import encode_test_event
from objstore.s3.syntax.arguments import invalid_argument
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.ports import Call, SetConfiguration
from objstore.service.targets.grants import notification_denial
from objstore.service.targets.registry import TargetRegistry

__all__ = ["NotificationService"]

_log = structlog.get_logger("objstore.notifications")


class NotificationService:
    """Adds validation to the generic handlers of the notification configuration."""

    def __init__(self, configurations: ConfigurationService, targets: TargetRegistry) -> None:
        self._configurations = configurations
        self._targets = targets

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
