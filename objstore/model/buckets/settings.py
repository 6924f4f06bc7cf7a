"""The bucket configurations that the catalog enforces. Each partition of the bucket stores a copy."""

from __future__ import annotations

import msgspec

from objstore.model.buckets.replication import Replication
from objstore.model.changes import FeedSettings
from objstore.model.encryption import DefaultEncryption
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.object_lock import LockConfiguration
from objstore.model.restore_window import RestoreWindow

__all__ = ["BucketSettings"]


class BucketSettings(msgspec.Struct, frozen=True, array_like=True):
    """One revision of the settings. A partition keeps the highest revision that it has seen."""

    revision: int
    lock: LockConfiguration | None = None
    encryption: DefaultEncryption | None = None
    lifecycle: Lifecycle | None = None
    consumers: tuple[str, ...] = ()
    """The names of the change log's cursors, sorted."""
    feed: FeedSettings | None = None
    restore_window: RestoreWindow | None = None
    replication: Replication | None = None
    tracks_replication: bool = False
    """Whether the partition starts to keep tombstones and the backlog of paused rules. It then never stops."""
