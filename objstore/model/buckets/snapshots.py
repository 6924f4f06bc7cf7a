"""Bucket snapshots: their IDs and names, and the rows that each partition stores for them.

A snapshot is the set of current objects at one moment. `objstore.metadata.state_machine.snapshots` explains how it is kept.
"""

from __future__ import annotations

import re
from enum import IntEnum
from typing import Final, NamedTuple

from msgspec import Struct

from objstore.model.errors import InvalidArgument
from objstore.model.instant import Instant

__all__ = [
    "ABSENT",
    "IDS_PER_MS",
    "PINNED_ACTIONS",
    "SCHEDULED_NAME",
    "Pin",
    "Snapshot",
    "SnapshotEntry",
    "SnapshotRow",
    "SnapshotState",
    "check_schedule_name",
    "check_snapshot_name",
    "created_at",
    "parse_snapshot_id",
]

IDS_PER_MS: Final = 1_000_000
"""An ID is the creation time in nanoseconds. The digits below a millisecond are random, so that no ID is used twice."""
ABSENT: Final = 2**62
"""The `SnapshotEntry.sequence` of a key that had no current object. It is above every cut."""
PINNED_ACTIONS: Final = (
    *("s3:GetObject*", "s3:ListBucket", "s3:ListBucketVersions", "s3:ListAllMyBuckets"),
    *("s3:GetBucketLocation", "s3:GetBucketVersioning"),
)
"""All that pinned credentials can do."""
SCHEDULED_NAME: Final = re.compile(r"(.+)@(\d{4}-\d\d-\d\dT\d\d:\d\dZ)", re.ASCII)
"""The name of a schedule and the start of a period."""

_SCHEDULE: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", re.ASCII)
_ID: Final = re.compile(r"[1-9][0-9]{0,18}", re.ASCII)
_NAME: Final = re.compile(r"(?![0-9]+\Z)[A-Za-z0-9][A-Za-z0-9._:+@= -]{0,127}(?<! )", re.ASCII)


class SnapshotState(IntEnum):
    """The state of a snapshot in one partition. The values are stored."""

    HOLDING = 0
    """The partition has its cut, and rejects writes until all other partitions have theirs."""
    READY = 1
    DELETING = 2


class SnapshotRow(NamedTuple):
    """A row of the table `snapshots`: one snapshot in one bucket partition."""

    id: int
    cut: int
    """The snapshot contains no version with this sequence number or a higher one."""
    state: int
    name: str
    objects: int
    size_bytes: int | None
    retained_bytes: int = 0


class SnapshotEntry(NamedTuple):
    """A row of the table `snapshot_entries`: the object that a key held in a snapshot, recorded when the key changed.

    The fields from `version_id` to `owner` repeat the version's row for listings. An entry owns no data.
    """

    key: bytes
    snapshot: int
    sequence: int
    version_id: str = ""
    last_modified: int = 0
    size: int = 0
    etag: str = ""
    storage_class: str = ""
    checksum_algorithm: str | None = None
    checksum_type: str | None = None
    owner: str = ""
    retired_id: str = ""
    """The version ID of the row that keeps the version since it left the bucket. Empty while it is in the bucket."""


class Snapshot(Struct, frozen=True):
    """A snapshot that is complete in all partitions of its bucket."""

    id: int
    name: str
    """Empty if it has none."""
    objects: int
    size_bytes: int | None
    """The size of its objects. None if the bucket had noncurrent versions, because usage counts those together."""
    retained_bytes: int
    """The size of its objects that are neither in the bucket nor in a newer snapshot. It counts toward quotas."""

    @property
    def created(self) -> Instant:
        return created_at(self.id)


class Pin(NamedTuple):
    """The snapshot to which temporary credentials are limited."""

    bucket: str
    snapshot: int


def created_at(snapshot_id: int) -> Instant:
    return Instant(snapshot_id // IDS_PER_MS)


def parse_snapshot_id(text: str) -> int | None:
    """Return the ID that a text spells, or None if it is not one."""
    return int(text) if _ID.fullmatch(text) and int(text) < 2**63 else None


def check_snapshot_name(name: str) -> None:
    """Raise `InvalidArgument` for an invalid name. Digits alone would be mistaken for an ID."""
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            "A snapshot name has 1 to 128 ASCII letters, digits, spaces or characters of ._:+@=- and begins with a letter "
            "or digit. It cannot consist of digits alone."
        )
    if SCHEDULED_NAME.fullmatch(name):
        raise InvalidArgument("Names such as hourly@2030-01-31T09:00Z are reserved for schedules.")


def check_schedule_name(name: str) -> None:
    if not _SCHEDULE.fullmatch(name):
        raise InvalidArgument(
            "A schedule name has 1 to 64 ASCII letters, digits or characters of ._- and begins with a letter or digit."
        )
