"""The write path: the only code that submits a client's change of an object or upload to the catalog.

S3 requests, forms, batches, merges, the console, restores and deliveries all end in `WritePath.commit`, which takes these steps:

    authorize -> validate -> reserve quota -> add the commit time and the trusted time -> submit

The partition then enforces conditions, quota, object lock and default encryption in the commit's transaction.
`tests/tidy/test_write_path.py` rejects code that submits such a command elsewhere.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, TypeVar

from msgspec.structs import asdict, replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import (
    AbortUpload,
    Command,
    CommandResult,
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
from objstore.model.buckets.warehouse import is_reserved
from objstore.model.errors import AccessDenied, QuotaExceeded, check
from objstore.model.instant import Clock, Instant
from objstore.model.names import BucketId, ObjectKey
from objstore.model.objects import BucketRecord
from objstore.s3.configurations.object_lock import has_object_lock
from objstore.s3.configurations.restore_window import RESTORE_WINDOW
from objstore.service.ports import Call, Permission
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.bucket_quota import explained
from objstore.service.writes.locking import LockedBuckets
from objstore.service.writes.merge_rules import MergeRules
from objstore.service.writes.validation import validate

__all__ = ["CLIENT_COMMANDS", "WritePath"]

_Result = TypeVar("_Result")

_PUT: Final = ("s3:PutObject",)
_DELETE: Final = ("s3:DeleteObject",)
_UPDATE: Final = ("s3:PutObjectTagging", "s3:DeleteObjectTagging", "s3:PutObjectAcl")

CLIENT_COMMANDS: Final[dict[type[Command], tuple[str, ...]]] = {
    PutVersion: _PUT,
    MergeVersion: _PUT + _DELETE,
    CopyVersion: _PUT,
    RenameKey: _PUT,
    RestoreVersion: _PUT,
    CreateUpload: _PUT,
    PutPart: _PUT,
    CompleteUpload: _PUT,
    AbortUpload: ("s3:AbortMultipartUpload",),
    DeleteKey: _DELETE,
    DeleteVersion: _DELETE,
    SetTags: _UPDATE,
    UpdateAttributes: _UPDATE,
    SetRetention: ("s3:PutObjectRetention",),
    SetLegalHold: ("s3:PutObjectLegalHold",),
    RewrapKey: ("s3:UpdateObjectEncryption",),
}
"""The caller must have been authorized for an operation with one of these actions, on the command's key."""

_HOLD_S: Final = 2.0
"""The longest that a write waits for listeners. After that, a stuck listener misses the event instead of blocking the bucket."""
_PROTECTING: Final = (AbortUpload, SetRetention, SetLegalHold, RewrapKey)
"""The commands that clients may send for a reserved object."""


class WritePath:
    """Applies the same rules to a change, whichever entry point it came through."""

    def __init__(
        self,
        catalog: Catalog,
        quotas: AccountQuotas,
        locks: LockedBuckets,
        merges: MergeRules,
        clock: Clock,
    ) -> None:
        self._catalog = catalog
        self._quotas = quotas
        self._locks = locks
        self._merges = merges
        self._clock = clock
        self._holds: dict[asyncio.Event, BucketId] = {}

    @contextmanager
    def holding_back(self, bucket: BucketRecord) -> Iterator[None]:
        """Delay this process's writes to a bucket while a listener takes its position in the change log, so none overtakes it."""
        self._holds[released := asyncio.Event()] = bucket.bucket_id
        try:
            yield
        finally:
            del self._holds[released]
            released.set()

    async def commit(
        self, call: Call, command: Command, of_source: Permission | None = None
    ) -> CommandResult:
        """Check a command, complete it with the quota and the times, and return the catalog's result.

        A rename also needs `of_source`, the authorization to delete its source.
        """
        if self._holds and (holds := [e for e, b in self._holds.items() if b == command.bucket_id]):
            await _wait_for_listeners(holds)
            if getattr(command, "actor", True) is None:
                command = replace(command, actor=call.actor(is_logged=True))
        if call.restores is not None and isinstance(command, PutVersion):
            command = RestoreVersion(**asdict(command), source=call.restores)
        actions, keys = CLIENT_COMMANDS[type(command)], command.object_keys()
        key = keys[0]
        check(not call.bucket.snapshot, "a write is addressed to a snapshot")
        if not call.is_from_server:
            call.permission.to_commit(actions, command.bucket_id, key)
        for source in keys[1:]:
            (of_source or call.permission).to_commit(_DELETE, command.bucket_id, source)
        if call.bucket.configurations and not call.may_write_reserved:
            _require_unreserved(call.bucket, command)
        validate(command)
        if isinstance(command, MergeVersion):
            command = await self._merges.admit_version(call, command)
        elif isinstance(command, CompleteUpload) and command.provenance is not None:
            return await self._complete_merge(call, command)
        return await self._within_quota(call, key, command)

    def has_quota(self, bucket: BucketRecord) -> bool:
        return bucket.quota is not None or self._quotas.applies_to(bucket)

    def holding_quota(
        self, call: Call, size: int | None, write: Callable[[Call], Awaitable[_Result]]
    ) -> Awaitable[_Result]:
        """Run a write that counts against the account's quota from its first byte, and not only during its commit."""
        if call.holds_quota or not self._quotas.applies_to(call.bucket):
            return write(call)
        return self._quotas.reserve(
            call.bucket, size, lambda bucket: write(replace(call, bucket=bucket, holds_quota=True))
        )

    async def _complete_merge(self, call: Call, command: CompleteUpload) -> CommandResult:
        await self._merges.admit_completion(call, command)
        result = await self._within_quota(call, command.key, command)
        if (extension := await self._merges.retention_extension(call, command)) is not None:
            await self._submit(call.bucket, command.key, extension)
        return result

    def _within_quota(
        self, call: Call, key: ObjectKey, command: Command
    ) -> Awaitable[CommandResult]:
        bucket = call.bucket
        if not self.has_quota(bucket) or (size := command.quota_bytes()) is None:
            return self._submit(bucket, key, command)

        async def submit(held: Call) -> CommandResult:
            try:
                return await self._submit(bucket, key, replace(command, quota=held.bucket.quota))
            except QuotaExceeded as error:
                raise await explained(self._catalog, bucket, error) from None

        return self.holding_quota(call, size, submit)

    def _submit(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Awaitable[CommandResult]:
        if not bucket.configurations:
            return self._catalog.submit(bucket, key, command)
        if command.changes_history and bucket.has_configuration(RESTORE_WINDOW.subresource):
            # With the time at which its request began, a restore would include an upload that was still unfinished.
            command = replace(command, at=Instant(max(command.at, self._clock.now())))
        if has_object_lock(bucket):
            return self._locks.submit(self._catalog.submit, bucket, key, command)
        return self._catalog.submit(bucket, key, command)


def _require_unreserved(bucket: BucketRecord, command: Command) -> None:
    keys = command.object_keys()
    if any(is_reserved(bucket, one) for one in keys) and not isinstance(command, _PROTECTING):
        raise AccessDenied(
            "This object is the catalog of an Iceberg warehouse. To change or delete it, first run "
            f"`objstore-node warehouse remove {bucket.name}`."
        )


async def _wait_for_listeners(holds: list[asyncio.Event]) -> None:
    """Wait until each listener has read its starting position in the change log, for at most `_HOLD_S` in total.

    `holds` has one event for each listener. Listeners can finish in any order, so waiting for the latest is not enough.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(_HOLD_S):
            for released in holds:
                await released.wait()
