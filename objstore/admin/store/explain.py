"""The admin API's `explain` operation: an object's placement and the state of its shards."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final, Literal, TypeAlias

import msgspec
import xxhash

from objstore.admin.errors import ConsoleError
from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partition_of
from objstore.model.errors import DriveUnavailable, ObjstoreError, ShardMissing
from objstore.model.limits import PARTS_MAX
from objstore.model.names import DriveId, ObjectKey, VersionId
from objstore.model.objects import BucketRecord, Extent, ObjectVersion
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import block_id, located, shard_ids
from objstore.runtime.tasks import gather
from objstore.service.registry import BucketRegistry
from objstore.storage import Drive, ShardId

__all__ = ["Block", "ExplainAsked", "Explainer", "Explanation", "Shard"]

_BLOCKS_SHOWN: Final = 32
_ANSWER_S: Final = 5.0
State: TypeAlias = Literal["good", "missing", "damaged", "away"]


class ExplainAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The object to locate."""

    bucket: str
    key: str
    version_id: str | None = None


class Shard(msgspec.Struct, frozen=True):
    """A shard or a full copy of a block."""

    number: int
    slot: str | None
    """The drive's slot, as in `GET cluster`; null if no drive has the shard."""
    state: State


class Block(msgspec.Struct, frozen=True):
    """A part of the object that is replicated or erasure-coded as a unit."""

    part: int
    number: int
    partition: int
    """The data ring partition."""
    ring_version: int
    shards: list[Shard]


class Explanation(msgspec.Struct, frozen=True):
    """An object's placement."""

    size: int
    hash: str
    """The hash of the object key."""
    partition: int
    """The catalog partition."""
    is_inline: bool
    """The object data is stored in the catalog."""
    scheme: str | None
    """`k+m`: k data shards and m parity shards."""
    blocks_count: int
    blocks: list[Block]
    """The first 32 blocks."""


class Explainer:
    """The handler of `GET explain`."""

    def __init__(
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        ring: DataRings,
        drives: Mapping[DriveId, Drive],
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._ring = ring
        self._drives = drives

    async def explain(self, principal: AdminPrincipal, asked: ExplainAsked) -> Explanation:
        """Look up an object and query its drives. Raises `ConsoleError` if it does not exist."""
        bucket = await find_bucket(self._registry, asked.bucket)
        if bucket.owner != principal.caller.identity.canonical_id:
            # The answer shows existence and size, which another account has to permit.
            principal.require("ListObjectsV2", bucket, query={"prefix": asked.key})
        key = ObjectKey(asked.key.encode())
        version_id = None if asked.version_id is None else VersionId(asked.version_id)
        version = (await self._catalog.find(bucket, key, version_id)).version
        if version is None or version.is_delete_marker:
            raise ConsoleError(404, "NoSuchKey", "The object does not exist.")
        extents, count = await self._extents(bucket, version)
        blocks = islice(
            ((extent, number) for extent in extents for number in range(extent.blocks_count)),
            _BLOCKS_SHOWN,
        )
        scheme = extents[0].scheme if extents else None
        return Explanation(
            size=version.size,
            hash=xxhash.xxh3_64_hexdigest(key),
            partition=partition_of(bucket.bucket_id, bucket.spread, key),
            is_inline=not extents,
            scheme=None if scheme is None else f"{scheme.k}+{scheme.m}",
            blocks_count=count,
            blocks=[await self._block(extent, number) for extent, number in blocks],
        )

    async def _extents(
        self, bucket: BucketRecord, version: ObjectVersion
    ) -> tuple[Sequence[Extent], int]:
        """Return the first extents of a version, and how many blocks it has in all."""
        body = version.body
        if body.extent is not None:
            return [body.extent], body.extent.blocks_count
        if body.upload_id is None:
            return [], 0
        parts = await self._catalog.list_parts(
            bucket, version.key, body.upload_id, after=0, limit=PARTS_MAX
        )
        extents = [part.body.extent for part in parts if part.body.extent is not None]
        return extents[:_BLOCKS_SHOWN], sum(extent.blocks_count for extent in extents)

    async def _block(self, extent: Extent, number: int) -> Block:
        name = block_id(extent.data_id, extent.part, number)
        slots = located(self._ring, extent, number)
        shards = shard_ids(extent, number)
        states = await gather(map(self._state, slots, shards))
        return Block(
            part=extent.part,
            number=number,
            partition=self._ring.partition(name, extent.ring_version),
            ring_version=extent.ring_version,
            shards=[
                Shard(place, slot, state)
                for place, (slot, state) in enumerate(zip(slots, states, strict=True))
            ],
        )

    async def _state(self, slot: DriveId | None, shard: ShardId) -> State:
        if slot is None:
            return "missing"
        drive = self._drives.get(slot)
        if drive is None:
            return "away"
        try:
            async with asyncio.timeout(_ANSWER_S):
                await drive.stat(shard)
        except ShardMissing:
            return "missing"
        except (DriveUnavailable, TimeoutError):
            return "away"
        except ObjstoreError:
            return "damaged"
        return "good"
