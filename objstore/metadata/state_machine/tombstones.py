"""Tombstones: the records of deleted versions in a bucket that replicates deletions. Pure.

A tombstone lets bucket replication find a deletion that has been trimmed from the change log. It also stops a copy that arrives
from another site from re-creating the version.

A tombstone is an `ObjectVersion` without content. Its `origin.destinations` are the replication destinations that have not
acknowledged the deletion, and `arrived` is the time of the deletion or of the last acknowledgement.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from objstore.metadata.state_machine.commands import DeleteVersion
from objstore.metadata.state_machine.object_lock import has_object_lock
from objstore.metadata.state_machine.origin import recording_rules, with_stamps
from objstore.metadata.state_machine.records import VERSION_CODEC, TombstoneRow
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.buckets.replication import bare_version, consumer_name
from objstore.model.changes import Actor, Cause
from objstore.model.errors import CorruptRecord
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.merge import NO_ORIGIN
from objstore.model.names import NULL_VERSION, ObjectKey, VersionId
from objstore.model.object_lock import is_protected
from objstore.model.objects import ObjectVersion

__all__ = [
    "GRACE_MS",
    "find_tombstone",
    "is_in_force",
    "keeps_tombstones",
    "pending_for",
    "plan_pruning",
    "save_tombstone",
    "tombstone_for",
]

GRACE_MS: Final = 3_600_000
"""The minimum time for which a tombstone is kept after the deletion or its last acknowledgement by a replication destination.

During this time, a replicated copy of the deleted version may still be in flight.
"""
_PRUNED_ROWS_MAX: Final = 4000
"""Maximum number of tombstones that one `AdvanceLog` command checks for expiry. All replicas must use the same value."""


def keeps_tombstones(bucket: BucketPartition) -> bool:
    log, settings = bucket.log, bucket.settings
    if log is None or log.state.tracked_after is None or settings is None:
        return False
    return settings.replication is not None and settings.replication.has_deletes


def find_tombstone(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
) -> ObjectVersion | None:
    row = state.tombstone(bucket, key, version_id) if keeps_tombstones(bucket) else None
    return None if row is None else _decoded(bucket, row)


def tombstone_for(
    state: CatalogState,
    bucket: BucketPartition,
    command: DeleteVersion,
    removed: ObjectVersion | None,
) -> ObjectVersion | None:
    """Return the tombstone that a deletion leaves, if any. Lifecycle actions are not replicated and leave none."""
    if not keeps_tombstones(bucket):
        return None
    actor, tombstone = command.actor or Actor(), bare_version(command.key, command.version_id)
    destinations = _deleting_destinations(bucket, tombstone)
    if not destinations or actor.cause is Cause.EXPIRE:
        return None
    if removed is None and (
        known := find_tombstone(state, bucket, command.key, command.version_id)
    ):
        return known
    if removed is not None and removed.version_id == NULL_VERSION:
        # Record which null version was deleted, because a destination may have a different one.
        tombstone = replace(tombstone, last_modified=removed.last_modified, etag=removed.etag)
    if removed is not None and has_object_lock(bucket):
        tombstone = _with_last_attributes(bucket, tombstone, removed, command)
    return pending_for(bucket, tombstone, () if actor.origin else destinations)


def pending_for(
    bucket: BucketPartition, tombstone: ObjectVersion, destinations: tuple[str, ...]
) -> ObjectVersion:
    """Return a copy of a tombstone that lists `destinations` as not having acknowledged the deletion.

    The copy stores the number of the newest change log entry, to distinguish this deletion from earlier ones of the same version.
    """
    log = bucket.log
    origin = replace(
        tombstone.origin or NO_ORIGIN,
        change=0 if log is None else log.end,
        revision=0 if log is None else log.state.revision,
        destinations=destinations,
    )
    return replace(tombstone, origin=origin)


def save_tombstone(
    state: CatalogState, bucket: BucketPartition, tombstone: ObjectVersion, at: Instant
) -> None:
    record = VERSION_CODEC.encode(replace(tombstone, arrived=at))
    row = TombstoneRow(tombstone.key, tombstone.version_id, Instant(at + GRACE_MS), record)
    state.put_tombstone(bucket, row)


def is_in_force(bucket: BucketPartition, tombstone: ObjectVersion, now: Instant) -> bool:
    """Return whether a tombstone is still needed.

    It is needed during its grace period (`GRACE_MS`). After that, it is needed while a destination has not acknowledged the
    deletion, provided that the replication rules still send this deletion to that destination.
    """
    if now < (tombstone.arrived or 0) + GRACE_MS:
        return True
    origin = tombstone.origin or NO_ORIGIN
    cursors = {} if bucket.log is None else bucket.log.state.cursors
    return any(
        (cursor := cursors.get(consumer_name(name))) is not None
        and cursor.revision <= origin.revision
        and name in _deleting_destinations(bucket, tombstone)
        for name in origin.destinations
    )


def plan_pruning(
    state: CatalogState, bucket: BucketPartition, now: Instant
) -> tuple[list[TombstoneRow], list[TombstoneRow]]:
    """Return the tombstones to remove, and those to store again with a later time for their next check."""
    expired, kept = [], []
    if keeps_tombstones(bucket):
        for row in state.due_tombstones(bucket, now, _PRUNED_ROWS_MAX):
            tombstone = _decoded(bucket, row)
            if tombstone is not None and is_in_force(bucket, tombstone, now):
                kept.append(row._replace(check_at=Instant(now + MS_PER_DAY)))
            else:
                expired.append(row)
    return expired, kept


def _deleting_destinations(bucket: BucketPartition, tombstone: ObjectVersion) -> tuple[str, ...]:
    rules = recording_rules(bucket, replace(tombstone, tags=()))
    return tuple(name for name, rule in rules.items() if rule is not None and rule.deletes)


def _with_last_attributes(
    bucket: BucketPartition,
    tombstone: ObjectVersion,
    removed: ObjectVersion,
    command: DeleteVersion,
) -> ObjectVersion:
    """Copy the deleted version's date, ETag, tags, lock settings and their change times into its tombstone.

    If a replicated copy of the version arrives later, these values show whether the copy's object lock is new or was released
    before the deletion. A deletion that bypassed governance mode is recorded as a removal of the retention.
    """
    if removed.lock is not None and is_protected(removed.lock, command.trusted_at or Instant(0)):
        released = replace(removed, lock=replace(removed.lock, retention=None))
        removed = with_stamps(bucket, removed, released, command.at)
    return replace(
        tombstone,
        last_modified=removed.last_modified,
        etag=removed.etag,
        tags=removed.tags,
        lock=removed.lock,
        origin=replace(NO_ORIGIN, stamps=(removed.origin or NO_ORIGIN).stamps),
    )


def _decoded(bucket: BucketPartition, row: TombstoneRow) -> ObjectVersion | None:
    """Decode a tombstone. If it is damaged, return None in an unreplicated catalog.

    In a replicated catalog, raise `CorruptRecord` instead, because another replica may have an intact copy.
    """
    try:
        return VERSION_CODEC.decode(row.record)
    except CorruptRecord:
        if bucket.is_replicated:
            raise
        return None
