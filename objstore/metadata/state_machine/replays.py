"""Recognition of a client's write that arrives again after its result was forgotten. Pure.

Results are kept for 20 seconds (`objstore.metadata.sqlite.results`), and a gateway that was suspended can retry later than that.
The rows still show the write by its version ID, upload ID or data ID. Applying it again would duplicate a version or reopen a
finished upload. Rejecting it would make the gateway delete data that is in use.

A write whose rows have since been replaced or deleted cannot be recognized. Only the limit on retries protects against that.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from objstore.metadata.state_machine.commands import (
    Command,
    CommandResult,
    CreateUpload,
    Deleted,
    DeleteKey,
    Done,
    PutPart,
    PutVersion,
    Written,
)
from objstore.metadata.state_machine.objects import is_same_write
from objstore.metadata.state_machine.records import VersionRow
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import Versioning

__all__ = ["replayed_result"]


def replayed_result(
    state: CatalogState, shard: BucketPartition, command: Command, *, is_cluster_entry: bool
) -> CommandResult | None:
    """Return the result of a command whose effect is already stored, or None if it has to be applied.

    The release fadf873 applies such a command again, and replicas whose results differ stop serving. In a cluster, replays are
    therefore recognized only in bucket partitions whose own state proves that all nodes support feature level 2.
    """
    recognize = _RECOGNIZERS.get(type(command))
    if recognize is None or (is_cluster_entry and not shard.generation and shard.settings is None):
        return None
    return recognize(state, shard, command)


def _put_version(
    state: CatalogState, shard: BucketPartition, command: PutVersion
) -> Written | None:
    version = command.version
    row = _version(state, shard, version.key, version.version_id)
    if row is None:
        return None
    return Written(version.version_id, Instant(row.last_modified), Versioning.ENABLED, row.sequence)


def _delete_key(state: CatalogState, shard: BucketPartition, command: DeleteKey) -> Deleted | None:
    version_id = command.marker.version_id
    if _version(state, shard, command.key, version_id) is None:
        return None
    return Deleted(found=False, is_delete_marker=True, version_id=version_id)


def _version(
    state: CatalogState, shard: BucketPartition, key: ObjectKey, version_id: VersionId
) -> VersionRow | None:
    """Find a version by ID. The counters spare the lookup of a noncurrent version where none can exist."""
    if shard.versioning is Versioning.UNSET:
        return None
    current = state.current(shard, key)
    if current is not None and current.version_id == version_id:
        return current
    usage = shard.usage
    if not usage.delete_markers and (current is None or usage.versions == usage.objects):
        return None
    return state.noncurrent(shard, key, version_id)


def _create_upload(
    state: CatalogState, shard: BucketPartition, command: CreateUpload
) -> Done | None:
    return None if state.finished(shard, command.upload.upload_id) is None else Done()


def _put_part(state: CatalogState, shard: BucketPartition, command: PutPart) -> Done | None:
    """Recognize a part also after its upload was completed."""
    row = state.part(shard, command.upload_id, command.part.number)
    return Done() if row is not None and is_same_write(row.record, command.part.body) else None


_RECOGNIZERS: Final[
    dict[type[Command], Callable[[CatalogState, BucketPartition, Any], CommandResult | None]]
] = {
    PutVersion: _put_version,
    DeleteKey: _delete_key,
    CreateUpload: _create_upload,
    PutPart: _put_part,
}
