"""The handlers of `mc replicate status` and `mc replicate resync`. Figures that the server does not measure are omitted."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from objstore.metadata.catalog import Catalog
from objstore.model.buckets.replication import Progress, Scan, consumer_name, progress_of
from objstore.model.changes import Cause, LogPage
from objstore.model.errors import InvalidArgument, NoSuchReplicationConfiguration
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import BucketRecord
from objstore.s3.configurations.bucket_replication import SavedReplication
from objstore.s3.extensions.minio_replication import MinioReplicationInput
from objstore.s3.syntax.dates import iso_date
from objstore.service.bucket_replication.rules import ReplicationRules
from objstore.service.events.change_log import log_ends
from objstore.service.ports import Call

__all__ = ["MinioReplicationService"]

_SIZED_CHANGES_MAX: Final = 1000
_WRITES: Final = frozenset({Cause.PUT, Cause.POST, Cause.COPY, Cause.COMPLETE})


class _Figures(NamedTuple):
    sent: int
    sent_bytes: int
    queued: int
    queued_bytes: int
    failed: int

    def document(self) -> dict[str, Any]:
        """A failure counts in every period for as long as it lasts, because it is retried."""
        return {
            "replicationCount": self.sent,
            "completedReplicationSize": self.sent_bytes,
            "pendingReplicationCount": self.queued,
            "pendingReplicationSize": self.queued_bytes,
            "failedReplicationCount": self.failed,
            "failed": {
                name: {"count": self.failed} for name in ("lastMinute", "lastHour", "totals")
            },
            "queued": {"curr": {"count": self.queued, "bytes": self.queued_bytes}},
        }


class MinioReplicationService:
    """Reads the figures from the change log cursors, so every node reports the same."""

    def __init__(self, catalog: Catalog, rules: ReplicationRules) -> None:
        self._catalog = catalog
        self._rules = rules

    async def get_replication_metrics(
        self, call: Call, request: MinioReplicationInput
    ) -> dict[str, Any]:
        bucket, saved = call.bucket, await self._rules.read(call.bucket)
        logs = await log_ends(self._catalog, bucket)
        figures = {
            arn: await self._figures(bucket, saved, destination, logs)
            for destination, arn in _selected(bucket, saved, "").items()
        }
        total = _Figures(*map(sum, zip(*figures.values(), strict=True)))
        stats = total.document() | {"Stats": {arn: one.document() for arn, one in figures.items()}}
        # The counters survive restarts, so their period is the life of the bucket.
        age_s = max(0, call.now - bucket.created) // MS_PER_SECOND
        return {"uptime": age_s, "currStats": stats} if request.is_version_2 else stats

    async def start_resync(self, call: Call, request: MinioReplicationInput) -> dict[str, Any]:
        context, saved = call.permission.context, await self._rules.read(call.bucket)
        arns = _selected(call.bucket, saved, request.arn)
        await self._rules.resync(context, call.bucket, next(iter(arns)) if request.arn else "")
        started = [arn for name, arn in arns.items() if name in saved.by_destination]
        return {"target": [{"arn": arn, "resetid": str(context.now)} for arn in started]}

    async def get_resync(self, call: Call, request: MinioReplicationInput) -> dict[str, Any]:
        saved = await self._rules.read(call.bucket)
        arns = _selected(call.bucket, saved, request.arn)
        logs = await log_ends(self._catalog, call.bucket)
        return {
            "target": [
                {"arn": arns[name]} | _resync_state(Instant(at), _progress(logs, name))
                for name, at in saved.resyncs
                if name in arns
            ]
        }

    async def _figures(
        self,
        bucket: BucketRecord,
        saved: SavedReplication,
        destination: str,
        logs: Sequence[LogPage],
    ) -> _Figures:
        name, parts = consumer_name(destination), _progress(logs, destination)
        cursors = [(log, cursor) for log in logs if (cursor := log.state.cursors.get(name))]
        behind = {log.partition: one.position for log, one in cursors if one.position < log.end}
        pages = await self._catalog.changes(bucket, behind, _SIZED_CHANGES_MAX) if behind else ()
        progress = {log.partition: part for log, part in zip(logs, parts, strict=True)}
        writes = [
            change
            for page in pages
            for change in page.changes
            if change.cause in _WRITES
            and not (change.origin or progress[page.partition].has_finished(change.number))
        ]
        queued = sum(_waiting(log.end, c.position, progress[log.partition]) for log, c in cursors)
        started = [part for part in parts if not saved.due_scan(destination, part)]
        if len(started) < len(parts) or any(part.scan for part in parts):
            usage = await self._catalog.usage(bucket)
            scanned = sum(part.scanned for part in started)
            queued += max(1, usage.versions + usage.delete_markers - scanned)
        return _Figures(
            sum(part.sent for part in parts),
            sum(part.sent_bytes for part in parts),
            queued,
            sum(change.size for change in writes),
            _failed(parts),
        )


def _selected(bucket: BucketRecord, saved: SavedReplication, arn: str) -> dict[str, str]:
    """Return the ARN of each destination, or of the one that a client names."""
    if not saved.rules:
        raise NoSuchReplicationConfiguration(bucket_name=bucket.name)
    found = {r.destination: r.bucket_arn for r in saved.rules if arn in {"", r.bucket_arn}}
    if not found:
        raise InvalidArgument("No rule has this destination. `mc replicate ls` shows the ARNs.")
    return found


def _progress(logs: Sequence[LogPage], destination: str) -> list[Progress]:
    cursors = (log.state.cursors.get(consumer_name(destination)) for log in logs)
    return [progress_of(cursor.state if cursor else b"") for cursor in cursors]


def _waiting(end: int, position: int, progress: Progress) -> int:
    """A large transfer holds the cursor while later changes finish."""
    unfinished = sum(number > position for number in progress.unfinished)
    return unfinished + max(0, end - max(position, progress.read_through))


def _failed(parts: Sequence[Progress]) -> int:
    return sum(len(part.failures) + part.unlisted for part in parts)


def _resync_state(requested: Instant, parts: Sequence[Progress]) -> dict[str, Any]:
    started = [part for part in parts if part.resync == requested]
    status = "Failed" if _failed(parts) else "Completed"
    if len(started) < len(parts) or any(part.scan & (Scan.ALL | Scan.FAILED) for part in parts):
        status = "Ongoing" if started else "Pending"
    return {
        "resetid": str(requested),
        "startTime": iso_date(requested),
        "resyncStatus": status,
        "replicationCount": sum(part.resynced for part in started),
        "completedReplicationSize": sum(part.resynced_bytes for part in started),
        "failedReplicationCount": _failed(parts),
    }
