"""Changes of the layout of extents, for a backup with one copy and for a restore onto other drives.

`for_each_block` writes the blocks of the new layout, and `read_range` gets their bytes from the old one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final, TypeAlias
from weakref import WeakValueDictionary

from msgspec.structs import replace

from objstore.backup.shards.links import saved_path
from objstore.integrity.extent_check import in_disk_order
from objstore.model.limits import MIB
from objstore.model.names import DataId, linked_data_id, origin_of
from objstore.model.objects import Extent, Scheme
from objstore.replication.upload import CopySource, copied_origin
from objstore.runtime.tasks import gather
from objstore.storage.format import Buffer, ShardId

__all__ = [
    "FIRST_RING",
    "ONE_COPY",
    "BlockRead",
    "Layout",
    "OneCopyLayout",
    "for_each_block",
    "read_range",
]

Layout: TypeAlias = Callable[[Extent], Extent]
"""Returns an extent as it will be stored."""
BlockRead: TypeAlias = Callable[[Extent, int, int, int], Awaitable[Buffer]]
"""Returns verified bytes, given an extent, a block, a start and a length. Raises `Corrupt` or `Unavailable`."""

ONE_COPY: Final = Scheme(1, 0)
FIRST_RING: Final = 1
BLOCK_BYTES: Final = 4 * MIB
_EARLIER_BLOCK_BYTES_MAX: Final = 16 * MIB
_BLOCKS_AT_ONCE: Final = 8
_BATCH: Final = 1_024


@dataclass(slots=True)
class OneCopyLayout:
    """The extents of a backup with one copy.

    Their blocks have one size, and the names that the store would give to a rewrite with that layout. So the files stay the same
    when the store rewrites its data for another number of drives.
    """

    store: str
    earlier: Path | None = None
    """The drive of the previous backup, if it has files under the store's own IDs, as releases up to 0.5.0 saved them."""
    has_store_ids: bool = False
    """Whether such a file has kept its name, so that it could be linked."""

    def __call__(self, extent: Extent) -> Extent:
        saved = Extent(extent.data_id, extent.part, extent.size, BLOCK_BYTES, ONE_COPY, FIRST_RING)
        first = ShardId(extent.data_id, extent.part, 0, 0)
        if self.earlier is not None and saved_path(self.earlier, first).exists():
            self.has_store_ids = True
            return replace(saved, block_size=min(extent.block_size, _EARLIER_BLOCK_BYTES_MAX))
        origin, part = copied_origin(CopySource(extent, self.store), saved)
        if origin_of(extent.data_id, extent.part)[0] == extent.data_id:
            return replace(saved, data_id=origin)
        own_id = DataId(extent.data_id[: len(origin)])
        return replace(saved, data_id=linked_data_id(own_id, origin, part))


async def for_each_block(
    extents: Iterable[Extent],
    layout: Layout,
    write: Callable[[Extent, Extent, int], Awaitable[None]],
) -> None:
    """Call `write` with each extent, its new form and each block of that, several at a time in the order of the disk.

    Linked copies of a block wait for the first one, so that they can share its files.
    """
    blocks = _blocks(extents, layout)
    locks = WeakValueDictionary[ShardId, asyncio.Lock]()

    async def work(batch: Iterator[tuple[Extent, Extent, int]]) -> None:
        for old, new, block in batch:
            origin = ShardId(new.data_id, new.part, block, 0).origin
            async with locks.setdefault(origin, asyncio.Lock()):
                await write(old, new, block)

    while batch := await asyncio.to_thread(list, islice(blocks, _BATCH)):
        await gather(map(work, [iter(batch)] * _BLOCKS_AT_ONCE))


def _blocks(extents: Iterable[Extent], layout: Layout) -> Iterator[tuple[Extent, Extent, int]]:
    for old in in_disk_order(iter(extents)):
        new = layout(old)
        yield from ((old, new, block) for block in range(new.blocks_count))


async def read_range(read: BlockRead, extent: Extent, offset: int, length: int) -> Buffer:
    """Return bytes of an extent, which can lie in several of its blocks."""
    pieces, end = [], offset + length
    while offset < end:
        block, start = divmod(offset, extent.block_size)
        size = min(extent.block_size - start, end - offset)
        pieces.append(await read(extent, block, start, size))
        offset += size
    return pieces[0] if len(pieces) == 1 else b"".join(pieces)
