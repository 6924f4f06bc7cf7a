"""The command that stores a bucket's settings in one of its partitions. Pure.

The control store orders the changes, and `objstore.service.configurations.propagation` sends each revision to every partition.
"""

from __future__ import annotations

from msgspec.structs import replace

from objstore.metadata.state_machine.changes import follow_settings
from objstore.metadata.state_machine.commands import ApplySettings, Done
from objstore.metadata.state_machine.retired import follow_window
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.errors import OperationAborted
from objstore.model.objects import Versioning

__all__ = ["apply_settings"]


def apply_settings(state: CatalogState, bucket: BucketPartition, command: ApplySettings) -> Done:
    """Store a newer revision of the bucket settings. Repeating the stored revision is a no-op; an older revision is rejected."""
    old, new = bucket.settings, command.settings
    if old is not None and new.lock is None:
        # Object lock is never disabled, not even by a control store that was restored from an older state.
        new = replace(new, lock=old.lock)
    if old == new:
        return Done()
    if old is not None and old.revision >= new.revision:
        raise OperationAborted(settings_revision=old.revision)
    bucket.settings = new
    state.save_settings(bucket)
    follow_settings(state, bucket, old, new)
    follow_window(state, bucket, old, command.at)
    if new.lock is not None and bucket.versioning is not Versioning.ENABLED:
        bucket.versioning = Versioning.ENABLED
        state.save_bucket(bucket)
    return Done()
