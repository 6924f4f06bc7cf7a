"""The due index: the schedule of when lifecycle rules must next be evaluated for each version and upload. Pure.

An entry is only a hint, and nothing else in the state depends on it. It is never later than the first action that the rules
require, but it may be earlier or refer to something deleted. `objstore.metadata.state_machine.lifecycle` therefore decides
from the rules and the rows when an entry comes due.

A change to one key can bring an action forward only for a few of its versions: the changed one, the current one, the newest
noncurrent one, and those that a rule's `NewerNoncurrentVersions` limit has just stopped protecting. Only these are rescheduled,
so the cost of a write does not grow with the number of versions.
"""

from __future__ import annotations

from typing import Any, Final

from objstore.metadata.state_machine.commands import (
    AbortUpload,
    CommandResult,
    CompletedUpload,
    CompleteUpload,
    CreateUpload,
    Deleted,
    Written,
)
from objstore.metadata.state_machine.commands.jobs import UPLOAD_ENTRY
from objstore.metadata.state_machine.records import DueEntry, VersionRow, version_of
from objstore.metadata.state_machine.retired import window_ms
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import Corrupt
from objstore.model.instant import Instant
from objstore.model.lifecycle.actions import Action, Due, KeyRules, rules_for
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.names import NULL_VERSION, ObjectKey, UploadId, VersionId
from objstore.model.objects import Versioning

__all__ = [
    "METADATA_LANE",
    "REDUCED",
    "REWRITE_LANE",
    "UPLOAD",
    "VERSION",
    "WALK",
    "WALK_START",
    "KeySchedule",
    "needs_rewrite",
    "update_due_index",
]

# The stored values of `DueEntry.kind` and `DueEntry.lane`.
VERSION: Final = 0
UPLOAD: Final = UPLOAD_ENTRY
WALK: Final = 2
METADATA_LANE: Final = 0
REWRITE_LANE: Final = 1
"""The ID of the lifecycle queue for transitions that copy data. A separate job runs it, so copies never delay expirations."""

REDUCED: Final = "REDUCED_REDUNDANCY"
_NO_TIME: Final = Instant(0)
WALK_START: Final = DueEntry(ObjectKey(b""), WALK, "", METADATA_LANE, _NO_TIME, sequence=2**62)
"""The special entry of the lifecycle schedule that starts a rebuild of that schedule. It is due at once.

Its high `sequence` sorts it last among entries with the same due time. So overdue actions run before the rebuild's next step.
"""


def update_due_index(
    state: CatalogState,
    bucket: BucketPartition,
    before: BucketSettings | None,
    command: Any,
    result: CommandResult,
) -> None:
    """Update the lifecycle schedule after a successful command. `before` holds the bucket settings that preceded the command."""
    lifecycle = _lifecycle(bucket.settings)
    if bucket.settings is not before:
        if lifecycle != _lifecycle(before) or window_ms(bucket.settings) < window_ms(before):
            state.put_due(bucket, WALK_START)
        return
    if lifecycle is None:
        return
    kind = type(command)
    if kind is CreateUpload:
        KeySchedule(state, bucket, command.upload.key).schedule_upload(command.upload.upload_id)
    elif kind is AbortUpload or kind is CompleteUpload:
        state.remove_due(bucket, command.key, UPLOAD, command.upload_id)
    if isinstance(result, Written | Deleted | CompletedUpload):
        schedule = KeySchedule(state, bucket, command.object_keys()[0])
        if schedule.rules is not None:
            schedule.schedule_changed(result.version_id or NULL_VERSION)


def _lifecycle(settings: BucketSettings | None) -> Lifecycle | None:
    return None if settings is None else settings.lifecycle


def needs_rewrite(row: VersionRow, storage_class: str) -> bool:
    """Return whether a transition to `storage_class` must copy a version's data, because the redundancy scheme changes."""
    has_extents = row.inline_id is None and row.size > 0
    return has_extents and (row.storage_class == REDUCED) != (storage_class == REDUCED)


class KeySchedule:
    """Evaluates the lifecycle rules for one object key, and schedules the next check of its versions and uploads."""

    __slots__ = ("_bucket", "_key", "_now", "_state", "rules")

    def __init__(
        self, state: CatalogState, bucket: BucketPartition, key: ObjectKey, now: Instant = _NO_TIME
    ) -> None:
        """`now` is the current time from a clock that ignores jumps of the system clock (`objstore.model.trusted_time`).

        Writes by S3 clients omit `now`. No lifecycle action then counts as overdue, so the earliest action is scheduled.
        """
        self._state = state
        self._bucket = bucket
        self._key = key
        self._now = now
        lifecycle = _lifecycle(bucket.settings)
        self.rules: KeyRules | None = None if lifecycle is None else rules_for(lifecycle, key)

    def find(self, version_id: VersionId) -> VersionRow | None:
        current = self._state.current(self._bucket, self._key)
        if current is not None and current.version_id == version_id:
            return current
        if self._bucket.versioning is Versioning.UNSET:
            return None
        return self._state.noncurrent(self._bucket, self._key, version_id)

    def next_action(self, row: VersionRow) -> Due | None:
        """Return the next lifecycle action for a version of the key. Raises `Corrupt` for a damaged record."""
        state, bucket, rules = self._state, self._bucket, self.rules
        if rules is None:
            return None
        current = state.current(bucket, self._key)
        if current is not None and current.sequence == row.sequence:
            return rules.current(version_of(row), bucket.versioning, self._now)
        if not rules.has_noncurrent_actions and not row.is_delete_marker:
            return None
        counted = max(rules.retained_counts, default=0)
        newer = state.newer_times(bucket, self._key, row.sequence, counted + 1)
        if current is not None:
            newer = [*newer, current.last_modified]
        if newer:
            return rules.noncurrent(version_of(row), Instant(newer[0]), len(newer) - 1, self._now)
        is_lone = len(state.newest_noncurrents(bucket, self._key, 2)) == 1
        return rules.lone_marker(version_of(row)) if is_lone else None

    def due_expiration(self, row: VersionRow) -> Due | None:
        """Return the expiration action for `row` if it is the current version and is due to expire. Transitions are ignored."""
        current = self._state.current(self._bucket, self._key)
        if self.rules is None or current is None or current.sequence != row.sequence:
            return None
        due = self.rules.expiration(version_of(row))
        return due if due is not None and due.at <= self._now else None

    def next_upload_action(self, upload_id: UploadId) -> Due | None:
        """Return when lifecycle rules will abort an open upload, if ever. Raises `Corrupt` for a damaged record."""
        if self.rules is None:
            return None
        row = self._state.upload(self._bucket, self._key, upload_id)
        return None if row is None else self.rules.upload(row.upload)

    def schedule_changed(self, version_id: VersionId) -> None:
        """Reschedule the lifecycle checks of an object key after one of its versions was added, changed or removed."""
        state, bucket = self._state, self._bucket
        current = state.current(bucket, self._key)
        rows = [current, self.find(version_id)]
        if rows[-1] is None:
            state.remove_due(bucket, self._key, VERSION, version_id)
        if self.rules is not None and bucket.versioning is not Versioning.UNSET:
            # Without a current object, the newest row is the current marker.
            first = int(current is None)
            positions = [0, first, *(first + count for count in self.rules.retained_counts)]
            newest = state.newest_noncurrents(bucket, self._key, positions[-1] + 1)
            rows += [newest[position] for position in positions if position < len(newest)]
        for row in {row.sequence: row for row in rows if row is not None}.values():
            self.schedule_version(row)

    def schedule_version(self, row: VersionRow) -> None:
        entry = DueEntry(self._key, VERSION, row.version_id, METADATA_LANE, self._now, row.sequence)
        try:
            due = self.next_action(row)
        except Corrupt:  # Damage must not fail a write or a schedule rebuild. The version's lifecycle check reports it later.
            self._state.put_due(self._bucket, entry)
            return
        if due and due.action is Action.TRANSITION and needs_rewrite(row, due.storage_class):
            entry = entry._replace(lane=REWRITE_LANE)
        self._store(entry, due)

    def postpone_version(self, row: VersionRow) -> None:
        """Postpone a version's next lifecycle check by 5 minutes, or by less if a test has shortened the length of a day."""
        lifecycle = _lifecycle(self._bucket.settings)
        at = Instant(self._now + max(500, 0 if lifecycle is None else lifecycle.day_ms // 288))
        entry = DueEntry(self._key, VERSION, row.version_id, METADATA_LANE, at, row.sequence)
        self._state.put_due(self._bucket, entry)

    def schedule_upload(self, upload_id: UploadId) -> None:
        entry = DueEntry(self._key, UPLOAD, upload_id, METADATA_LANE, self._now)
        try:
            due = self.next_upload_action(upload_id)
        except Corrupt:  # The lifecycle command for it reports the damage.
            self._state.put_due(self._bucket, entry)
            return
        self._store(entry, due)

    def _store(self, entry: DueEntry, due: Due | None) -> None:
        if due is None:
            self._state.remove_due(self._bucket, entry.key, entry.kind, entry.id)
        else:
            # Overdue versions all get the time `now`, so that the oldest is handled first. If its successor were removed first,
            # its own expiration would be postponed.
            self._state.put_due(self._bucket, entry._replace(at=max(due.at, self._now)))
