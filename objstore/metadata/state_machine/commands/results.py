"""Results of catalog commands, and entries of the GC queue."""

from __future__ import annotations

import msgspec

from objstore.model.checksums.algorithms import Checksum
from objstore.model.instant import Instant
from objstore.model.names import VersionId
from objstore.model.objects import Extent, Versioning


class Done(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a successful command that returns no data."""


class Written(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a command that wrote or updated an object version."""

    version_id: VersionId
    last_modified: Instant
    versioning: Versioning
    sequence: int


class Deleted(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a delete.

    `version_id` identifies the new delete marker, or the version that `DeleteVersion` removed. Otherwise it is None.
    """

    found: bool
    is_delete_marker: bool
    version_id: VersionId | None


class CompletedUpload(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of completing a multipart upload."""

    etag: str
    size: int
    checksum: Checksum | None
    version_id: VersionId
    last_modified: Instant
    versioning: Versioning


class LifecycleApplied(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a lifecycle command."""

    action: str = ""
    """The lifecycle action that the command performed, as a value of the enum `Action`; empty if it did nothing."""
    rewrite_class: str = ""
    """The target storage class of a due transition for which the lifecycle job must first copy the data. Otherwise empty."""
    extents: tuple[Extent, ...] = ()


class SnapshotDropped(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of `DropSnapshot`. Each command deletes one batch, so the caller repeats it until `is_gone` is True."""

    is_gone: bool


class Purged(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a command that removes one batch of rows. The caller repeats the command until `is_complete` is True."""

    is_complete: bool


class Garbage(msgspec.Struct, frozen=True, array_like=True):
    """An entry of the GC queue: an extent that is no longer referenced."""

    sequence: int
    since: Instant
    extent: Extent
