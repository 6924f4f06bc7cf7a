"""The step of the write path for buckets with object lock: adds the trusted time, and counts denials and bypasses."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import TypeAlias

import structlog
from msgspec.structs import replace

from objstore.metadata.state_machine.commands import (
    Command,
    CommandResult,
    CompleteUpload,
    DeleteVersion,
    MergeVersion,
    PutVersion,
    RenameKey,
    RewrapKey,
    SetRetention,
)
from objstore.model.errors import ObjectLocked
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord
from objstore.model.trusted_time import ReadTrustedTime
from objstore.observability.metrics import Metrics
from objstore.service.ports import Ids
from objstore.service.versions import key_text

__all__ = ["LockedBuckets"]

_Submit: TypeAlias = Callable[[BucketRecord, ObjectKey, Command], Awaitable[CommandResult]]

_log = structlog.get_logger("objstore.lock")


def _lock_events(metrics: Metrics) -> Counter[str]:
    return metrics.counter(
        "objstore_object_lock_events",
        "Deletions and retention changes that object lock denied, or that bypassed governance mode.",
        label="event",
        values=(
            "denied_deletion",
            "denied_retention_change",
            "bypassed_deletion",
            "bypassed_retention_change",
        ),
    )


class LockedBuckets:
    """Prepares commands for the lock checks of the catalog, and passes them to the `submit` of the write path."""

    def __init__(self, ids: Ids, trusted_time: ReadTrustedTime, metrics: Metrics) -> None:
        self._ids = ids
        self._trusted_time = trusted_time
        self._events = _lock_events(metrics)

    def submit(
        self, submit: _Submit, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Awaitable[CommandResult]:
        if isinstance(command, PutVersion | CompleteUpload):
            return self._write(submit, bucket, key, command)
        if isinstance(command, DeleteVersion | SetRetention):
            return self._release(submit, bucket, key, command)
        if isinstance(command, RewrapKey):
            return self._rewrap(submit, bucket, key, command)
        return submit(bucket, key, command)

    async def _rewrap(
        self, submit: _Submit, bucket: BucketRecord, key: ObjectKey, command: RewrapKey
    ) -> CommandResult:
        """The catalog uses the time of this command only to check the lock."""
        return await submit(bucket, key, replace(command, at=(await self._trusted_time()).earliest))

    async def _write(
        self,
        submit: _Submit,
        bucket: BucketRecord,
        key: ObjectKey,
        command: PutVersion | CompleteUpload,
    ) -> CommandResult:
        now = await self._trusted_time()
        start = now.earliest if type(command) is MergeVersion else now.latest
        if type(command) is RenameKey:
            command = replace(command, trusted_earliest=now.earliest)
        return await submit(bucket, key, replace(command, trusted_at=start))

    async def _release(
        self,
        submit: _Submit,
        bucket: BucketRecord,
        key: ObjectKey,
        command: DeleteVersion | SetRetention,
    ) -> CommandResult:
        """Try without the bypass first, so that only a bypass that overrode a retention is counted and logged."""
        change = "deletion" if isinstance(command, DeleteVersion) else "retention_change"
        command = replace(command, trusted_at=(await self._trusted_time()).earliest)
        try:
            try:
                plain = replace(command, bypass_governance=False)
                return await submit(bucket, key, plain)
            except ObjectLocked:
                if not command.bypass_governance:
                    raise
            # The rejection is the stored result of the first operation ID.
            result = await submit(bucket, key, replace(command, op_id=self._ids.op()))
        except ObjectLocked:
            self._events[f"denied_{change}"] += 1
            raise
        self._events[f"bypassed_{change}"] += 1
        _log.info(
            "governance_bypassed",
            change=change,
            bucket=bucket.name,
            key=key_text(key),
            version_id=command.version_id,
        )
        return result
