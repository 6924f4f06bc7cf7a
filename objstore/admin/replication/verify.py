"""The admin API operation that compares a bucket with one of its replication destinations."""

from __future__ import annotations

import base64
from collections.abc import Callable
from dataclasses import dataclass

from msgspec import DecodeError, Struct, msgpack
from msgspec.structs import replace

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.admin.redaction import delivery_error
from objstore.bucket_replication.destinations import Destinations
from objstore.bucket_replication.verify import Position, Selection, Verification, VerificationStep
from objstore.metadata.catalog import Catalog
from objstore.model.buckets.replication import Replication
from objstore.model.errors import NoSuchReplicationConfiguration
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord
from objstore.outbound.errors import OutboundError
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.events.change_log import log_ends
from objstore.service.registry import BucketRegistry

__all__ = ["ReplicationVerifyApi", "decode_position"]


class VerifyRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A request for one step of a verification."""

    bucket: str
    destination: str
    """`TARGET/BUCKET`."""
    prefix: str = ""
    deep: bool = False
    """Read every body, even if the stored digests match."""
    current_only: bool = False
    after: str = ""
    """The `next` of the previous step."""


@dataclass(frozen=True)
class ReplicationVerifyApi:
    """Needs a store-wide permission, because it reads the destination with the target's credentials and names its keys."""

    registry: BucketRegistry
    catalog: Catalog
    configurations: ConfigurationService
    new_destinations: Callable[[], Destinations]
    clock: Clock

    def operation(self) -> Operation:
        return Operation(
            method="POST",
            path="buckets/{bucket}/replication/verify",
            summary="Compare the next versions of a bucket with their replicas. This changes nothing.",
            serve=self._verify,
            action="objstore:VerifyReplication",
            is_long=True,
        )

    async def _verify(self, principal: AdminPrincipal, request: VerifyRequest) -> VerificationStep:
        bucket = await find_bucket(self.registry, request.bucket)
        principal.require("GetBucketReplication", bucket)
        principal.require("ListObjectVersions", bucket)
        try:
            step = await self._step(bucket, request)
        except OutboundError as error:
            cause = delivery_error(principal, bucket, str(error))
            if error.retryable:
                raise ConsoleError(503, "DestinationUnavailable", cause) from error
            raise ConsoleError(409, "InvalidDestination", cause) from error
        step.failures = [
            replace(one, reason=delivery_error(principal, bucket, one.reason))
            if "unverified" in one.differences
            else one
            for one in sorted(step.failures, key=lambda one: one.key)
        ]
        return step

    async def _step(self, bucket: BucketRecord, request: VerifyRequest) -> VerificationStep:
        saved = await self.configurations.read(bucket, REPLICATION)
        if saved is None:
            raise NoSuchReplicationConfiguration(bucket_name=bucket.name)
        replication = await self._with_paused_rules(bucket, saved)
        if request.destination not in replication.by_destination:
            message = "No enabled or paused rule has this destination. Name one as TARGET/BUCKET."
            raise ConsoleError(400, "InvalidArgument", message)
        position = decode_position(request.after)
        selection = Selection(
            replication, request.destination, request.prefix.encode(), request.current_only
        )
        destinations = self.new_destinations()
        try:
            comparison = await destinations.comparison(
                bucket, request.destination, deep=request.deep
            )
            verification = Verification(comparison, selection, self.clock)
            if await verification.advance(position):
                verification.results.next = base64.b64encode(msgpack.encode(position)).decode()
        finally:
            await destinations.close()
        return verification.results

    async def _with_paused_rules(self, bucket: BucketRecord, saved: Replication) -> Replication:
        """Enable the paused rules below all others, because the destination is still owed their versions."""
        if not saved.disabled_rules:
            return saved
        logs = await log_ends(self.catalog, bucket)
        paused = {index for log in logs for index in log.state.paused_rules}
        offset = 1 + max(rule.priority or 0 for rule in saved.rules)
        rules = (
            replace(rule, is_enabled=True, priority=(rule.priority or 0) - offset)
            if index in paused and not rule.is_enabled
            else rule
            for index, rule in enumerate(saved.rules)
        )
        return Replication(saved.role, tuple(rules))


def decode_position(text: str) -> Position:
    if not text:
        return Position()
    try:
        return msgpack.decode(base64.b64decode(text, validate=True), type=Position)
    except (DecodeError, ValueError, RecursionError) as error:
        message = "`after` must be the `next` of the previous response."
        raise ConsoleError(400, "InvalidParameter", message) from error
