"""The change log of a bucket partition: appending, cursors and trimming. Pure.

A change is appended in the transaction of its command, so the log has exactly the committed changes. The log is enabled while the
bucket has a change feed or a log consumer, such as a replication destination. Entry numbers do not restart when the log is
disabled and enabled again.
"""

from __future__ import annotations

from typing import Final, Protocol

from objstore.metadata.state_machine.commands import AdvanceLog, Done
from objstore.metadata.state_machine.records import CHANGE_CODEC, ChangeRow, VersionRow, version_of
from objstore.metadata.state_machine.state import BucketPartition, CatalogState, ChangeLog
from objstore.metadata.state_machine.tombstones import keeps_tombstones, plan_pruning
from objstore.model.buckets.replication import CONSUMER_KIND, Scan, consumer_name, progress_of
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import Actor, Cause, Change, Cursor, LogState
from objstore.model.errors import BucketNotEmpty
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import ObjectVersion, Versioning
from objstore.model.versioned import ENVELOPE_BYTES

__all__ = [
    "TRIMMED_ROWS_MAX",
    "advance_log",
    "check_delivered",
    "follow_settings",
    "record_change",
    "trim_log",
]

TRIMMED_ROWS_MAX: Final = 10_000
"""Maximum number of change log entries that one `AdvanceLog` command deletes. All replicas must use the same value."""
_SERVER: Final = Actor()
_WRITES: Final = frozenset({Cause.PUT, Cause.POST, Cause.COPY, Cause.COMPLETE})


class _Attributed(Protocol):
    @property
    def at(self) -> Instant: ...

    @property
    def actor(self) -> Actor | None: ...


def record_change(  # noqa: PLR0913 - `written` is only an optimization
    state: CatalogState,
    bucket: BucketPartition,
    command: _Attributed,
    cause: Cause,
    row: VersionRow,
    *,
    is_current: bool,
    written: ObjectVersion | None = None,
) -> None:
    """Append an entry for a version to the change log, if the log is enabled.

    `cause` is the type of event to log; `command.actor.cause` overrides it if set. A caller that has already decoded `row` can
    pass the result as `written`, so that it is not decoded again.
    """
    log = bucket.log
    if log is None or not log.state.epoch:
        return
    actor = command.actor or _SERVER
    if written is None and cause in _WRITES:
        written = version_of(row)
    if actor.cause is not None:
        is_expiry_marker = cause is Cause.MARKER and actor.cause is Cause.EXPIRE
        cause = Cause.EXPIRE_MARKER if is_expiry_marker else actor.cause
    change = Change(
        log.end + 1,
        actor.at or command.at,
        cause,
        ObjectKey(row.key),
        VersionId(row.version_id),
        row.size,
        row.etag,
        is_current,
        bool(row.is_delete_marker),
        bucket.versioning is not Versioning.UNSET,
        actor.requester,
        actor.source_ip,
        actor.request_id,
        actor.origin,
        "" if written is None else written.system.content_type or "",
        () if written is None else written.user,
    )
    record = CHANGE_CODEC.encode(change)
    log.end = change.number
    log.total_bytes += len(record)
    state.add_change(bucket, ChangeRow(log.end, change.at, log.total_bytes, record))


def follow_settings(
    state: CatalogState,
    bucket: BucketPartition,
    before: BucketSettings | None,
    settings: BucketSettings,
) -> None:
    """Update the change log's consumers after the bucket settings changed from `before` to `settings`.

    A new consumer gets a cursor at the end of the log, and the cursor of a removed consumer is deleted.
    """
    paused = _paused_rules(bucket, before, settings)
    consumers = (*settings.consumers, *map(consumer_name, paused.values()))
    is_enabled = bool(consumers or settings.feed)
    if bucket.log is None and not is_enabled:
        return
    log = bucket.log = bucket.log or ChangeLog(LogState())
    stored, revision = log.state, settings.revision
    stored.revision = revision
    stored.epoch = (stored.epoch or revision) if is_enabled else 0
    stored.feed = settings.feed
    stored.cursors = {
        name: stored.cursors.get(name) or Cursor(log.end, revision) for name in consumers
    }
    stored.paused_rules = tuple(paused)
    if settings.tracks_replication and stored.tracked_after is None:
        stored.tracked_after = log.end
    if stored.tracked_after is not None and not keeps_tombstones(bucket):
        state.drop_tombstones(bucket)
    state.save_log(bucket)


def _paused_rules(
    bucket: BucketPartition, before: BucketSettings | None, settings: BucketSettings
) -> dict[int, str]:
    """Return the index and destination of each paused replication rule, highest priority first.

    A rule is paused if it is disabled now, and was enabled or paused in the previous settings. An old and a new rule count as the
    same rule if they have the same destination, and the same ID or filter.
    """
    old, new = None if before is None else before.replication, settings.replication
    if not settings.tracks_replication or old is None or new is None or bucket.log is None:
        return {}
    known = {
        (rule.destination, name)
        for index, rule in enumerate(old.rules)
        if rule.is_enabled or index in bucket.log.state.paused_rules
        for name in (rule.rule_id or rule.filter, rule.filter)
    }
    return {
        index: rule.destination
        for index, rule in sorted(enumerate(new.rules), key=lambda pair: -(pair[1].priority or 0))
        if not rule.is_enabled
        and known & {(rule.destination, rule.rule_id), (rule.destination, rule.filter)}
    }


def advance_log(state: CatalogState, command: AdvanceLog) -> Done:
    """Save the consumers' positions in the change log, then delete entries that are consumed or exceed the age or size limit.

    The command also removes expired tombstones (the records of deleted versions that bucket replication keeps).
    """
    bucket = state.bucket(command.bucket_id)
    if bucket is None or bucket.log is None:
        return Done()
    log, cursors = bucket.log, bucket.log.state.cursors
    expired, kept = plan_pruning(state, bucket, command.now)
    for row in expired:
        state.remove_tombstone(bucket, row.key, row.version_id)
    for row in kept:
        state.put_tombstone(bucket, row)
    for name, new in command.cursors.items():
        old = cursors.get(name)
        if old and old.revision == new.revision and old.position <= new.position <= log.end:
            cursors[name] = new
    trim_log(state, bucket, log, _trim_point(state, bucket, log, command))
    return Done()


def trim_log(state: CatalogState, bucket: BucketPartition, log: ChangeLog, through: int) -> None:
    """Delete the entries up to the number `through`, and save the log's state."""
    if through > log.state.trimmed:
        last = state.remove_changes(bucket, through)
        log.state.trimmed, log.state.trimmed_bytes = through, last.total_bytes
        log.state.trimmed_checksum = last.record[1:ENVELOPE_BYTES]
    state.save_log(bucket)


def _trim_point(
    state: CatalogState, bucket: BucketPartition, log: ChangeLog, command: AdvanceLog
) -> int:
    """Return the number of the last change log entry that can be deleted now."""
    stored = log.state
    last = min(log.end, stored.trimmed + TRIMMED_ROWS_MAX)

    def last_outside(age_s: int, total_bytes: int) -> int:
        since = Instant(command.now - age_s * MS_PER_SECOND)
        first = state.first_change(bucket, since=since, above_bytes=total_bytes, last=last)
        return last if first is None else first - 1

    unneeded = min([last, *(cursor.position for cursor in stored.cursors.values())])
    age_s = command.age_s
    if stored.feed is not None:
        unneeded = min(unneeded, last_outside(stored.feed.retention_s, 0))
        age_s = max(age_s, stored.feed.retention_s)
    return max(unneeded, last_outside(age_s, log.total_bytes - command.bytes_max))


def check_delivered(bucket: BucketPartition) -> None:
    """Raise `BucketNotEmpty` if a change log consumer has undelivered changes, so that DeleteBucket does not discard them."""
    if bucket.log is not None:
        for name, cursor in bucket.log.state.cursors.items():
            if cursor.position < bucket.log.end or _owes_deletions(bucket, name, cursor):
                raise BucketNotEmpty(consumer=name)


def _owes_deletions(bucket: BucketPartition, name: str, cursor: Cursor) -> bool:
    """Return whether the change log cursor of the replication destination `name` may have skipped version deletions.

    That is the case after a gap in the log, a failed delivery or a paused rule, until a scan of the tombstones has caught up.
    """
    if not keeps_tombstones(bucket) or name.partition(":")[0] != CONSUMER_KIND:
        return False
    progress = progress_of(cursor.state)
    return bool(progress.paused_revision or progress.scan & (Scan.MISSED | Scan.FAILED))
