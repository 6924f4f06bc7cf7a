"""The records of the change log: one change, its author, the cursors of consumers, and a page of the log.

Each bucket partition has its own log, numbered from 1 without gaps. A *position* is the number of the last change that a reader
has handled. A key belongs to one partition, so its changes are totally ordered.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from objstore.model.instant import Instant
from objstore.model.names import BucketId, ObjectKey, PartitionId, VersionId
from objstore.model.objects import UserMetadata

__all__ = ["FROM_END", "Actor", "Cause", "Change", "Cursor", "FeedSettings", "LogPage", "LogState"]

FROM_END: Final = -1
"""The position that stands for the end of a log at the time of the read."""


class Cause(StrEnum):
    """The kind of a change. The values are stored, and shown in the change feed."""

    PUT = "put"
    POST = "post"
    COPY = "copy"
    COMPLETE = "multipart"
    DELETE = "delete"
    """A version or a delete marker was removed permanently."""
    MARKER = "marker"
    """A delete marker was added."""
    TAGS = "tags"
    TAGS_DELETE = "tags-delete"
    ACL = "acl"
    RETENTION = "retention"
    LEGAL_HOLD = "legal-hold"
    EXPIRE = "expire"
    """`DELETE` by a lifecycle rule."""
    EXPIRE_MARKER = "expire-marker"
    """`MARKER` by a lifecycle rule."""
    TRANSITION = "transition"


class Actor(Struct, frozen=True, array_like=True, gc=False):
    """The author of a command. Only commands for a bucket with a change log carry one."""

    requester: str = ""
    """The access key; empty for an anonymous request and for the server itself."""
    source_ip: str = ""
    request_id: str = ""
    at: Instant = Instant(0)
    """When the command was submitted, which is after the upload of a body; 0 for the command's own time."""
    cause: Cause | None = None
    """Replaces the cause that the command implies, such as `COPY` for `PutVersion`."""
    origin: str = ""
    """The site that a replica comes from."""


class Change(Struct, frozen=True, array_like=True, gc=False):
    """One committed change of one version."""

    number: int
    at: Instant
    cause: Cause
    key: ObjectKey
    version_id: VersionId
    """`null` for a version that was written without versioning."""
    size: int
    etag: str
    is_current: bool
    """Whether the change added, modified or removed the key's current version."""
    is_delete_marker: bool = False
    is_versioned: bool = False
    """Whether the bucket has ever had versioning enabled. If not, S3 shows no version ID."""
    requester: str = ""
    source_ip: str = ""
    request_id: str = ""
    origin: str = ""
    """The site that a replica comes from; empty for a local write."""
    content_type: str = ""
    user: UserMetadata = ()
    """Like `content_type`, set only when an object is written."""


class FeedSettings(Struct, frozen=True, array_like=True):
    """The change feed of a bucket."""

    retention_s: int
    until: Instant = Instant(0)
    """The end of a feed that a reader enabled by using it; 0 for a permanent one."""


class Cursor(Struct, frozen=True, array_like=True):
    """The durable progress of one consumer in one bucket partition."""

    position: int
    revision: int
    """The settings revision that added the consumer. A consumer that is removed and added again has a new cursor."""
    lost: int = 0
    """Changes that were trimmed before the consumer handled them, in total."""
    error: str = ""
    """Why the last delivery failed; empty after a success."""
    state: bytes = b""
    """The consumer's own data."""


class LogState(Struct, array_like=True):
    """The stored state of one bucket partition's log, apart from its changes."""

    revision: int = 0
    """The revision of the bucket settings that the log follows."""
    epoch: int = 0
    """The revision that last enabled the log; 0 while it is disabled."""
    feed: FeedSettings | None = None
    cursors: dict[str, Cursor] = {}
    trimmed: int = 0
    """The number of the last change that was removed."""
    trimmed_bytes: int = 0
    """The size of all removed changes."""
    trimmed_checksum: bytes = b""
    """The checksum of change `trimmed`."""
    tracked_after: int | None = None
    """The position since which bucket replication has tombstones and paused rules; None if it does not have them yet."""
    paused_rules: tuple[int, ...] = ()
    """The indexes of the disabled replication rules that were enabled before."""


class LogPage(Struct, frozen=True, array_like=True):
    """Consecutive changes of one bucket partition, and the state of its log when they were read."""

    bucket_id: BucketId
    partition: PartitionId
    state: LogState
    end: int
    """The number of the newest change."""
    size_bytes: int
    oldest: Instant
    """The time of the oldest change in the log; 0 if it is empty."""
    changes: Sequence[Change] = ()
    marks: Sequence[int] = ()
    """Fingerprints of the history: at the requested position, then at each change. Empty if that position is not in the log."""
