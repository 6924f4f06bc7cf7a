"""The admin API operations of bucket replication: status, failures and resync."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, Literal
from urllib.parse import urlsplit

from msgspec import Struct

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.redaction import delivery_error
from objstore.bucket_replication.extras import EFFECTS
from objstore.metadata.catalog import Catalog
from objstore.model.buckets.replication import Failure, Progress, consumer_name, progress_of
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY, is_warehouse
from objstore.model.instant import MS_PER_SECOND
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.service.bucket_replication.rules import ReplicationRules
from objstore.service.events.change_log import consumer_statuses, log_ends
from objstore.service.registry import BucketRegistry
from objstore.service.targets.grants import replication_denial
from objstore.service.targets.registry import TargetRegistry

__all__ = ["BucketReplicationApi"]

_FAILURES_MAX: Final = 100
_CatalogState = Literal["", "current", "waiting"]


class ReplicatedBucket(Struct, frozen=True, forbid_unknown_fields=True):
    """The source bucket."""

    bucket: str


class ResyncRequest(ReplicatedBucket, frozen=True, forbid_unknown_fields=True):
    """A request to send everything that a destination lacks."""

    destination: str = ""
    """`TARGET/BUCKET`; empty for all destinations."""


class ReplicationFailure(Struct, frozen=True):
    """A change that is not replicated."""

    key: str
    version_id: str
    operation: Literal["write", "delete"]
    cause: str
    attempts: int
    since: int
    """The time of the first failure, in milliseconds since 1970."""
    is_final: bool = False
    """Whether the destination would reject it again. Only a resync, or a change of its tags or lock, retries it."""


class DroppedAttribute(Struct, frozen=True):
    """Something that the destination lacks, and that replication does without."""

    name: str
    effect: str
    count: int
    """The number of changes that were sent without it."""


class DestinationStatus(Struct, frozen=True):
    """The state of one destination. It is up to a second old."""

    name: str
    target: str
    bucket: str
    backlog: int
    lag_seconds: float
    error: str
    """Why the backlog is waiting; empty while the destination works."""
    lost: int
    """Changes that left the log before they were sent. A scan has replaced them."""
    lost_deletes: int
    """An upper bound of the version deletions that will never be sent. The destination keeps these versions."""
    is_scanning: bool
    scanned: int
    failed: int
    failures: list[ReplicationFailure]
    """Up to 100 of them. Empty if the caller may not list the bucket's versions."""
    is_paused: bool = False
    """Whether all its rules are disabled. The backlog waits until one is enabled again."""
    catalog: _CatalogState = ""
    """The Iceberg catalog of a warehouse at the destination; empty if there is none to send."""
    catalog_error: str = ""
    """Why it cannot be sent. Without an error, a waiting catalog counts as one change of the backlog."""
    dropped: list[DroppedAttribute] = []


class ReplicationReport(Struct, frozen=True):
    """The destinations of the enabled and paused rules."""

    destinations: list[DestinationStatus]


class ReplicationTarget(Struct, frozen=True):
    """An S3 target, with the ARN for `Role`."""

    name: str
    arn: str


class ReplicationTargets(Struct, frozen=True):
    """The targets that a bucket may use."""

    targets: list[ReplicationTarget]


class BucketReplicationApi:
    """Authorizes each operation like the S3 operation on the replication configuration."""

    def __init__(
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        rules: ReplicationRules,
        targets: TargetRegistry,
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._rules = rules
        self._targets = targets

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="buckets/{bucket}/replication",
            summary="Get the backlog and the failures of each replication destination.",
            serve=self._status,
        )
        yield Operation(
            method="POST",
            path="buckets/{bucket}/replication/resync",
            summary="Send every version that the rules cover and a destination lacks.",
            serve=self._resync,
        )
        yield Operation(
            method="GET",
            path="buckets/{bucket}/replication/targets",
            summary="List the targets that a bucket may replicate to.",
            serve=self._list_targets,
        )

    async def _status(
        self, principal: AdminPrincipal, request: ReplicatedBucket
    ) -> ReplicationReport:
        bucket = await principal.bucket_for(self._registry, request.bucket, "GetBucketReplication")
        replication = await self._rules.read(bucket)
        if not replication.rules:
            return ReplicationReport([])
        statuses = await consumer_statuses(self._catalog, bucket)
        logs = [page.state.cursors for page in await log_ends(self._catalog, bucket)]
        found = []
        for destination in replication.destinations:
            name = consumer_name(destination)
            if (status := statuses.get(name)) is None:
                continue
            parts = [progress_of(cursors[name].state) for cursors in logs if name in cursors]
            failures = [failure for part in parts for failure in part.failures]
            target, _, remote = destination.partition("/")
            saved = await self._targets.find(target)
            host = (saved and urlsplit(saved.url).hostname) or ""
            current = None
            if is_warehouse(bucket) or any(part.checked for part in parts):
                head = await self._catalog.find(bucket, ICEBERG_CATALOG_KEY, with_data=False)
                current = head.version
            catalog, cause = _catalog_state(replication.due_catalog(destination, current), parts)
            found.append(
                DestinationStatus(
                    destination,
                    target,
                    remote,
                    backlog=status.backlog or int(catalog == "waiting" and not cause),
                    lag_seconds=max(0, principal.now - (status.oldest or principal.now))
                    / MS_PER_SECOND,
                    error=delivery_error(principal, bucket, status.error, host),
                    lost=status.lost,
                    lost_deletes=sum(part.lost_deletes for part in parts),
                    is_scanning=any(
                        p.scan
                        or (p.held_scan and not cause)
                        or replication.due_scan(destination, p)
                        for p in parts
                    ),
                    scanned=sum(part.scanned for part in parts),
                    failed=len(failures) + sum(part.unlisted for part in parts),
                    failures=_shown(principal, bucket, failures, host),
                    is_paused=destination not in replication.by_destination,
                    catalog=catalog,
                    catalog_error=delivery_error(principal, bucket, cause, host),
                    dropped=_dropped(parts),
                )
            )
        return ReplicationReport(found)

    async def _resync(self, principal: AdminPrincipal, request: ResyncRequest) -> Nothing:
        bucket = await principal.bucket_for(self._registry, request.bucket, "PutBucketReplication")
        context = principal.context("PutBucketReplication", bucket)
        await self._rules.resync(context, bucket, request.destination)
        return Nothing()

    async def _list_targets(
        self, principal: AdminPrincipal, request: ReplicatedBucket
    ) -> ReplicationTargets:
        bucket = await principal.bucket_for(self._registry, request.bucket, "PutBucketReplication")
        context = principal.context("PutBucketReplication", bucket)
        stores = [one for one in await self._targets.list() if one.kind == "s3"]
        usable = [one for one in stores if not replication_denial(context, bucket, one)]
        return ReplicationTargets([ReplicationTarget(t.name, t.arn(bucket.region)) for t in usable])


def _catalog_state(
    due: ObjectVersion | None, parts: Sequence[Progress]
) -> tuple[_CatalogState, str]:
    date = max((part.catalog_date for part in parts), default=0)
    if due is None or due.last_modified == date:
        return "current" if due else "", ""
    return "waiting", max((part.catalog_error for part in parts), default="")


def _dropped(parts: Sequence[Progress]) -> list[DroppedAttribute]:
    counts = sum((Counter(part.dropped) for part in parts), Counter[str]())
    return [DroppedAttribute(name, EFFECTS.get(name, ""), counts[name]) for name in sorted(counts)]


def _shown(
    principal: AdminPrincipal, bucket: BucketRecord, failures: Sequence[Failure], host: str
) -> list[ReplicationFailure]:
    try:
        if failures:
            principal.require("ListObjectVersions", bucket)
    except ConsoleError:
        return []
    return [
        ReplicationFailure(
            f.key.decode(),
            f.version_id,
            "delete" if f.is_delete else "write",
            delivery_error(principal, bucket, f.cause, host),
            f.attempts,
            f.since,
            f.is_final,
        )
        for f in sorted(failures, key=lambda failure: failure.since)[:_FAILURES_MAX]
    ]
