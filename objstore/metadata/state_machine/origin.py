"""Bucket replication metadata that local commands record in a version: change timestamps and pending destinations. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from objstore.metadata.state_machine.state import BucketPartition
from objstore.model.buckets.replication import ReplicationRule
from objstore.model.instant import Instant
from objstore.model.merge import NO_ORIGIN, Origin, retention_rank
from objstore.model.object_lock import ObjectLock, RetentionMode
from objstore.model.objects import ObjectVersion

__all__ = ["recording_rules", "with_destinations", "with_stamps"]


def with_stamps(
    bucket: BucketPartition, old: ObjectVersion, new: ObjectVersion, at: Instant
) -> ObjectVersion:
    """Return `new`, with `at` as the change time of each attribute (tags, legal hold, retention) that differs from `old`.

    Bucket replication resolves conflicts by these times, so each is made later than the previous one even if the clock goes back.
    A changed version is also marked as pending for its replication destinations.

    If `old` has no `origin` and the bucket has no stored settings, `new` is returned unchanged.
    """
    # An existing `origin` or stored bucket settings prove that every cluster node supports the `origin` field.
    if old.origin is None and bucket.settings is None:
        return new
    origin = old.origin or NO_ORIGIN
    stamps, before, after = origin.stamps, old.lock or ObjectLock(), new.lock or ObjectLock()
    if new.tags != old.tags:
        stamps = replace(stamps, tags=max(at, stamps.tags + 1))
    if after.legal_hold != before.legal_hold:
        stamps = replace(stamps, legal_hold=max(at, stamps.legal_hold + 1))
    if after.retention != before.retention:
        last = stamps.retention
        if after.retention is None or after.retention.mode is not RetentionMode.COMPLIANCE:
            last = retention_rank(before.retention, last)[0]
        stamps = replace(stamps, retention=max(at, last + 1))
    if stamps == origin.stamps:
        return new
    return with_destinations(bucket, replace(new, origin=replace(origin, stamps=stamps)))


def with_destinations(bucket: BucketPartition, version: ObjectVersion) -> ObjectVersion:
    """Mark a version as pending for each replication destination whose rules match it.

    The caller must append this version's change to the change log next, because the result already holds that entry's number.
    """
    settings, log = bucket.settings, bucket.log
    if settings is None or settings.replication is None or log is None:
        return version
    origin, names = version.origin or NO_ORIGIN, []
    for name, matching in recording_rules(bucket, version).items():
        rule = matching if matching is not None and matching.covers(version) else None
        if origin.is_replica:
            is_covered = rule is not None and bool(rule.replica_changes)
        else:
            is_covered = rule is not None or name in origin.destinations
        if is_covered:
            names.append(name)
    if not names:
        return version
    pending = Origin(
        origin.is_replica,
        origin.stamps,
        log.end + 1,
        settings.revision,
        tuple(names),
        origin.failed,
    )
    return replace(version, origin=pending)


def recording_rules(
    bucket: BucketPartition, version: ObjectVersion
) -> dict[str, ReplicationRule | None]:
    """Return, for each replication destination, the rule that matches a version, or None.

    If no enabled rule matches, a paused rule (one that was enabled and is now disabled) is used.
    """
    settings, log = bucket.settings, bucket.log
    found: dict[str, ReplicationRule | None] = {}
    if settings is None or (replication := settings.replication) is None or log is None:
        return found
    for name in replication.by_destination:
        found[name] = replication.matching_rule(name, version)
    for index in log.state.paused_rules:
        rule = replication.rules[index]
        if found.get(rule.destination) is None:
            found[rule.destination] = rule if rule.matches(version) else None
    return found
