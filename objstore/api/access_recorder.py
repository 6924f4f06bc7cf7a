"""The access log records of finished requests and lifecycle actions."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from objstore.api.exchange import Exchange
from objstore.metadata.catalog import Catalog
from objstore.model.errors import AccessDenied, ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.lifecycle.actions import Action
from objstore.model.names import NULL_VERSION, BucketId
from objstore.model.objects import BucketRecord, Versioning
from objstore.s3.access_records import AccessRecord, format_record, operation_name
from objstore.s3.authorization.access import authorise
from objstore.s3.authorization.acl import takes_acls
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway
from objstore.s3.configurations.access_logging import ACCESS_LOGGING
from objstore.s3.objects.copy_source import parse_source
from objstore.s3.objects.rename import parse_rename
from objstore.s3.outputs import DeleteObjectsOutput, ObjectHead, PostObjectOutput
from objstore.s3.request import S3Request
from objstore.service.objects.operations import ObjectStream
from objstore.service.registry import BucketRegistry
from objstore.service.reports.access_log import AccessLogBuffer, AccessLogTargets

__all__ = ["AccessRecorder", "is_logged"]

_ACTIONS: Final = {
    Action.TRANSITION.value: "S3.TRANSITION.OBJECT",
    Action.ABORT_UPLOAD.value: "S3.DELETE.UPLOAD",
}
_STATUSES: Final = {"": 204, "AccessDenied": 403, "NoSuchVersion": 404, "PreconditionFailed": 412}
"""Of one key of DeleteObjects, by its error code."""


class AccessRecorder:
    """Finds the logged buckets that an event concerns, and adds its records to the buffer."""

    def __init__(
        self,
        buffer: AccessLogBuffer,
        targets: AccessLogTargets,
        *,
        registry: BucketRegistry,
        catalog: Catalog,
        clock: Clock,
    ) -> None:
        self.buffer = buffer
        self._targets = targets
        self._registry = registry
        self._catalog = catalog
        self._clock = clock

    async def request(self, exchange: Exchange, host_id: str, seconds: float) -> None:
        """Log a finished request. A copy is also logged in its source bucket."""
        request, context = exchange.request, exchange.context
        if request is None or not request.bucket:
            return
        with suppress(ObjstoreError):  # The bucket is gone, or the copy source is malformed.
            bucket = None if context is None else context.bucket
            if bucket is None and exchange.error_code != "NoSuchBucket":
                bucket = await self._registry.find(request.bucket)
            if bucket is not None and is_logged(bucket):
                record = self._record(exchange, request, host_id, seconds)
                await self._add(bucket, record, *_deleted_keys(record, exchange.output))
                if exchange.operation_name == "RenameObject" and request.key is not None:
                    key = parse_rename(bucket.name, request.key, request.headers).source
                    await self._add(
                        bucket, _part_of(record, f"{record.operation}_SOURCE", key, None)
                    )
            if context is not None and context.operation.of_source is not None:
                name, key, version_id = parse_source(request.headers.get("x-amz-copy-source", ""))
                if (source := await self._registry.find(name)) is not None and is_logged(source):
                    record = self._record(exchange, request, host_id, seconds)
                    record = _part_of(record, f"{record.operation}_GET", key, version_id)
                    await self._add(source, record)

    async def lifecycle(self, bucket_id: BucketId, key: bytes, entry_id: str, action: str) -> None:
        """Log a lifecycle action on a version or an upload."""
        with suppress(ObjstoreError):
            bucket = await self._registry.find_by_id(bucket_id)
            if bucket is None or not is_logged(bucket):
                return
            name = _ACTIONS.get(action, "S3.EXPIRE.OBJECT")
            is_current = action == Action.EXPIRE.value
            if is_current and await self._catalog.versioning(bucket) is not Versioning.UNSET:
                name = "S3.CREATE.DELETEMARKER"
            has_version = action != Action.ABORT_UPLOAD.value and entry_id != NULL_VERSION
            record = AccessRecord(
                at=self._clock.now(),
                operation=name,
                requester="AmazonS3",
                request_id=os.urandom(8).hex().upper(),
                key=key,
                version_id=entry_id if has_version else None,
            )
            await self._add(bucket, record)

    async def _add(self, bucket: BucketRecord, *records: AccessRecord) -> None:
        if (logging := await self._targets.saved(bucket)) is not None:
            for record in records:
                self.buffer.add(bucket, logging, record.at, format_record(bucket, record))

    def _record(
        self, exchange: Exchange, request: S3Request, host_id: str, seconds: float
    ) -> AccessRecord:
        context, client = exchange.context, exchange.scope.get("client")
        total_ms = round(seconds * MS_PER_SECOND)
        record = AccessRecord(
            at=Instant(self._clock.now() - total_ms),
            operation=operation_name(exchange.operation_name, request),
            requester="",
            request_id=exchange.request_id,
            key=request.key,
            version_id=request.query.get("versionId"),
            peer=client[0] if client else "",
            request=request,
            status=exchange.status,
            error=exchange.error_code,
            bytes_sent=exchange.bytes_out,
            size=_size(exchange.output),
            total_ms=total_ms,
            host_id=host_id,
            is_acl_required=context is not None and not exchange.error_code and _needs_acl(context),
        )
        if context is None or context.caller.identity.is_anonymous:
            return record
        caller = context.caller
        requester = caller.identity.canonical_id if caller.principal.is_account else caller.arn
        return replace(record, requester=requester, mechanism=context.signed.mechanism)


def is_logged(bucket: BucketRecord) -> bool:
    return bucket.has_configuration(ACCESS_LOGGING.subresource)


def _needs_acl(context: AuthorizationContext) -> bool:
    """Return whether a successful request set an ACL, or would have been denied without the ACLs."""
    bucket, headers = context.bucket, context.request.headers
    if bucket is None or not takes_acls(bucket):
        return False
    if (
        context.operation.name in {"PutBucketAcl", "PutObjectAcl"}
        or headers.get("x-amz-acl") not in {None, "bucket-owner-full-control"}
        or any(name.startswith("x-amz-grant-") for name in headers)
    ):
        return True
    bare = replace(bucket, acl="")
    try:
        authorise(replace(context, bucket=bare, object_acl="", object_owner=bucket.owner))
    except (AccessDenied, FactAway) as denial:
        return isinstance(denial, AccessDenied)
    return False


def _size(output: Any) -> int | None:
    """Return the size of the object or part that a request read or wrote."""
    if isinstance(output, ObjectStream):
        output = output.head
    if isinstance(output, ObjectHead):
        output = output.version
    if isinstance(output, PostObjectOutput):
        output = output.put
    return getattr(output, "size", None)


def _part_of(record: AccessRecord, name: str, key: bytes, version_id: str | None) -> AccessRecord:
    """Return the record of a further object of a request. It has the same request ID."""
    changed = replace(record, operation=name, key=key, version_id=version_id)
    return replace(changed, request=None, bytes_sent=0, total_ms=None, is_acl_required=False)


def _deleted_keys(record: AccessRecord, output: Any) -> list[AccessRecord]:
    records = []
    for result in output.results if isinstance(output, DeleteObjectsOutput) else ():
        error = "" if result.error is None else result.error[0]
        part = _part_of(record, "BATCH.DELETE.OBJECT", result.key, result.version_id)
        records.append(replace(part, status=_STATUSES.get(error, 0), error=error))
    return records
