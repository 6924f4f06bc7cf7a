"""Scratch files for the exported pages of a cluster's catalog.

The WAL of a node grows until its export has been read. Pages are therefore stored as they arrive, and decoded only afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from objstore.backup.file_errors import writing
from objstore.backup.progress import Counter
from objstore.metadata.sqlite.partition_rows import Slice, verify
from objstore.model.names import PartitionId

__all__ = ["Spool"]

_SLICE: Final = msgspec.msgpack.Decoder(Slice)
_LENGTH_BYTES: Final = 4


class Spool:
    """A file for each partition. All methods block, and none syncs."""

    def __init__(self, folder: Path, on_bytes: Counter) -> None:
        self._folder = folder
        self._on_bytes = on_bytes

    @property
    def size_bytes(self) -> int:
        return sum(path.stat().st_size for path in self._folder.iterdir())

    def add(self, partition: PartitionId, slices: Sequence[bytes]) -> None:
        path = self._folder / str(partition)
        with writing(path), path.open("ab") as file:
            for data in slices:
                file.write(len(data).to_bytes(_LENGTH_BYTES, "big"))
                file.write(data)
        self._on_bytes(sum(map(len, slices)))

    def discard(self, *partitions: PartitionId) -> None:
        for partition in partitions:
            (self._folder / str(partition)).unlink(missing_ok=True)

    def take(self, partition: PartitionId, on_bytes: Counter) -> Iterator[Slice]:
        """Yield the verified rows of a partition, and then delete its file. Raises `CorruptRecord`."""
        with suppress(FileNotFoundError), (self._folder / str(partition)).open("rb") as file:
            while length := int.from_bytes(file.read(_LENGTH_BYTES), "big"):
                verify(piece := _SLICE.decode(file.read(length)))
                on_bytes(_LENGTH_BYTES + length)
                yield piece
        self.discard(partition)
