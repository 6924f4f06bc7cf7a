"""The command `RewrapKey`, which replaces the wrapped data key of a version or an open upload. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from objstore.metadata.state_machine.commands import Done, RewrapKey
from objstore.metadata.state_machine.records import version_of, version_row
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.encryption import Encryption
from objstore.model.errors import AccessDenied, OperationAborted
from objstore.model.names import UploadId
from objstore.model.object_lock import is_protected

__all__ = ["rewrap_key"]


def rewrap_key(state: CatalogState, bucket: BucketPartition, command: RewrapKey) -> Done:
    if command.upload_id is None:
        _rewrap_version(state, bucket, command)
    else:
        _rewrap_upload(state, bucket, command, command.upload_id)
    return Done()


def _rewrap_version(state: CatalogState, bucket: BucketPartition, command: RewrapKey) -> None:
    row = current = state.current(bucket, command.key)
    if command.version_id is not None and (row is None or row.version_id != command.version_id):
        row = state.noncurrent(bucket, command.key, command.version_id)
    if row is None:
        raise OperationAborted
    version = version_of(row)
    if not _is_pending(version.encryption, command):
        return
    if command.respects_lock and is_protected(version.lock, command.at):
        raise AccessDenied(
            "The encryption type for the specified object can't be updated because that object is protected by S3 Object Lock."
        )
    changed = version_row(replace(version, encryption=command.encryption), row.inline_id)
    if row is current:
        state.put_current(bucket, changed)
    else:
        state.put_noncurrent(bucket, changed)


def _rewrap_upload(
    state: CatalogState, bucket: BucketPartition, command: RewrapKey, upload_id: UploadId
) -> None:
    row = state.upload(bucket, command.key, upload_id)
    if row is None:
        raise OperationAborted
    if _is_pending(row.upload.encryption, command):
        state.save_upload(bucket, replace(row.upload, encryption=command.encryption))


def _is_pending(stored: Encryption | None, command: RewrapKey) -> bool:
    """Return True if `RewrapKey` still has to be applied, and False if its new encryption record is already stored.

    Raises `OperationAborted` if the stored wrapped key is not the expected one. The stored one may wrap a different data key, so
    replacing it could make the object unreadable.
    """
    if stored == command.encryption:
        return False
    if stored is None or stored.key != command.expected:
        raise OperationAborted
    return True
