"""Commands that change a bucket partition as a whole: its creation, deletion, settings and snapshots.

A *bucket partition* is the part of a bucket that one partition holds. Command names use the older term `Shard`, and cannot
change because they are stored. A bucket partition's record has the versioning state and an "open" flag. DeleteBucket clears the
flag, so that no write can commit to a deleted bucket.
"""

from __future__ import annotations

from objstore.metadata.state_machine.commands.traits import Command
from objstore.model.buckets.settings import BucketSettings
from objstore.model.limits import PARTS_MAX
from objstore.model.objects import Versioning


class OpenShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Create a bucket's record in the metadata partition that receives the command. Idempotent."""


class CloseShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """First step of DeleteBucket for a single-partition bucket: reject further requests and abort the open uploads.

    Raises `BucketNotEmpty` unless the bucket is empty.
    """

    frees_space = True
    spares_uploads: bool = False
    """If True, the command raises `BucketNotEmpty` while multipart uploads are in progress. If False, it aborts those uploads."""

    def parts_visited(self) -> int:
        return PARTS_MAX


class CloseShardForPurge(CloseShard, frozen=True, array_like=True, tag=True, kw_only=True):
    """Like `CloseShard`, but leave the open uploads to `PurgeShard`."""


class ReopenShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Undo `CloseShard` after a DeleteBucket has failed, so that the bucket partition accepts requests again."""

    frees_space = True


class DropShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Permanently remove a bucket partition that `CloseShard` has closed. This is the last catalog step of DeleteBucket."""

    frees_space = True


class SetVersioning(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Change the versioning state of a bucket partition."""

    versioning: Versioning


class FenceShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Block writes to a bucket partition during DeleteBucket. Raises `BucketNotEmpty` unless the bucket partition is empty.

    Commands that add content then fail with `OperationAborted`, and so do other DeleteBucket attempts. That error names the
    blocking attempt in its detail `deletion`. Reads and open uploads are unaffected.
    """

    frees_space = True
    deletion: int
    """A positive ID that identifies this attempt to delete the bucket."""
    spares_uploads: bool = False
    """If True, open multipart uploads cause `BucketNotEmpty`. If False, they are aborted when the bucket is dropped."""


class UnfenceShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Unblock writes if the DeleteBucket attempt with the ID `deletion` blocked them. A missing bucket raises `NoSuchBucket`."""

    frees_space = True
    deletion: int


class DropFencedShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove a bucket partition and abort its uploads. Raises `OperationAborted` unless `FenceShard` has blocked its writes."""

    frees_space = True
    deletion: int | None
    """The partition is dropped only if the DeleteBucket attempt with this ID blocked it. None accepts any attempt."""

    def parts_visited(self) -> int:
        return PARTS_MAX


class PurgeShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Close a bucket partition and remove one batch of its remaining rows. The last batch removes it. Returns `Purged`.

    This replaces `DropShard` and `DropFencedShard`. Raises `OperationAborted` unless the bucket partition is closed or fenced.
    """

    frees_space = True
    deletion: int | None
    """A fence counts only if it belongs to the DeleteBucket attempt with this ID. None accepts any attempt."""

    def parts_visited(self) -> int:
        return PARTS_MAX


class PurgeTombstones(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove one batch of tombstones, before `ApplySettings` stores settings that keep none. Returns `Purged`."""

    frees_space = True
    revision: int
    """The revision of those settings. The command does nothing if the partition has this revision or a later one."""


class AdvanceVersioning(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Set the versioning state in one partition of a multi-partition bucket, unless the partition already has a later change."""

    versioning: Versioning
    generation: int


class ApplySettings(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Store a revision of the bucket's settings.

    Raises `OperationAborted` if the partition has different settings with the same or a higher revision. The error's detail
    `settings_revision` then holds the partition's revision.
    """

    settings: BucketSettings


class BeginSnapshot(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Create a bucket snapshot in this partition. Raises `SnapshotAlreadyExists` for a duplicate name.

    Raises `TooManySnapshots` at the limit, and `OperationAborted` if another snapshot blocks writes or has a higher ID.
    """

    fills_bucket = True
    snapshot: int
    name: str
    holds_writes: bool
    """If True, puts and deletes fail until `CommitSnapshot` marks the new bucket snapshot as ready.

    They get `OperationAborted`, with the snapshot's ID in the detail `held_by_snapshot`.
    """


class CommitSnapshot(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Mark a bucket snapshot as ready, and unblock writes. A missing or deleted snapshot raises `NoSuchSnapshot`."""

    frees_space = True
    snapshot: int


class DropSnapshot(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Delete a bucket snapshot in steps: mark it unreadable, and remove one batch of its entries. Returns `SnapshotDropped`."""

    frees_space = True
    snapshot: int
    only_if_holding: bool = False
