"""The replication status of a version, for response headers and lifecycle rules."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partition_of
from objstore.model.buckets.replication import ReplicationStatus, status_of
from objstore.model.changes import FROM_END, Cursor
from objstore.model.errors import ObjstoreError
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.objects.merge import STATUS_HEADER
from objstore.s3.reply import HeaderPairs
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.ports import Call

__all__ = ["BucketReplicationService"]

_Headers: TypeAlias = Callable[[str, Call, Any, Any], Awaitable[HeaderPairs]]
_CACHED_MAX: Final = 1024


class BucketReplicationService:
    """Adds the status header to GetObject and HeadObject."""

    def __init__(self, catalog: Catalog, configurations: ConfigurationService) -> None:
        self._catalog = catalog
        self._configurations = configurations
        self._cursors: dict[tuple[BucketId, int, PartitionId], dict[str, Cursor]] = {}

    def with_status(self, others: _Headers) -> _Headers:
        """Wrap the provider of extra response headers. For speed, buckets without configurations skip the extra coroutine."""

        def headers(
            operation: str, call: Call, request: Any, output: Any
        ) -> Awaitable[HeaderPairs]:
            if operation in {"GetObject", "HeadObject"}:
                version = (output.head if operation == "GetObject" else output).version
                may_have_status = version.origin is not None or call.bucket.configurations
                if may_have_status and not call.bucket.snapshot:  # A snapshot must not change.
                    return added(version, operation, call, request, output)
            return others(operation, call, request, output)

        async def added(version: ObjectVersion, name: str, call: Call, *rest: Any) -> HeaderPairs:
            pairs = await others(name, call, *rest)
            with suppress(ObjstoreError):  # The read has succeeded.
                if status := await self.status(call.bucket, version):
                    return [*pairs, (STATUS_HEADER.encode(), status.encode())]
            return pairs

        return headers

    async def status(
        self, bucket: BucketRecord, version: ObjectVersion
    ) -> ReplicationStatus | None:
        if version.origin is not None and version.origin.is_replica:
            return ReplicationStatus.REPLICA
        return await self._delivery_status(bucket, version)

    async def is_waiting(self, bucket: BucketRecord, version: ObjectVersion) -> bool:
        """Return whether a destination lacks a version or its latest change, so that lifecycle rules keep it."""
        status = await self._delivery_status(bucket, version)
        return status in {ReplicationStatus.PENDING, ReplicationStatus.FAILED}

    async def _delivery_status(
        self, bucket: BucketRecord, version: ObjectVersion
    ) -> ReplicationStatus | None:
        replication = await self._configurations.read(bucket, REPLICATION)
        if replication is None:
            return None
        partition = partition_of(bucket.bucket_id, bucket.spread, version.key)
        place = (bucket.bucket_id, bucket.settings_revision, partition)
        # Cursors only advance, so older ones suffice unless they leave the version pending.
        if cursors := self._cursors.get(place):
            status = status_of(version, replication, cursors)
            if status is not ReplicationStatus.PENDING:
                return status
        (page,) = await self._catalog.changes(bucket, {partition: FROM_END}, 0)
        if len(self._cursors) >= _CACHED_MAX:
            self._cursors.clear()
        if page.state.revision >= bucket.settings_revision:
            self._cursors[place] = page.state.cursors
        return status_of(version, replication, page.state.cursors)
