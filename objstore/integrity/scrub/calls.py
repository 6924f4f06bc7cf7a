"""The RPC methods with which the coordinator scrubs the catalog files of each node, and their types.

Nodes keep no state between calls. Shards need no method of their own: `drive.verify` reads a shard on the node that holds it.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from msgspec import Struct

from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.instant import Instant
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.rpc.method import SizedMethod

__all__ = [
    "CHECK_FILE",
    "IS_SUPERSEDED",
    "METHODS",
    "READ_ROW",
    "READ_SLICE",
    "REPLACE_FILE",
    "SNAPSHOTS_OF",
    "SURVEY",
    "WRITE_ROW",
    "CatalogFile",
    "FileRange",
    "FileResult",
    "PartitionSummary",
    "RowAddress",
    "RowCopy",
    "RowFault",
    "RowPatch",
    "RowPosition",
    "RowSlice",
    "SliceRequest",
    "Subject",
    "SupersededRequest",
    "SurveyRequest",
]


class RowPosition(NamedTuple):
    """A place in the scan order of a partition. It means the same in every replica, and positions compare in scan order."""

    bucket_id: bytes = b""
    table: int = 0
    key: tuple[Any, ...] = ()
    """The key of a row; empty for the start of the table."""


class Subject(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The object version, upload or part that a row describes."""

    bucket_id: bytes = b""
    key: bytes = b""
    """Empty for a part, because its row does not have the key."""
    version_id: str = ""
    upload_id: str = ""
    part: int = 0

    @classmethod
    def of(cls, reference: Reference) -> Subject:
        return cls(
            bucket_id=reference.bucket_id or b"",
            key=reference.key,
            version_id=reference.version_id or "",
            upload_id=reference.upload_id or "",
            part=reference.extent.part if reference.upload_id else 0,
        )


class SurveyRequest(Struct, frozen=True):
    """The bucket whose rows a survey counts; empty for all."""

    bucket_id: bytes = b""


class PartitionSummary(Struct, frozen=True, array_like=True):
    """The size of one replica."""

    applied: int
    has_rows: bool
    objects: int
    size_bytes: int


class CatalogFile(Struct, frozen=True, kw_only=True):
    """The catalog file of a drive that is in service."""

    path: str
    partitions: dict[PartitionId, PartitionSummary] = {}
    damage: str = ""
    """Why the partitions could not be listed."""


class FileRange(Struct, frozen=True):
    """The next part of a catalog file to read."""

    drive: DriveId
    offset: int


class FileResult(Struct, frozen=True, kw_only=True):
    """The result of reading a range. The call that reaches the end of the file also checks its structure."""

    read_bytes: int = 0
    is_last: bool = True
    damage: str = ""


class SliceRequest(Struct, frozen=True):
    """The next rows of a replica to verify."""

    drive: DriveId
    partition: PartitionId
    after: RowPosition
    bucket_id: bytes = b""
    """Limits the scan to one bucket."""
    extent_bytes_max: int = 1
    """The slice ends when its extents reach this size."""
    scan_id: int = 0
    """If not 0, the replica reads ahead for the requests with the same ID, and may defer. Release 0.5.0 ignores it."""


class RowFault(Struct, frozen=True, kw_only=True):
    """A damaged row, or the rest of a table if SQLite cannot read it."""

    cause: str
    subject: Subject
    position: RowPosition | None = None
    """None if the row cannot be looked up by its key."""
    hides_rows: bool = False


class RowSlice(Struct, kw_only=True):
    """The result of verifying some rows in one read transaction."""

    applied: int = 0
    digest: bytes = b""
    """Equal in replicas that have applied the same log entries."""
    end: RowPosition | None = None
    """None at the end of the partition."""
    faults: list[RowFault] = []
    extents: list[tuple[Subject, Extent]] = []
    multipart: list[Subject] = []
    """The open uploads and multipart objects, which give the parts their names."""
    objects: int = 0
    inline_bytes: int = 0
    saved_bytes: int = 0
    """What compression saves in these rows. The progress of a pass counts original bytes."""
    is_deferred: bool = False
    """The replica has done a step of reading ahead instead, and the request must be repeated."""


class RowAddress(Struct, frozen=True):
    """One row of one replica."""

    drive: DriveId
    partition: PartitionId
    position: RowPosition


class RowCopy(Struct, frozen=True, kw_only=True):
    """A row with its inline data. `columns` is empty if the row is damaged or does not exist."""

    applied: int = 0
    is_damaged: bool = False
    columns: dict[str, Any] = {}
    inline: bytes | None = None
    damaged_record: bytes | None = None
    """The record of a version, part or upload, if it is damaged or sealed. A node that cannot seal records never sends it."""


class SupersededRequest(Struct, frozen=True):
    """A damaged version, and when the scrub first found it."""

    drive: DriveId
    subject: Subject
    found: Instant
    now: Instant


class RowPatch(Struct, frozen=True):
    """An intact row of another replica, with which to overwrite a damaged one."""

    address: RowAddress
    row: RowCopy


_TIMEOUT_S: Final = 60.0

SURVEY: Final = SizedMethod[SurveyRequest, dict[DriveId, CatalogFile]]("scrub.survey", _TIMEOUT_S)
"""Lists the node's catalog files."""
CHECK_FILE: Final = SizedMethod[FileRange, FileResult]("scrub.check_file", 600.0)
READ_SLICE: Final = SizedMethod[SliceRequest, RowSlice]("scrub.read_slice", _TIMEOUT_S)
READ_ROW: Final = SizedMethod[RowAddress, RowCopy]("scrub.read_row", _TIMEOUT_S)
WRITE_ROW: Final = SizedMethod[RowPatch, bool]("scrub.write_row", _TIMEOUT_S)
"""Returns whether the row was overwritten."""
IS_SUPERSEDED: Final = SizedMethod[SupersededRequest, bool]("scrub.is_superseded", _TIMEOUT_S)
"""See `objstore.metadata.sqlite.superseded_damage`."""
SNAPSHOTS_OF: Final = SizedMethod[SupersededRequest, list[str]]("scrub.snapshots_of", _TIMEOUT_S)
"""Returns the bucket snapshots that hold a version."""
REPLACE_FILE: Final = SizedMethod[DriveId, None]("scrub.replace_file", _TIMEOUT_S)
"""Asks for the replacement of a drive's catalog file. The request expires unless it is repeated."""
METHODS: Final = (
    SURVEY,
    CHECK_FILE,
    READ_SLICE,
    READ_ROW,
    WRITE_ROW,
    IS_SUPERSEDED,
    SNAPSHOTS_OF,
    REPLACE_FILE,
)
