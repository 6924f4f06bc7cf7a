"""Detection of a client's write that is replayed after its stored result has expired. Pure.

Results are stored for 20 seconds (`objstore.metadata.sqlite.command_results`), and a gateway that was suspended can retry later
than that. The write can still be recognized, because the catalog rows contain its version ID, upload ID or data ID. Applying it
again would duplicate a version or reopen a finished upload. Rejecting it would make the gateway delete data that is in use.

A write whose rows have since been replaced or deleted cannot be recognized. Only the limit on retries protects against that.
"""

from __future__ import annotations

from objstore.metadata.state_machine.commands import (
    Command,
    CommandResult,
    CreateUpload,
    Deleted,
    DeleteKey,
    Done,
    PutPart,
    PutVersion,
    RestoreVersion,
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
    state: CatalogState, bucket: BucketPartition, command: Command, *, is_cluster_entry: bool
) -> CommandResult | None:
    """Return the result of a command whose effect is already stored, or None if the command still has to be applied.

    Release fadf873 applies a replay again, and replicas whose results differ stop serving. So in a cluster (`is_cluster_entry`),
    replays are detected only if all nodes are known to support feature level 2. That is known if `bucket` has stored settings or
    a nonzero versioning generation.
    """
    if is_cluster_entry and not bucket.generation and bucket.settings is None:
        return None
    if type(command) is PutPart:
        return _put_part(state, bucket, command)
    if type(command) is CreateUpload:
        return _create_upload(state, bucket, command)
    if bucket.versioning is Versioning.UNSET:
        return None
    # A cluster's leader may have lowered the command's time when it first proposed it.
    not_before = Instant(0) if is_cluster_entry else command.at
    if type(command) is PutVersion or type(command) is RestoreVersion:
        version_id = command.version.version_id
        if row := _version(state, bucket, command.version.key, version_id, not_before):
            return Written(version_id, Instant(row.last_modified), Versioning.ENABLED, row.sequence)
    elif type(command) is DeleteKey:
        version_id = command.marker.version_id
        if _version(state, bucket, command.key, version_id, not_before):
            return Deleted(found=False, is_delete_marker=True, version_id=version_id)
    return None


def _version(
    state: CatalogState,
    bucket: BucketPartition,
    key: ObjectKey,
    version_id: VersionId,
    not_before: Instant,
) -> VersionRow | None:
    """Find an object version by ID. `not_before` is a lower bound on that version's last-modified time.

    Noncurrent versions are not searched if the current version is older than `not_before`, or if the usage counters show none.
    """
    current = state.current(bucket, key)
    if current is not None and current.version_id == version_id:
        return current
    if current is not None and current.last_modified < not_before:
        return None
    usage = bucket.usage
    if not usage.delete_markers and (current is None or usage.versions == usage.objects):
        return None
    return state.noncurrent(bucket, key, version_id)


def _create_upload(
    state: CatalogState, bucket: BucketPartition, command: CreateUpload
) -> Done | None:
    return None if state.finished(bucket, command.upload.upload_id) is None else Done()


def _put_part(state: CatalogState, bucket: BucketPartition, command: PutPart) -> Done | None:
    row = state.part(bucket, command.upload_id, command.part.number)
    return Done() if row is not None and is_same_write(row.record, command.part.body) else None
