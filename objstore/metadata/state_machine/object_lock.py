"""Object lock in the state machine: the checks that run before a command changes or deletes a version. Pure.

The partition's own copy of the bucket settings is authoritative, because a gateway's copy can be stale.

Retention expiry is checked against the command's `trusted_at`, which the gateway reads from a clock that ignores jumps of the
system clock (`objstore.model.trusted_time`). A gateway that does not yet know that the bucket has object lock leaves that field
unset. The checks then treat every retention period as still running.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from objstore.metadata.state_machine.commands import SetLegalHold, SetRetention
from objstore.metadata.state_machine.state import BucketPartition
from objstore.model.errors import BadRequestError, ObjectLocked
from objstore.model.instant import Instant
from objstore.model.object_lock import ObjectLock, is_protected, may_replace
from objstore.model.objects import ObjectVersion

__all__ = [
    "changed_lock",
    "check_lockable",
    "check_removable",
    "has_object_lock",
    "with_default_retention",
]

_NO_LOCK: Final = ObjectLock()
_NO_TIME: Final = Instant(0)


def has_object_lock(bucket: BucketPartition) -> bool:
    return bucket.settings is not None and bucket.settings.lock is not None


def check_lockable(bucket: BucketPartition) -> None:
    """Reject lock settings on an object unless the bucket has object lock enabled."""
    if not has_object_lock(bucket):
        raise BadRequestError("Bucket is missing Object Lock Configuration")


def check_removable(
    bucket: BucketPartition, version: ObjectVersion, now: Instant | None, *, bypass_governance: bool
) -> None:
    if version.is_delete_marker or not has_object_lock(bucket):
        return
    if is_protected(version.lock, now or _NO_TIME, bypass_governance=bypass_governance):
        raise ObjectLocked


def with_default_retention(
    bucket: BucketPartition, version: ObjectVersion, start: Instant
) -> ObjectVersion:
    """Give a new version the bucket's default retention, counted from the time `start`, unless it has its own retention.

    A version that has only a legal hold still gets the default retention.
    """
    if version.lock is not None:
        check_lockable(bucket)
    configuration = None if bucket.settings is None else bucket.settings.lock
    lock = version.lock or _NO_LOCK
    if configuration is None or configuration.mode is None or lock.retention is not None:
        return version
    return replace(version, lock=replace(lock, retention=configuration.default_retention(start)))


def changed_lock(
    bucket: BucketPartition, present: ObjectLock | None, command: SetRetention | SetLegalHold
) -> ObjectLock | None:
    """Return the object lock settings that result from applying the command to a version's `present` settings.

    Raises `ObjectLocked` if the command would remove or shorten an active retention, or change its mode. The exception is a
    retention in governance mode, if the command has `bypass_governance`.
    """
    check_lockable(bucket)
    lock = present or _NO_LOCK
    if isinstance(command, SetLegalHold):
        return replace(lock, legal_hold=command.is_on)
    now, bypasses = command.trusted_at or _NO_TIME, command.bypass_governance
    if not may_replace(lock.retention, command.retention, now, bypass_governance=bypasses):
        raise ObjectLocked
    lock = replace(lock, retention=command.retention)
    return None if lock == _NO_LOCK else lock
