"""The detection of changes to MinIO's drives, from the server's event loop. A shutdown can interrupt these walks."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from objstore.config.volumes import has_minio_data
from objstore.importer.minio.activity import activity_stamp
from objstore.importer.minio.layout import bucket_directories
from objstore.minio_takeover.minio_files import compared_files, file_hash, is_plain
from objstore.minio_takeover.record import ImportRecord

__all__ = ["describe_change", "read_fingerprints", "read_stamp", "sum_in_thread"]

_ITEMS_PER_BATCH: Final = 1000
"""A thread cannot be cancelled, so a shutdown waits for at most this many steps of a walk."""


async def sum_in_thread(numbers: Iterator[int]) -> int:
    """Return the sum of a blocking iterator. It is read on a thread in batches, between which the call can be cancelled."""

    def next_batch() -> list[int]:
        return list(islice(numbers, _ITEMS_PER_BATCH))

    total = 0
    while batch := await asyncio.to_thread(next_batch):
        total += sum(batch)
    return total


async def read_fingerprints(volumes: Sequence[Path], buckets: Sequence[str]) -> set[int]:
    """Return the fingerprint of each of MinIO's drives: the sum of the hashes of its files' names, sizes and dates."""
    fingerprints = set()
    for volume in volumes:
        if has_minio_data(volume):
            hashes = (file_hash(name, status) for name, status in compared_files(volume, buckets))
            fingerprints.add(await sum_in_thread(hashes))
    return fingerprints


async def describe_change(volumes: Sequence[Path], record: ImportRecord) -> str:
    """Describe how MinIO's drives differ from the imported ones, or return an empty string if they do not.

    Each further change gives another text, so that an acknowledged finding does not hide it.
    """
    newest_file = 0, "none"  # The change time in nanoseconds, and the name.

    def file_hashes(drive: Path) -> Iterator[int]:
        """Yield the terms of the drive's fingerprint, and keep track of the newest file."""
        nonlocal newest_file
        for name, status in compared_files(drive, _current_buckets(drive, record)):
            newest_file = max(newest_file, (status.st_ctime_ns, name))
            yield file_hash(name, status)

    fingerprints = set()
    for drive in await asyncio.to_thread(_minio_drives, volumes):
        fingerprints.add(await sum_in_thread(file_hashes(drive)))
    new_fingerprints = fingerprints.difference(record.fingerprints)
    if not new_fingerprints:
        return ""
    _, newest_name = newest_file
    printable_name = os.fsencode(newest_name).decode(errors="backslashreplace")
    return f"fingerprint {sum(new_fingerprints):x}, newest file {printable_name}"


def _minio_drives(volumes: Sequence[Path]) -> list[Path]:
    return [volume for volume in volumes if has_minio_data(volume)]


def _current_buckets(drive: Path, record: ImportRecord) -> list[str]:
    """Return the imported buckets. On a drive with plain files, add every bucket directory, because `mkdir` creates a bucket."""
    buckets = set(record.buckets)
    with suppress(OSError):
        if is_plain(drive):
            buckets.update(bucket_directories(drive))
    return list(buckets)


def read_stamp(volumes: Sequence[Path]) -> str:
    """Return MinIO's activity stamp: a text that changes whenever MinIO runs on the volumes, whatever their order. Blocks."""
    return repr(activity_stamp(sorted(volumes)))
