"""The data that must stay uncompressed, because a bucket without compression has links to its files.

Compressing the other names of such data would store it twice. An extent does not record who shares its files, so the job first
collects the origins in those buckets. They go into a Bloom filter of bounded size, whose rare false match only skips an object.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable
from typing import Final

import xxhash

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite.reference_scan_by_key import ReferencePosition
from objstore.model.limits import MIB
from objstore.model.names import BucketId, PartitionId, origin_of
from objstore.model.objects import Extent
from objstore.model.stored_form import CompressionSetting
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.service.registry import BucketRegistry

__all__ = ["UncompressedOrigins"]

_FILTER_BYTES: Final = 32 * MIB
"""With 20 million entries, 0.4% of all other data matches too."""
_PAGE_ROWS: Final = 500


class UncompressedOrigins:
    """`setting` is that of the job's bucket. Each run has another `seed`, and so other false matches."""

    def __init__(self, setting: CompressionSetting, seed: int) -> None:
        self.setting, self.seed = setting, seed
        self._bits = bytearray()

    def has(self, extent: Extent | None, *, is_encrypted: bool) -> bool:
        if extent is None or not self._bits:
            return False
        return all(
            self._bits[at] >> bit & 1 for at, bit in self._places(extent, is_encrypted=is_encrypted)
        )

    async def collect(
        self,
        catalog: Catalog,
        registry: BucketRegistry,
        policy: CompressionPolicy,
        after_page: Callable[[], Awaitable[None]],
    ) -> None:
        refused: dict[BucketId, list[bool]] = {}
        partitions: set[PartitionId] = set()
        async for bucket in registry.scan():
            ours, theirs = self.setting.covers, (await policy.setting_of(bucket)).covers
            if kinds := [
                kind
                for kind in (False, True)
                if ours(is_encrypted=kind) and not theirs(is_encrypted=kind)
            ]:
                refused[bucket.bucket_id] = kinds
                partitions.update(partitions_of(bucket.bucket_id, bucket.spread))
        for partition in partitions:
            position: ReferencePosition | None = ReferencePosition()
            while position is not None:
                references, position = await catalog.readable(partition, position, limit=_PAGE_ROWS)
                for extent, bucket_id, *_ in references:
                    for kind in refused.get(bucket_id or BucketId(b""), ()):
                        self._add(extent, is_encrypted=kind)
                await asyncio.sleep(0)
                await after_page()

    def _add(self, extent: Extent, *, is_encrypted: bool) -> None:
        self._bits = self._bits or bytearray(_FILTER_BYTES)
        for at, bit in self._places(extent, is_encrypted=is_encrypted):
            self._bits[at] |= 1 << bit

    def _places(self, extent: Extent, *, is_encrypted: bool) -> list[tuple[int, int]]:
        digest = xxhash.xxh3_128_digest(origin_of(extent.data_id, 0)[0], self.seed + is_encrypted)
        return [divmod(number % (8 * _FILTER_BYTES), 8) for number in struct.unpack("4I", digest)]
