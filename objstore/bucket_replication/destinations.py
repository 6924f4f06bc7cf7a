"""Connections to replication targets, and the choice of the writer that a destination understands."""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from objstore.bucket_replication.comparison import Comparison
from objstore.bucket_replication.detection import Store, detect_store
from objstore.bucket_replication.replicas import Replicas
from objstore.bucket_replication.s3_writer import MinioWriter, S3Writer
from objstore.bucket_replication.site_writer import SiteWriter
from objstore.bucket_replication.transfer import Source, Uploader
from objstore.bucket_replication.writer import Writer
from objstore.model.instant import Clock
from objstore.model.names import BucketId
from objstore.model.objects import BucketRecord
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.service.targets.registry import TargetRegistry, serves

__all__ = ["Destinations"]

_TRANSFERS_MAX: Final = 16
"""For each target on each node."""
_RECHECK_S: Final = 60.0
_TIMEOUT_S: Final = 30.0


class _Connection(NamedTuple):
    target: Target
    client: S3Client
    slots: asyncio.Semaphore
    writers: dict[tuple[BucketId, str], tuple[float, Writer]]
    """Each with the time until which it is used without another look at the destination."""


class Destinations:
    """Opens writers. A changed target gets a new connection pool."""

    def __init__(
        self, targets: TargetRegistry, source: Source, clock: Clock, host_id: bytes
    ) -> None:
        self._host_id = host_id
        self._targets = targets
        self._source = source
        self._clock = clock
        self._connections: dict[str, _Connection] = {}

    async def close(self) -> None:
        while self._connections:
            await self._connections.popitem()[1].client.close()

    async def writer(self, bucket: BucketRecord, destination: str) -> Writer:
        """Raises `OutboundError` if the destination cannot take replicas now."""
        name, _, remote = destination.partition("/")
        connection = await self._connect(name, bucket)
        if not connection.target.reaches(remote):
            cause = f"the option `destinations` of the target {name} excludes {remote}"
            raise OutboundError(cause, retryable=False)
        writers, now = connection.writers, self._clock.monotonic_s()
        until, writer = writers.get((bucket.bucket_id, remote), (0.0, None))
        if writer is None or until < now:
            writer = await self._open(connection, bucket, remote)
            for stale in [place for place, (until, _) in writers.items() if until < now]:
                del writers[stale]
            writers[bucket.bucket_id, remote] = now + _RECHECK_S, writer
        return writer

    async def comparison(self, bucket: BucketRecord, destination: str, *, deep: bool) -> Comparison:
        """Raises `OutboundError` like `writer`."""
        name, _, remote = destination.partition("/")
        connection = await self._connect(name, bucket)
        store = (await self._detect(connection, bucket, remote)).kind
        uploader = Uploader(
            self._source, bucket, connection.client, remote, takes_checksums=store == "objstore"
        )
        waived = () if store == "objstore" else connection.target.listed("may_drop")
        return Comparison(Replicas(uploader), store, self._clock.now(), waived, deep=deep)

    async def _connect(self, name: str, bucket: BucketRecord) -> _Connection:
        target = await self._targets.find(name)
        if target is None or target.kind != "s3" or not serves(target, bucket):
            cause = f"the bucket has no S3 target {name}; add it with `objstore-node target add`"
            raise OutboundError(cause, retryable=False)
        old = self._connections.get(name)
        if old is not None and old.target == target:
            return old
        client = S3Client(S3Endpoint.of_target(target), self._clock, timeout_s=_TIMEOUT_S)
        new = _Connection(target, client, asyncio.Semaphore(_TRANSFERS_MAX), {})
        self._connections[name] = new
        if old is not None:
            await old.client.close()
        return new

    async def _detect(self, connection: _Connection, bucket: BucketRecord, remote: str) -> Store:
        own_id = self._host_id if remote == bucket.name else None
        return await detect_store(connection.client, remote, connection.target.name, own_id)

    async def _open(self, connection: _Connection, bucket: BucketRecord, remote: str) -> Writer:
        store = await self._detect(connection, bucket, remote)
        client, slots, is_site = connection.client, connection.slots, store.kind == "objstore"
        uploader = Uploader(self._source, bucket, client, remote, takes_checksums=is_site)
        if is_site:
            return SiteWriter(uploader, slots)
        may_drop = connection.target.listed("may_drop")
        kind = MinioWriter if store.kind == "minio" else S3Writer
        return kind(uploader, slots, self._clock, may_drop, is_minio=store.is_minio)
