"""Commands on multipart uploads. Pure.

    open --PutPart*--> open --CompleteUpload--> finished (an object; the result is kept for retries)
                       open --AbortUpload--> gone

Each part has its own row, which remains after Complete: the object refers to it by upload ID and part number. Complete moves no
data and writes one version. Parts that the client did not list become garbage. Complete is a single command, so it cannot
interleave with another Complete or an Abort (s3 rule 4.11.9).
"""

from __future__ import annotations

import msgspec
import xxhash

from objstore.metadata.state_machine.commands import (
    AbortUpload,
    CompletedUpload,
    CompletePart,
    CompleteUpload,
    CreateUpload,
    Done,
    MergeVersion,
    PutPart,
)
from objstore.metadata.state_machine.completion import validate_completion
from objstore.metadata.state_machine.encryption import check_encryption
from objstore.metadata.state_machine.merge import merge_version
from objstore.metadata.state_machine.object_lock import check_lockable
from objstore.metadata.state_machine.objects import (
    check_conditions,
    check_fence,
    check_upload_quota,
    has_lost_shards,
    install,
    is_same_write,
    key_text,
)
from objstore.metadata.state_machine.records import Finished, RepairItem, part_row
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.errors import ConditionalRequestConflict, NoSuchUpload, QuotaExceeded
from objstore.model.instant import Instant
from objstore.model.limits import DONE_UPLOAD_KEPT_MS
from objstore.model.objects import (
    Conditions,
    new_version,
    with_provenance,
)

__all__ = ["abort_upload", "complete_upload", "create_upload", "put_part"]

DONE = Done()


def create_upload(state: CatalogState, bucket: BucketPartition, command: CreateUpload) -> Done:
    """Create a multipart upload. If its ID already exists, the command is a replay and does nothing."""
    upload = command.upload
    if upload.lock is not None:
        check_lockable(bucket)
    if state.upload(bucket, upload.key, upload.upload_id) is None:
        check_encryption(bucket.settings, upload.encryption)
        state.add_upload(bucket, upload)
        bucket.usage.uploads += 1
        state.save_bucket(bucket)
    return DONE


def put_part(state: CatalogState, bucket: BucketPartition, command: PutPart) -> Done:
    part = command.part
    body = part.body
    if body.extent is not None:
        check_fence(state, body.extent)
    if state.upload(bucket, command.key, command.upload_id) is None:
        raise NoSuchUpload(upload_id=command.upload_id)
    previous = state.part(bucket, command.upload_id, part.number)
    if previous is not None and is_same_write(previous.record, body):
        return DONE
    _check_part_quota(command, bucket, part.size - (0 if previous is None else previous.size))
    # Writes begin here.
    if previous is not None:
        state.remove_parts(bucket, command.upload_id, numbers=[part.number], since=command.at)
        bucket.usage.part_bytes -= previous.size
    inline = body.data
    inline_id = state.add_inline(inline) if inline else None
    state.put_part(bucket, command.upload_id, part_row(part, inline_id))
    bucket.usage.part_bytes += part.size
    state.save_bucket(bucket)
    if body.extent is not None and has_lost_shards(body.extent):
        state.put_repair(
            bucket,
            RepairItem(
                command.at, bucket.bucket_id, command.key, None, command.upload_id, body.extent
            ),
        )
    return DONE


def _check_part_quota(command: PutPart, bucket: BucketPartition, growth: int) -> None:
    limit = None if command.quota is None else command.quota.bytes_max
    if limit is not None and growth > 0 and bucket.usage.freeze().used_bytes + growth > limit:
        raise QuotaExceeded(bytes_max=limit)


def abort_upload(state: CatalogState, bucket: BucketPartition, command: AbortUpload) -> Done:
    """Abort an open multipart upload. Raises `NoSuchUpload` if the upload is unknown or already completed."""
    if not state.has_upload(bucket, command.key, command.upload_id):
        raise NoSuchUpload(upload_id=command.upload_id)
    heads = state.part_heads(bucket, command.upload_id)
    state.remove_parts(bucket, command.upload_id, numbers=None, since=command.at)
    _close(state, bucket, command, sum(head.size for head in heads))
    state.save_bucket(bucket)
    return DONE


def complete_upload(
    state: CatalogState, bucket: BucketPartition, command: CompleteUpload
) -> CompletedUpload:
    """Assemble an upload into an object. A retry returns the result of the first completion."""
    parts_digest = _digest(command.parts)
    finished = state.finished(bucket, command.upload_id)
    if finished is not None:
        if (finished.key, finished.parts_digest) != (command.key, parts_digest):
            raise NoSuchUpload(upload_id=command.upload_id)
        return finished.result
    row = state.upload(bucket, command.key, command.upload_id)
    if row is None:
        raise NoSuchUpload(upload_id=command.upload_id)
    heads = state.part_heads(bucket, command.upload_id)
    completion = validate_completion(row.upload, heads, command)
    current = state.current(bucket, command.key)
    check_conditions(command.conditions, current, command.key)
    _check_concurrent_write(command, is_touched=row.is_touched)
    check_upload_quota(state, bucket, command, current)
    version = new_version(
        command.key,
        command.version_id,
        command.at,
        row.upload.attributes,
        size=completion.size,
        etag=completion.etag,
        body=completion.body,
        compression=None,
        checksum=completion.checksum,
    )
    # Writes begin here, except that a merge can still be rejected.
    written = None
    if command.provenance is not None:
        version = with_provenance(version, command.provenance)
        merge = MergeVersion(
            op_id=command.op_id,
            at=command.at,
            bucket_id=command.bucket_id,
            version=version,
            actor=command.actor,
        )
        written = merge_version(state, bucket, merge)
        state.save_bucket(bucket)
    if completion.unlisted:
        state.remove_parts(bucket, command.upload_id, numbers=completion.unlisted, since=command.at)
    _close(state, bucket, command, sum(head.size for head in heads))
    if written is None:
        written = install(state, bucket, command, version, current=current)
    result = CompletedUpload(
        etag=version.etag,
        size=completion.size,
        checksum=completion.checksum if row.upload.encryption is None else None,
        version_id=written.version_id,
        last_modified=written.last_modified,
        versioning=written.versioning,
    )
    state.forget_finished(Instant(command.at - DONE_UPLOAD_KEPT_MS))
    state.add_finished(
        bucket, command.upload_id, Finished(command.key, parts_digest, result), command.at
    )
    return result


def _check_concurrent_write(command: CompleteUpload, *, is_touched: bool) -> None:
    """Reject a conditional CompleteMultipartUpload if the key was written or deleted after the upload began (s3 rule 4.5.6)."""
    if not is_touched or command.conditions == Conditions():
        return
    condition = "If-None-Match" if command.conditions.if_none_match else "If-Match"
    raise ConditionalRequestConflict(condition=condition, key=key_text(command.key))


def _close(
    state: CatalogState,
    bucket: BucketPartition,
    command: AbortUpload | CompleteUpload,
    part_bytes: int,
) -> None:
    state.remove_upload(bucket, command.key, command.upload_id)
    usage = bucket.usage
    usage.uploads -= 1
    # The sizes come from a column without a checksum. A damaged one must not leave the counter wrong forever.
    usage.part_bytes = max(0, usage.part_bytes - part_bytes) if usage.uploads else 0


def _digest(parts: tuple[CompletePart, ...]) -> bytes:
    return xxhash.xxh3_128_digest(msgspec.msgpack.encode(parts))
