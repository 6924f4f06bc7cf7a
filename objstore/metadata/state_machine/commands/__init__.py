"""Commands of the catalog's state machine, and their results. Pure data.

A command carries every value that `apply` must not choose itself: the time, new IDs and the writer's identity. Every command
has an operation ID, and a duplicate returns the first result. All commands of one bucket partition go through one
partition log, so their order is the commit order.

A command returns `Done` unless its docstring names another result. Import all of them from this package.
"""

# mypy: implicit-reexport
from __future__ import annotations

from typing import TypeAlias

from objstore.metadata.state_machine.commands.buckets import (
    AdvanceVersioning,
    ApplySettings,
    BeginSnapshot,
    CloseShard,
    CloseShardForPurge,
    CommitSnapshot,
    DropFencedShard,
    DropShard,
    DropSnapshot,
    FenceShard,
    OpenShard,
    PurgeShard,
    PurgeTombstones,
    ReopenShard,
    SetVersioning,
    UnfenceShard,
)
from objstore.metadata.state_machine.commands.jobs import (
    AbortIdleUpload,
    AdvanceLog,
    ApplyLifecycle,
    CompressInline,
    ForgetGarbage,
    MarkDeletions,
    MarkReplication,
    MoveShards,
    PostponeDue,
    RaiseFence,
    ReplaceExtent,
    TransitionVersion,
    WalkBucket,
)
from objstore.metadata.state_machine.commands.objects import (
    AbortUpload,
    CompleteUpload,
    CopyVersion,
    CreateUpload,
    DeleteKey,
    DeleteVersion,
    MergeVersion,
    PutPart,
    PutVersion,
    RenameKey,
    RestoreVersion,
    RewrapKey,
    SetLegalHold,
    SetRetention,
    SetTags,
    UpdateAttributes,
)
from objstore.metadata.state_machine.commands.objects import CompletePart as CompletePart
from objstore.metadata.state_machine.commands.results import (
    CompletedUpload,
    Deleted,
    Done,
    LifecycleApplied,
    Purged,
    SnapshotDropped,
    Written,
)
from objstore.metadata.state_machine.commands.results import Garbage as Garbage
from objstore.metadata.state_machine.commands.traits import Command as Command

CommandResult: TypeAlias = (
    Done | Written | Deleted | CompletedUpload | LifecycleApplied | SnapshotDropped | Purged
)
AnyCommand: TypeAlias = (
    OpenShard
    | CloseShard
    | ReopenShard
    | DropShard
    | SetVersioning
    | PutVersion
    | DeleteKey
    | DeleteVersion
    | SetTags
    | CreateUpload
    | PutPart
    | CompleteUpload
    | AbortUpload
    | ForgetGarbage
    | MoveShards
    | RaiseFence
    | ReplaceExtent
    | ApplyLifecycle
    | TransitionVersion
    | WalkBucket
    | PostponeDue
    | AbortIdleUpload
    | UpdateAttributes
    | SetRetention
    | SetLegalHold
    | FenceShard
    | UnfenceShard
    | DropFencedShard
    | AdvanceVersioning
    | ApplySettings
    | AdvanceLog
    | RewrapKey
    | MergeVersion
    | MarkReplication
    | MarkDeletions
    | BeginSnapshot
    | CommitSnapshot
    | DropSnapshot
    | CopyVersion
    | RenameKey
    | RestoreVersion
    | CloseShardForPurge
    | PurgeShard
    | PurgeTombstones
    | CompressInline
)
