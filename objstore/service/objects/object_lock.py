"""Object lock operations: retention and legal hold, and the checks that precede other operations (s3 rule 4.16).

These checks only give clients S3's errors before a body is read. The catalog enforces the lock.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import Command, SetLegalHold, SetRetention, Written
from objstore.model.errors import (
    BadRequestError,
    InvalidBucketState,
    InvariantError,
    NoSuchObjectLock,
)
from objstore.model.object_lock import ObjectLock, Retention
from objstore.model.objects import ObjectVersion, Versioning
from objstore.s3.configurations.kind import Configuration
from objstore.s3.configurations.object_lock import OBJECT_LOCK, has_object_lock
from objstore.s3.inputs import (
    DeleteObjectInput,
    NewObject,
    ObjectInput,
    PutObjectInput,
    PutObjectLockInput,
    UploadPartInput,
)
from objstore.s3.objects.object_lock import BYPASS_HEADER, UNTIL_HEADER, date_text
from objstore.s3.outputs import EmptyOutput
from objstore.s3.syntax.arguments import invalid_argument
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.objects.tagging import visible_for_tags
from objstore.service.ports import Call, Handler, Ids, Permission
from objstore.service.registry import BucketRegistry
from objstore.service.writes.path import WritePath

__all__ = ["ObjectLockService", "with_readable_lock"]


class ObjectLockService:
    """Get and Put of retention and legal hold."""

    def __init__(
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        writes: WritePath,
        configurations: ConfigurationService,
        ids: Ids,
        *,
        requires_checksums: bool,
    ) -> None:
        self._requires_checksums = requires_checksums
        self._registry = registry
        self._catalog = catalog
        self._writes = writes
        self._configurations = configurations
        self._ids = ids

    async def get_object_retention(self, call: Call, request: ObjectInput) -> Retention:
        lock = (await self._find(call, request, "GET")).lock
        if lock is None or lock.retention is None:
            raise NoSuchObjectLock
        return lock.retention

    async def get_object_legal_hold(self, call: Call, request: ObjectInput) -> ObjectLock:
        lock = (await self._find(call, request, "GET")).lock
        if lock is None or lock.legal_hold is None:
            raise NoSuchObjectLock
        return lock

    async def put_object_retention(self, call: Call, request: PutObjectLockInput) -> EmptyOutput:
        version = await self._find(call, request, "PUT")
        _require_future(call, request.lock.retention, "RetainUntilDate")
        command = SetRetention(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=version.key,
            version_id=version.version_id,
            retention=request.lock.retention,
            bypass_governance=request.bypass_governance,
            actor=call.actor(),
        )
        return await self._submit(call, command)

    async def put_object_legal_hold(self, call: Call, request: PutObjectLockInput) -> EmptyOutput:
        version = await self._find(call, request, "PUT")
        command = SetLegalHold(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=version.key,
            version_id=version.version_id,
            is_on=bool(request.lock.legal_hold),
            actor=call.actor(),
        )
        return await self._submit(call, command)

    async def _find(
        self, call: Call, request: ObjectInput | PutObjectLockInput, method: str
    ) -> ObjectVersion:
        """Return the authorized version. A change names its ID, so that it cannot reach a version written meanwhile."""
        if not has_object_lock(call.bucket):
            raise BadRequestError("Bucket is missing Object Lock Configuration")
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        call.permission.to_use(state.version)
        return visible_for_tags(state, request.key, request.version_id, method=method, now=call.now)

    async def _submit(self, call: Call, command: Command) -> EmptyOutput:
        result = await self._writes.commit(call, command)
        if not isinstance(result, Written):
            raise InvariantError("a lock change returned an unexpected result")
        return EmptyOutput(result.version_id)

    # --- other operations

    def with_checks(self, handlers: dict[str, Handler]) -> dict[str, Handler]:
        """Return the handlers, with the object lock checks in front of those that need them."""
        checks: dict[str, Handler] = {
            "post_object": lambda call, request: _check_new(call, request.put.new),
            "copy_object": lambda call, request: _check_new(call, request.destination.new),
            "create_multipart_upload": lambda call, request: _check_new(
                call, request.new, is_merge=request.provenance is not None
            ),
            "upload_part": self._check_part,
            "set_bucket_configuration": self._check_versioning,
        }
        put, delete = handlers["put_object"], handlers["delete_object"]
        checked_put = _checked(self._check_put, put)

        # For speed, frequent operations skip the extra coroutine unless the request or the bucket may involve a lock.
        def put_object(call: Call, request: PutObjectInput) -> Awaitable[Any]:
            bucket = call.bucket
            if request.new.lock is None and not (bucket.configurations and has_object_lock(bucket)):
                return put(call, request)
            return checked_put(call, request)

        def delete_object(call: Call, request: DeleteObjectInput) -> Awaitable[Any]:
            if request.bypass_governance is not None:
                _check_bypass(call, request)
            return delete(call, request)

        checked = {name: _checked(check, handlers[name]) for name, check in checks.items()}
        return handlers | checked | {"put_object": put_object, "delete_object": delete_object}

    async def _check_put(self, call: Call, request: PutObjectInput) -> None:
        if request.new.lock is not None:
            await _check_new(call, request.new, is_merge=request.provenance is not None)
        if self._requires_checksums and _lacks_checksum(call):
            await self._reject_if_locked(call, request.new.lock, "Put Object")

    async def _check_part(self, call: Call, request: UploadPartInput) -> None:
        if self._requires_checksums and _lacks_checksum(call):
            upload = await self._catalog.find_upload(call.bucket, request.key, request.upload_id)
            await self._reject_if_locked(call, upload.lock, "Put Part")

    async def _reject_if_locked(self, call: Call, lock: ObjectLock | None, operation: str) -> None:
        """Reject a body without a checksum if it would be locked, because it could not be replaced (s3 rule 3.1.3)."""
        configuration = await self._configurations.read(call.bucket, OBJECT_LOCK)
        if lock is not None or (configuration is not None and configuration.mode is not None):
            raise BadRequestError(
                f"Content-MD5 OR x-amz-checksum- HTTP header is required for {operation} requests with Object Lock parameters"
            )

    async def _check_versioning(self, call: Call, request: Configuration) -> None:
        if request.kind is not OBJECT_LOCK or has_object_lock(call.bucket):
            return
        if await self._registry.versioning.get(call.bucket, call.now) is not Versioning.ENABLED:
            raise InvalidBucketState(
                "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration"
            )


def with_readable_lock(
    version: ObjectVersion, permission: Permission, *, is_named: bool
) -> ObjectVersion:
    """Remove the parts of the lock that the caller of GET or HEAD may not read."""
    lock = version.lock or ObjectLock()
    if not permission.may_on_listed("s3:getobjectretention", version, is_named=is_named):
        lock = replace(lock, retention=None)
    if not permission.may_on_listed("s3:getobjectlegalhold", version, is_named=is_named):
        lock = replace(lock, legal_hold=None)
    return replace(version, lock=lock)


def _checked(check: Handler, handler: Handler) -> Handler:
    async def checked(call: Call, request: Any) -> Any:
        await check(call, request)
        return await handler(call, request)

    return checked


async def _check_new(call: Call, new: NewObject, *, is_merge: bool = False) -> None:
    if new.lock is None:
        return
    if not has_object_lock(call.bucket):
        raise BadRequestError("Bucket is missing ObjectLockConfiguration")
    if not is_merge:
        _require_future(call, new.lock.retention, UNTIL_HEADER)


def _require_future(call: Call, retention: Retention | None, name: str) -> None:
    if retention is not None and retention.until <= call.now:
        message = "The retain until date must be in the future!"
        raise invalid_argument(message, name=name, value=date_text(retention.until))


def _lacks_checksum(call: Call) -> bool:
    """Return whether an upload to a bucket with object lock has no checksum. The console is exempt, like a form upload."""
    if not has_object_lock(call.bucket) or call.is_from_console:
        return False
    return not call.has_content_md5 and call.body.claimed is None


def _check_bypass(call: Call, request: DeleteObjectInput) -> None:
    """DeleteObjects has no such check, because clean-up tools send the header with every batch (s3 rule 4.14.7)."""
    if not has_object_lock(call.bucket):
        raise invalid_argument(
            f"{BYPASS_HEADER} is only applicable to Object Lock enabled buckets.",
            name=BYPASS_HEADER,
            value=str(request.bypass_governance).lower(),
        )
