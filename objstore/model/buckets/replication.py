"""Bucket replication: its rules, the progress of a destination, and the status of a version. Pure.

A *destination* is a bucket behind an outbound target, named `TARGET/BUCKET`. Each has its own cursor in the change log. A write
records its destinations and its change number in the version, so the status follows from the cursors without a second command.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntFlag, StrEnum
from functools import cached_property
from typing import Final

import xxhash
from msgspec import Struct, msgpack

from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from objstore.model.changes import Cursor
from objstore.model.encryption import EncryptionMode
from objstore.model.instant import Instant
from objstore.model.lifecycle.rules import Filter, FilterForm
from objstore.model.merge import NO_ORIGIN, SMALL_BYTES_MAX
from objstore.model.names import CanonicalId, ObjectKey, VersionId
from objstore.model.objects import ObjectVersion

__all__ = [
    "CONSUMER_KIND",
    "Failure",
    "Progress",
    "Replication",
    "ReplicationRule",
    "ReplicationStatus",
    "Scan",
    "bare_version",
    "consumer_name",
    "is_small",
    "progress_of",
    "status_of",
]

CONSUMER_KIND: Final = "bucket-replication"


class ReplicationStatus(StrEnum):
    """The values of `x-amz-replication-status`."""

    PENDING = "PENDING"
    COMPLETED = "COMPLETED"
    FAILED = "FAILED"
    REPLICA = "REPLICA"


class ReplicationRule(Struct, frozen=True, array_like=True):
    """One rule. None stands for an element that the document did not have."""

    rule_id: str
    is_enabled: bool
    filter: Filter
    destination: str
    bucket_arn: str
    priority: int | None = None
    markers: bool | None = None
    deletes: bool | None = None
    existing: bool | None = None
    replica_changes: bool | None = None
    kms_objects: bool | None = None
    storage_class: str = ""
    kms_key_id: str = ""

    def matches(self, version: ObjectVersion) -> bool:
        wanted = self.filter
        if version.key == ICEBERG_CATALOG_KEY:
            return False  # `objstore.bucket_replication.warehouse` sends it after its files.
        return version.key.startswith((wanted.prefix or "").encode()) and (
            not wanted.tags or all(tag in version.tags for tag in wanted.tags)
        )

    @property
    def sends_markers(self) -> bool:
        """The older rule format always replicates delete markers."""
        return self.filter.form is FilterForm.RULE if self.markers is None else self.markers

    def covers(self, version: ObjectVersion) -> bool:
        """Return whether the rule replicates a version that it matches."""
        if version.is_delete_marker:
            return self.sends_markers
        is_kms = version.encryption is not None and version.encryption.mode is EncryptionMode.KMS
        return not is_kms or self.kms_objects is not False


class Replication(Struct, frozen=True, array_like=True, dict=True):
    """The replication configuration of a bucket."""

    role: str
    rules: tuple[ReplicationRule, ...]
    resyncs: tuple[tuple[str, int], ...] = ()
    """The time of the last resync request for each destination."""

    @cached_property
    def by_destination(self) -> Mapping[str, list[ReplicationRule]]:
        """The enabled rules of each destination, highest priority first."""
        found: dict[str, list[ReplicationRule]] = {}
        for rule in sorted(self.rules, key=lambda rule: -(rule.priority or 0)):
            if rule.is_enabled:
                found.setdefault(rule.destination, []).append(rule)
        return found

    @cached_property
    def destinations(self) -> tuple[str, ...]:
        """The destinations of all rules, including disabled ones."""
        return tuple(sorted({rule.destination for rule in self.rules}))

    @cached_property
    def has_deletes(self) -> bool:
        return any(rule.deletes for rule in self.rules)

    @cached_property
    def disabled_rules(self) -> tuple[ReplicationRule, ...]:
        return tuple(rule for rule in self.rules if not rule.is_enabled)

    def is_paused(self, destination: str, version: ObjectVersion) -> bool:
        """Return whether only disabled rules of a destination match a version."""
        return any(
            rule.destination == destination and rule.matches(version)
            for rule in self.disabled_rules
        ) and not self.matching_rule(destination, version)

    @cached_property
    def existing_digests(self) -> Mapping[str, int]:
        """A digest of each destination's rules if one of them replicates existing objects. A new digest starts a scan."""
        return {
            name: xxhash.xxh3_64_intdigest(msgpack.encode(rules))
            for name, rules in self.by_destination.items()
            if any(rule.existing for rule in rules)
        }

    def matching_rule(self, destination: str, version: ObjectVersion) -> ReplicationRule | None:
        for rule in self.by_destination.get(destination, ()):
            if rule.matches(version):
                return rule
        return None

    def rule_for(self, destination: str, version: ObjectVersion) -> ReplicationRule | None:
        """Return the rule that replicates a version to a destination, if any."""
        rule = self.matching_rule(destination, version)
        return rule if rule is not None and rule.covers(version) else None

    def due_catalog(self, destination: str, current: ObjectVersion | None) -> ObjectVersion | None:
        """Return the current catalog object of a warehouse, if a destination should have it. Only a resync sends a replica."""
        if current is None or current.is_delete_marker:
            return None
        is_resynced = dict(self.resyncs).get(destination, 0) > current.last_modified
        return current if is_resynced or not (current.origin or NO_ORIGIN).is_replica else None

    def due_scan(self, destination: str, progress: Progress) -> Scan:
        """Return the scan that new rules or a resync request call for and that has not started yet."""
        wanted = Scan(0)
        if self.existing_digests.get(destination, 0) not in {0, progress.existing_digest}:
            wanted |= Scan.EXISTING
        if dict(self.resyncs).get(destination, 0) not in {0, progress.resync}:
            wanted |= Scan.ALL
        return wanted


class Scan(IntFlag):
    """The versions that a scan of a bucket partition sends. The values are stored."""

    FAILED = 1
    MISSED = 2
    """Those that a rule covered when they were written, after a gap in the change log."""
    EXISTING = 4
    ALL = 8
    """All that a rule covers, including replicas."""
    CHECK = 16
    """Also counts the current objects of a warehouse that the destination lacks."""
    DELETIONS = 32
    """Limits the other flags to the deletions that their earlier scan has held back in a warehouse."""


class Failure(Struct, frozen=True, array_like=True):
    """A change that the destination rejected, or whose data cannot be read."""

    key: ObjectKey
    version_id: VersionId
    is_delete: bool
    cause: str
    since: Instant
    attempts: int
    retry_at: Instant
    is_final: bool = False
    """Whether the destination would reject it again. Its retries then only check whether it is still due."""


class Progress(Struct, array_like=True):
    """The state that one destination keeps in its cursor in one bucket partition."""

    scan: int = 0
    """The `Scan` flags of the running scan."""
    after: tuple[bytes, int] | None = None
    """The key and sequence number at which it continues."""
    scanned: int = 0
    existing_digest: int = 0
    resync: int = 0
    failures: list[Failure] = []
    unlisted: int = 0
    """The number of further failures. Only their versions record them, and a scan retries them."""
    rescan_at: Instant = Instant(0)
    lost_deletes: int = 0
    """An upper bound of the version deletions that will never be sent. Without tombstones, every change in a gap may be one."""
    read_through: int = 0
    """The last change that was read or lost. The cursor stays behind it while an earlier change is unfinished."""
    unfinished: set[int] = set()
    """The numbers of those changes."""
    paused_revision: int = 0
    """The settings revision at which a paused rule first withheld a change. The next revision starts a scan."""
    sent: int = 0
    """The number of object versions that the destination has acknowledged."""
    sent_bytes: int = 0
    resynced: int = 0
    """The part of `sent` that belongs to the last resync."""
    resynced_bytes: int = 0
    checked: str = ""
    """The rules and the catalog's base at the last `Scan.CHECK`. Once it is set, deletions wait for the catalog."""
    lacking: int = 0
    """The result of that scan."""
    vanished: int = 0
    """The number of versions that were deleted before they could be sent. An earlier catalog may need them."""
    released: int = 0
    """The position up to which deletions may be sent."""
    held_scan: int = 0
    """The flags of the scans that have held deletions back."""
    catalog_date: int = 0
    """The date of the last catalog version that the destination has acknowledged. Only the catalog's partition sets it."""
    catalog_error: str = ""
    catalog_stamp: str = ""
    """The catalog that the destination should have. With another one, a site may have been restored from a backup."""
    dropped: dict[str, int] = {}
    """How many changes were sent without each thing that the destination lacks (`objstore.bucket_replication.extras`)."""

    def has_sent(self, position: int) -> bool:
        """Return whether every write up to a position has been sent or has failed."""
        is_read = self.read_through >= position and not self.scan
        return is_read and all(number > position for number in self.unfinished)

    def has_finished(self, change: int) -> bool:
        return change <= self.read_through and change not in self.unfinished

    def start_scan(self, wanted: Scan) -> None:
        """Start a scan, or start the running one over. Every scan retries the unlisted failures, and counts them again."""
        self.scan = int(self.scan & ~int(Scan.DELETIONS) | wanted)
        self.after, self.scanned, self.unlisted = None, 0, 0
        if self.scan & Scan.CHECK:
            self.lacking = 0
        self.paused_revision = 0
        if self.scan & Scan.ALL and not self.scan & Scan.DELETIONS:
            self.resynced = self.resynced_bytes = 0


_PROGRESS: Final = msgpack.Decoder(Progress)


def progress_of(state: bytes) -> Progress:
    return _PROGRESS.decode(state) if state else Progress()


def consumer_name(destination: str) -> str:
    return f"{CONSUMER_KIND}:{destination}"


def bare_version(key: ObjectKey, version_id: VersionId) -> ObjectVersion:
    """Return the stand-in for a deleted version."""
    return ObjectVersion(key, version_id, Instant(0), CanonicalId(""))


def is_small(version: ObjectVersion) -> bool:
    """Return whether a version fits in a batch."""
    return version.size <= SMALL_BYTES_MAX and version.body.upload_id is None


def status_of(
    version: ObjectVersion,
    replication: Replication | None,
    cursors: Mapping[str, Cursor],
    *,
    looks_ahead: bool = True,
) -> ReplicationStatus | None:
    """Return the worst status over all destinations, ignoring that a version may be a replica. None if no rule concerns it.

    Without `looks_ahead`, every change beyond a cursor is pending, as it is for a node of an older release.
    """
    origin, found = version.origin or NO_ORIGIN, None
    for destination in () if replication is None else replication.destinations:
        cursor = cursors.get(consumer_name(destination))
        if cursor is None or replication is None:
            continue
        progress = progress_of(cursor.state)
        # A destination that was removed and added again has not seen the changes in between.
        if destination in origin.destinations and cursor.revision <= origin.revision:
            is_missing = destination in origin.failed
            if is_missing and not replication.is_paused(destination, version):
                return ReplicationStatus.FAILED
            if origin.change > cursor.position:
                is_missing |= not (looks_ahead and progress.has_finished(origin.change))
            if is_missing or progress.scan & Scan.MISSED:
                found = ReplicationStatus.PENDING
            found = found or ReplicationStatus.COMPLETED
        elif not origin.is_replica and (rule := replication.rule_for(destination, version)):
            scan = progress.scan | replication.due_scan(destination, progress)
            if rule.existing and scan & Scan.EXISTING:
                found = ReplicationStatus.PENDING
    return found
