"""Bucket replication in the catalog: recording results, and deferring lifecycle actions on unreplicated versions. Pure."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from objstore.metadata.state_machine.commands import Done, MarkDeletions, MarkReplication
from objstore.metadata.state_machine.merge import find_row, store_row
from objstore.metadata.state_machine.records import VersionRow, version_of, version_row
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.metadata.state_machine.tombstones import (
    find_tombstone,
    keeps_tombstones,
    pending_for,
    save_tombstone,
)
from objstore.model.buckets.replication import ReplicationStatus, bare_version, status_of
from objstore.model.errors import Corrupt
from objstore.model.merge import NO_ORIGIN

__all__ = ["awaits_replication", "mark_deletions", "mark_replication"]


def mark_replication(
    state: CatalogState, bucket: BucketPartition, command: MarkReplication
) -> Done:
    """Record in each listed version the outcome of its replication to one destination. Skips missing and damaged versions."""
    name, revision = command.destination, 0 if bucket.settings is None else bucket.settings.revision
    for key, version_id, is_failed in command.versions:
        row = find_row(state, bucket, key, version_id)
        if row is None:
            continue
        with suppress(Corrupt):
            version = version_of(row)
            origin = version.origin or NO_ORIGIN
            origin = replace(
                origin,
                revision=revision,
                destinations=_with(origin.destinations, name, is_member=is_failed is not None),
                failed=_with(origin.failed, name, is_member=bool(is_failed)),
            )
            store_row(state, bucket, version_row(replace(version, origin=origin), row.inline_id))
    return Done()


def mark_deletions(state: CatalogState, bucket: BucketPartition, command: MarkDeletions) -> Done:
    """Record in tombstones which version deletions a replication destination still needs, and which it has acknowledged."""
    name, changed = command.destination, []
    for key, version_id in command.pending:
        if find_row(state, bucket, key, version_id) is None:
            known = find_tombstone(state, bucket, key, version_id) or bare_version(key, version_id)
            names = _with((known.origin or NO_ORIGIN).destinations, name, is_member=True)
            pending = pending_for(bucket, known, names)
            if known.origin is not None and pending.origin is not None:
                # The acknowledgements of other destinations may be in flight.
                pending = replace(
                    pending, origin=replace(pending.origin, change=known.origin.change)
                )
            changed.append(pending)
    for key, version_id, change in command.acknowledged:
        found = find_tombstone(state, bucket, key, version_id)
        if found is not None and found.origin is not None and found.origin.change == change:
            names = _with(found.origin.destinations, name, is_member=False)
            changed.append(replace(found, origin=replace(found.origin, destinations=names)))
    # Writes begin here.
    if bucket.log is not None and bucket.log.state.tracked_after is None:
        bucket.log.state.tracked_after = bucket.log.end
        state.save_log(bucket)
    for tombstone in changed if keeps_tombstones(bucket) else ():
        save_tombstone(state, bucket, tombstone, command.at)
    return Done()


def awaits_replication(bucket: BucketPartition, row: VersionRow) -> bool:
    """Return whether a version's replication is pending or has failed. As in S3, lifecycle rules then do not delete it."""
    if bucket.settings is None or bucket.settings.replication is None or bucket.log is None:
        return False
    status = status_of(
        version_of(row), bucket.settings.replication, bucket.log.state.cursors, looks_ahead=False
    )
    return status in {ReplicationStatus.PENDING, ReplicationStatus.FAILED}


def _with(names: tuple[str, ...], name: str, *, is_member: bool) -> tuple[str, ...]:
    return tuple(sorted({*names, name} if is_member else {*names} - {name}))
