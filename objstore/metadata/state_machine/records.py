"""Catalog row types and the codecs of their records. Pure.

A version's row repeats in columns the fields that listings, conditions and counters need. `record` is the whole version in its
checksummed envelope, without inline data. The record is decoded whenever a version is returned, so a damaged row raises
`CorruptRecord` and is never mistaken for a missing one.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

import msgspec

from objstore.metadata.state_machine.commands import CommandResult, CompletedUpload
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import Change, LogState
from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant
from objstore.model.names import BucketId, DataId, ObjectKey, UploadId, VersionId
from objstore.model.objects import Extent, InlineBody, ObjectVersion, Part, Upload
from objstore.model.versioned import RecordCodec

__all__ = [
    "CHANGE_CODEC",
    "COMPLETED_CODEC",
    "EXTENT_CODEC",
    "LOG_CODEC",
    "PART_CODEC",
    "RESULTS_CODEC",
    "SETTINGS_CODEC",
    "UPLOAD_CODEC",
    "VERSION_CODEC",
    "ChangeRow",
    "DueEntry",
    "Finished",
    "Outcome",
    "PartHead",
    "PartRow",
    "Refused",
    "RepairItem",
    "RepairPosition",
    "TombstoneRow",
    "UploadRow",
    "VersionRow",
    "part_row",
    "version_of",
    "version_row",
]

FORMAT: Final = 1
EMPTY_INLINE: Final = InlineBody()


class Refused(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The error of a rejected command, as stored in the results table (`ObjstoreError.to_parts`)."""

    name: str
    message: str
    detail: dict[str, str | int]


Outcome: TypeAlias = CommandResult | Refused


class Finished(msgspec.Struct, frozen=True, array_like=True):
    """The stored result of a completed multipart upload or of a rename. A retry of the request is answered from this record."""

    key: ObjectKey
    parts_digest: bytes
    result: CompletedUpload


class VersionRow(NamedTuple):
    """A row of the `objects` or `versions` table, in column order. The column that identifies the bucket partition is omitted."""

    key: bytes
    sequence: int
    version_id: str
    is_delete_marker: int
    last_modified: int
    size: int
    etag: str
    storage_class: str
    checksum_algorithm: str | None
    checksum_type: str | None
    owner: str
    inline_id: int | None
    record: bytes


class UploadRow(NamedTuple):
    """An open multipart upload. `is_touched` is True if its key was written or deleted since the upload began (s3 rule 4.5.6)."""

    upload: Upload
    is_touched: bool


class PartRow(NamedTuple):
    """A row of the `parts` table: the columns that follow `upload_id`, in table order."""

    number: int
    size: int
    etag: str
    checksum: bytes | None
    crc64nvme: bytes
    inline_id: int | None
    record: bytes


class PartHead(NamedTuple):
    """The columns of a part that CompleteMultipartUpload validates."""

    number: int
    size: int
    etag: str
    checksum: bytes | None
    crc64nvme: bytes


class TombstoneRow(NamedTuple):
    """A row of the table `tombstones`, which records a deleted version for bucket replication.

    From the time `check_at` on, `AdvanceLog` removes the row if no replication destination still needs the deletion.
    """

    key: ObjectKey
    version_id: VersionId
    check_at: Instant
    record: bytes


class ChangeRow(NamedTuple):
    """A change log entry as a row of the table `changes`, in column order, without the column for the bucket partition's ID."""

    number: int
    at: int
    total_bytes: int
    """The total size of all entries ever appended to the change log, up to and including this entry."""
    record: bytes


class DueEntry(NamedTuple):
    """An entry of the lifecycle schedule: the time at which to evaluate the lifecycle rules for a version or an upload.

    An entry is only a hint. When its time comes, the lifecycle command evaluates the rules against the current rows. One special
    entry instead schedules the next step of rebuilding the schedule.
    """

    key: ObjectKey
    kind: int
    id: str
    lane: int
    """The lifecycle work queue of the entry: metadata-only actions, or data rewrites. Each queue is read separately."""
    at: Instant
    sequence: int = 0
    position: bytes = b""
    """The progress of a rebuild of the lifecycle schedule: the last row visited. Empty in entries for versions and uploads."""


class RepairItem(NamedTuple):
    """An entry of the repair queue: an extent with missing shards, and the version or upload that owns it."""

    since: Instant
    bucket_id: BucketId
    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    extent: Extent

    @property
    def position(self) -> RepairPosition:
        return self.extent.data_id, self.extent.part


RepairPosition: TypeAlias = tuple[DataId, int]
"""The primary key of a partition's repair queue: data ID and part number. A data ID begins with its time."""


VERSION_CODEC: Final = RecordCodec(ObjectVersion, version=FORMAT)
UPLOAD_CODEC: Final = RecordCodec(Upload, version=FORMAT)
PART_CODEC: Final = RecordCodec(Part, version=FORMAT)
EXTENT_CODEC: Final = RecordCodec(Extent, version=FORMAT)
COMPLETED_CODEC: Final = RecordCodec(Finished, version=FORMAT)
SETTINGS_CODEC: Final = RecordCodec(BucketSettings, version=2)
CHANGE_CODEC: Final = RecordCodec(Change, version=2)
LOG_CODEC: Final = RecordCodec(LogState, version=2)
RESULTS_CODEC: Final[RecordCodec[tuple[tuple[bytes, Outcome], ...]]] = RecordCodec(
    tuple[tuple[bytes, Outcome], ...],
    version=FORMAT,
)


def version_row(version: ObjectVersion, inline_id: int | None) -> VersionRow:
    """Build the table row for an object version. The caller must first remove any inline data from `version.body`."""
    checksum = version.checksum
    return VersionRow(
        version.key,
        version.sequence,
        version.version_id,
        version.is_delete_marker,
        version.last_modified,
        version.size,
        version.etag,
        version.storage_class,
        checksum.algorithm.value if checksum else None,
        checksum.type.value if checksum else None,
        version.owner,
        inline_id,
        VERSION_CODEC.encode(version),
    )


def version_of(row: VersionRow) -> ObjectVersion:
    """Decode the version in a row. Raises `CorruptRecord` if the record is damaged or does not match the row."""
    version = VERSION_CODEC.decode(row.record)
    if (version.key, version.sequence, version.version_id) != row[:3]:
        raise CorruptRecord("row and record disagree", sequence=row.sequence)
    return version


def part_row(part: Part, inline_id: int | None) -> PartRow:
    """Build the table row for a part of a multipart upload. Inline data is omitted, because it has its own table."""
    stored = msgspec.structs.replace(part, body=EMPTY_INLINE) if part.body.data else part
    checksum = part.checksum.digest if part.checksum else None
    record = PART_CODEC.encode(stored)
    return PartRow(part.number, part.size, part.etag, checksum, part.crc64nvme, inline_id, record)
