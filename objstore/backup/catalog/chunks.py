"""The division of a catalog into chunks, such that a small change leaves most chunks as they were. All functions block.

The catalog of a drive is a copy of a file, so its chunks are its pages. That of a backup with one copy is rebuilt each time, and
one more row would shift all later pages. Its chunks are therefore runs of rows, which end where the content says so.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from itertools import groupby
from pathlib import Path
from typing import Any, Final

import msgspec
import xxhash

from objstore.backup.catalog.merged_copy import ROW_ERRORS, CatalogCopy
from objstore.backup.file_errors import writing
from objstore.backup.packs import PACKS_NAME, Chunk, read_chunks, save_chunks
from objstore.backup.progress import Counter, ignore
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.metadata.sqlite.partition_rows import Slice, read_slices
from objstore.model.names import PartitionId
from objstore.operating_system import machine
from objstore.sqlite.free_pages import free_blocks
from objstore.sqlite.opening import PAGE_BYTES

__all__ = ["pack_pages", "pack_rows", "packed_bytes", "unpack_pages", "unpack_rows"]

_RUN_BYTES: Final = 4_096
"""The average size of a run of small rows."""
_RELEASED_PAGES: Final = 4_096
_SLICES: Final = msgspec.msgpack.Decoder(list[Slice])


def pack_pages(
    drive: Path, earlier: Iterable[Path], *, is_intact: bool, on_bytes: Counter = ignore
) -> int:
    """Replace the catalog file in the backup of a drive with packs of its pages. Return the number of bytes written.

    `earlier` is the same drive in earlier backups, newest first. The free list of a damaged file may name pages that are in use,
    so all pages of such a file are saved.
    """
    pages = _pages(drive / CATALOG_FILE_NAME, skips_free=is_intact)
    return _pack(drive, _counted(pages, on_bytes), earlier)


def pack_rows(drive: Path, earlier: Iterable[Path], on_bytes: Counter = ignore) -> int:
    """Like `pack_pages`, for the catalog of a backup with one copy."""
    return _pack(drive, _counted(_runs_of_rows(drive / CATALOG_FILE_NAME), on_bytes), earlier)


def packed_bytes(drive: Path) -> int:
    """Return the size of the packs in the backup of a drive, or 0 if it has none."""
    with suppress(OSError):
        return sum(path.stat().st_size for path in (drive / PACKS_NAME).iterdir())
    return 0


def unpack_pages(drive: Path, directory: Path, on_bytes: Counter = ignore) -> str:
    """Create the catalog file in `directory` from the backup of a drive. Return the first fault of the backup, if any."""
    fault, path = _FirstFault(), directory / CATALOG_FILE_NAME
    path.touch(mode=0o600)
    with writing(path), path.open("r+b") as file:
        for number, data in _counted(read_chunks(drive / PACKS_NAME, fault), on_bytes):
            file.seek((number - 1) * PAGE_BYTES)
            file.write(data)
    return fault.cause


def unpack_rows(drive: Path, catalog: CatalogCopy, on_bytes: Counter = ignore) -> str:
    """Like `unpack_pages`, for a backup with one copy."""
    fault = _FirstFault()
    chunks = _counted(read_chunks(drive / PACKS_NAME, fault), on_bytes)
    for label, runs in groupby(chunks, key=lambda chunk: chunk.label):
        partition = PartitionId(label)
        catalog.begin(partition)
        for run in runs:
            try:
                catalog.add(partition, _SLICES.decode(run.data))
            except ROW_ERRORS:
                fault(f"rows of partition {partition} cannot be read")
        catalog.install(partition)
    return fault.cause


class _FirstFault:
    def __init__(self) -> None:
        self.cause = ""

    def __call__(self, cause: str) -> None:
        self.cause = self.cause or cause


def _counted(chunks: Iterable[Chunk], on_bytes: Counter) -> Iterator[Chunk]:
    for chunk in chunks:
        on_bytes(len(chunk.data))
        yield chunk


def _pack(drive: Path, chunks: Iterable[Chunk], earlier: Iterable[Path]) -> int:
    base = next(filter(os.path.isdir, (path / PACKS_NAME for path in earlier)), None)
    written_bytes = save_chunks(chunks, drive / PACKS_NAME, base)
    for path in drive.glob(f"{CATALOG_FILE_NAME}*"):
        path.unlink()
    return written_bytes


def _pages(path: Path, *, skips_free: bool) -> Iterator[Chunk]:
    """Yield a file in chunks of 4 KiB, and deallocate it meanwhile, so that a backup does not need its space twice."""
    with path.open("r+b") as file:
        last = -(-path.stat().st_size // PAGE_BYTES)
        is_free = bytearray(last // 8 + 1)
        for number in free_blocks(file.fileno(), PAGE_BYTES) if skips_free else ():
            is_free[number // 8] |= 1 << number % 8
        for number in range(1, last + 1):
            if not is_free[number // 8] & 1 << number % 8:
                yield Chunk(
                    number, machine.read_at(file.fileno(), PAGE_BYTES, (number - 1) * PAGE_BYTES)
                )
            elif number == last:
                yield Chunk(number, bytes(PAGE_BYTES))  # gives the restored file its size
            if number % _RELEASED_PAGES == 0:
                size_bytes = _RELEASED_PAGES * PAGE_BYTES
                machine.give_back(file.fileno(), number * PAGE_BYTES - size_bytes, size_bytes)


def _runs_of_rows(path: Path) -> Iterator[Chunk]:
    with closing(open_catalog_reader(path)) as connection:
        connection.execute("BEGIN")
        for partition in range(PARTITIONS_COUNT):
            for run in _runs(read_slices(connection, partition)):
                yield Chunk(partition, msgspec.msgpack.encode(run))


def _runs(slices: Iterable[Slice]) -> Iterator[list[Any]]:
    """Regroup rows. A row ends its run with a probability that is proportional to its size, and depends on no other row."""
    encode = msgspec.msgpack.Encoder().encode
    run: list[tuple[str, bytes, list[msgspec.Raw]]] = []
    for table, bucket_id, rows in slices:
        if run and table == "partitions":  # This row also changes when no object does.
            yield run
            run = []
        for row in map(encode, rows):
            if not run or run[-1][:2] != (table, bucket_id):
                run.append((table, bucket_id, []))
            run[-1][2].append(msgspec.Raw(row))
            if xxhash.xxh3_64_intdigest(row) % _RUN_BYTES < len(row):
                yield run
                run = []
    if run:
        yield run
