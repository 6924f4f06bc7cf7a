"""Reads of object data from shard files that no drive of this process serves: those of a running store, or of a backup.

It takes no lock and changes nothing. All bytes are verified, and reconstructed if shards are missing or damaged.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from objstore.backup.shards.links import saved_path
from objstore.integrity.extent_check import ShardPlace, shard_places
from objstore.model.errors import Corrupt, UnreadableData
from objstore.model.names import DriveId
from objstore.model.objects import Extent
from objstore.operating_system import machine
from objstore.replication.erasure_coding import rebuild, shard_bytes
from objstore.replication.locations import ShardLocations
from objstore.storage.format import Buffer
from objstore.storage.layout import shard_path
from objstore.storage.open_shards import read_once
from objstore.storage.trash import trash_paths

__all__ = ["ShardFiles"]

_FAULTS_MAX: Final = 1_000


class ShardFiles:
    """The shards in some directories."""

    def __init__(self, directories: Mapping[DriveId, Path], rings: ShardLocations) -> None:
        """`directories` are by ring slot."""
        self.faults: dict[Path, str] = {}
        """The first 1,000 files that were needed, and are damaged or unreadable."""
        self._directories = directories
        self._rings = rings

    async def read(self, extent: Extent, block: int, start: int, length: int) -> Buffer:
        """Return a range of a block. Raises `UnreadableData`."""
        return await asyncio.to_thread(self._read, extent, block, start, length)

    def _read(self, extent: Extent, block: int, start: int, length: int) -> Buffer:
        places = shard_places(self._rings, extent, block)
        block_bytes = min(extent.block_size, extent.size - block * extent.block_size)
        size, stop = shard_bytes(extent.scheme, block_bytes), start + length
        pieces = []
        for shard in range(start // size, -(-stop // size)):
            span = max(start - shard * size, 0), min(stop - shard * size, size)
            pieces.append(self._data_shard(extent, places, shard, span))
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _data_shard(
        self, extent: Extent, places: list[ShardPlace], shard: int, span: tuple[int, int]
    ) -> Buffer:
        """Read a range of a data shard, or compute it from the same range of others."""
        if (data := self._payload(places[shard], span)) is not None:
            return data
        others: dict[int, Buffer] = {}
        for number, place in enumerate(places):
            if number != shard and (data := self._payload(place, span)) is not None:
                others[number] = data
                if len(others) == extent.scheme.k:
                    return rebuild(extent.scheme, others, [shard])[shard]
        raise UnreadableData("too few shards are left", shards=len(others))

    def _payload(self, place: ShardPlace, span: tuple[int, int]) -> Buffer | None:
        for path in self._candidates(place):
            try:
                descriptor = machine.open_file(path, os.O_RDONLY)
                try:
                    return read_once(descriptor, place.shard, *span)
                finally:
                    os.close(descriptor)
            except FileNotFoundError:
                continue
            except (Corrupt, OSError) as error:
                if len(self.faults) < _FAULTS_MAX:
                    self.faults.setdefault(path, str(error))
        return None

    def _candidates(self, place: ShardPlace) -> Iterator[Path]:
        """A server can delete a shard after the catalog was copied, or move it to another drive."""
        home = None if place.slot is None else self._directories.get(place.slot)
        for directory in sorted(self._directories.values(), key=lambda one: one != home):
            yield (own := shard_path(directory, place.shard))
            if (shared := saved_path(directory, place.shard)) != own:
                yield shared
            try:
                yield from trash_paths(directory, place.shard.name)
            except OSError:
                continue
