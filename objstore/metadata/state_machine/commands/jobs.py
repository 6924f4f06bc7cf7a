"""Commands of background jobs: garbage collection, repair, lifecycle, the change log and bucket replication."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from objstore.metadata.state_machine.commands.traits import COMMAND_BYTES, Command
from objstore.model.changes import Cursor
from objstore.model.instant import Instant
from objstore.model.limits import PARTS_MAX
from objstore.model.names import DataId, ObjectKey, UploadId, VersionId
from objstore.model.objects import Extent, InlineBody, Misplaced
from objstore.model.stored_form import Compression

UPLOAD_ENTRY: Final = 1
"""The `entry_kind` of a multipart upload in the lifecycle schedule."""


class ForgetGarbage(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove entries from the garbage collection (GC) queue, after the drives have moved those extents' shards to the trash."""

    frees_space = True
    sequences: tuple[int, ...]


class MoveShards(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record the locations of an extent's shards after a repair or migration. Returns `Done`, even if the extent was deleted.

    The extent belongs to an object version, or to a multipart part if `upload_id` is given. `misplaced` is the extent's new list
    of the shards that are missing or are not on their primary drives.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    data_id: DataId
    part: int
    misplaced: tuple[Misplaced, ...]
    placed_by: int = 0
    """The data ring version that the extent must have, or else the command raises `OperationAborted`. 0 accepts any."""
    ring_version: int = 0
    """The data ring version to record in the extent after its shards have moved. 0 keeps the recorded version."""


class ReplaceExtent(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace an extent with a rewritten copy of the same data, such as one with another redundancy scheme.

    The old extent is identified as in `MoveShards`, and is queued for GC. If its version or part no longer has it, the new extent
    is queued instead.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    data_id: DataId
    part: int
    extent: Extent
    compression: Compression | None = None
    """Set if the new extent is the compressed form of the old one. None keeps what the record says."""

    def replaced_extents(self) -> Sequence[tuple[DataId, Extent]]:
        return ((self.data_id, self.extent),)


class CompressInline(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace the inline data of a version, or of a part if `upload_id` is given, with its compressed form.

    It does nothing unless the record still has the `fingerprint` (`objstore.metadata.state_machine.inline_compression`).
    """

    needs_space = True
    key: ObjectKey
    version_id: VersionId
    upload_id: UploadId | None
    part: int
    fingerprint: bytes
    body: InlineBody
    compression: Compression

    def weight_bytes(self) -> int:
        return COMMAND_BYTES + len(self.body.data)


class RaiseFence(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """From now on, reject commits of data created before `stamp`, because the orphan sweep may delete such uncommitted data."""

    stamp: Instant


class ApplyLifecycle(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Run the lifecycle action that is now due for one object version or upload, if any. Returns `LifecycleApplied`."""

    frees_space = True
    key: ObjectKey
    entry_kind: int
    entry_id: str
    now: Instant
    """The current time from the trusted clock, which does not follow forward jumps of the system clock."""
    marker_id: VersionId
    """The version ID to use if the lifecycle action adds a delete marker."""
    has_failed_rewrite: bool = False
    """True if the lifecycle job failed to copy the data for a transition. If an expiration is also due, that runs instead."""
    keeps_snapshots: bool = False
    """Whether a transition leaves bucket snapshots unchanged (`objstore.metadata.state_machine.deferred_rewrites`)."""

    def parts_visited(self) -> int:
        return PARTS_MAX if self.entry_kind == UPLOAD_ENTRY else 0


class TransitionVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Complete a lifecycle transition that had to copy the data. Returns `LifecycleApplied`.

    The version gets its new extents and its new storage class, provided that the rules still require the transition.
    """

    key: ObjectKey
    version_id: VersionId
    sequence: int
    now: Instant
    storage_class: str
    replacements: tuple[tuple[DataId, Extent], ...]
    """Pairs of an old extent's data ID and the rewritten extent that replaces it."""
    keeps_snapshots: bool = False
    """As in `ApplyLifecycle`."""

    def replaced_extents(self) -> Sequence[tuple[DataId, Extent]]:
        return self.replacements

    def parts_visited(self) -> int:
        return len(self.replacements)


class WalkBucket(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """After lifecycle rules change, schedule lifecycle checks for the next batch of a bucket's versions and uploads."""

    now: Instant


class PostponeDue(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Postpone a scheduled lifecycle check whose action failed, so that it does not block the checks queued behind it."""

    frees_space = True
    key: ObjectKey
    entry_kind: int
    entry_id: str
    sequence: int
    until: Instant


class AbortIdleUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Abort an upload, unless it was created or received a part after `idle_since`. Returns `LifecycleApplied`."""

    frees_space = True
    key: ObjectKey
    upload_id: UploadId
    idle_since: Instant

    def parts_visited(self) -> int:
        return PARTS_MAX


class AdvanceLog(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Save the consumers' read positions in a bucket's change log, and trim the log. A position never moves back."""

    frees_space = True
    cursors: dict[str, Cursor]
    now: Instant
    """The current time from the trusted clock, used to compute the age of change log entries."""
    age_s: int
    bytes_max: int
    """The change log's size limit. Entries beyond this size or older than `age_s` are deleted even if they are undelivered."""


class MarkReplication(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record per-version outcomes of bucket replication to one destination, such as failures."""

    frees_space = True
    destination: str
    versions: tuple[tuple[ObjectKey, VersionId, bool | None], ...]
    """(key, version ID, outcome) triples.

    The outcome is True if replication failed, False if it did not fail, and None if the version is not to be replicated.
    """


class MarkDeletions(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record in tombstones which version deletions one replication destination still needs, and which it has acknowledged.

    The command also enables tombstones: from then on, deleting a version leaves one if the bucket replicates deletions.
    """

    frees_space = True
    destination: str
    pending: tuple[tuple[ObjectKey, VersionId], ...] = ()
    """The (key, version ID) pairs of the deletions in the change log that have no tombstone for this destination yet."""
    acknowledged: tuple[tuple[ObjectKey, VersionId, int], ...] = ()
    """The deletions that the destination has acknowledged, as (key, version ID, change log entry number).

    An item is ignored unless the stored tombstone has that entry number, so a later deletion of the same version stays pending.
    """
