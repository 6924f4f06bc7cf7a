"""Scratch files for the exported pages of a cluster's catalog.

The WAL of a node grows until its export has been read. Pages are therefore stored as they arrive, and decoded only afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from objstore.integrity.backup.file_errors import writing
from objstore.metadata.sqlite.partition_rows import Slice
from objstore.model.names import PartitionId

__all__ = ["Spool"]

_SLICE: Final = msgspec.msgpack.Decoder(Slice)
_LENGTH_BYTES: Final = 4


class Spool:
    """A file for each partition. All methods block, and none syncs."""

    def __init__(self, folder: Path, on_added: Callable[[int], None]) -> None:
        """`on_added` gets the number of bytes that have arrived so far."""
        self._folder = folder
        self._on_added = on_added
        self._added_bytes = 0

    def add(self, partition: PartitionId, slices: Sequence[bytes]) -> None:
        path = self._folder / str(partition)
        with writing(path), path.open("ab") as file:
            for data in slices:
                file.write(len(data).to_bytes(_LENGTH_BYTES, "big"))
                file.write(data)
                self._added_bytes += len(data)
        self._on_added(self._added_bytes)

    def discard(self, *partitions: PartitionId) -> None:
        for partition in partitions:
            (self._folder / str(partition)).unlink(missing_ok=True)

    def take(self, partition: PartitionId) -> Iterator[Slice]:
        """Yield the rows of a partition, and then delete its file."""
        with suppress(FileNotFoundError), (self._folder / str(partition)).open("rb") as file:
            while length := file.read(_LENGTH_BYTES):
                yield _SLICE.decode(file.read(int.from_bytes(length, "big")))
        self.discard(partition)
