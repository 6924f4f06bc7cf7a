"""Walks over MinIO's drives from the server's event loop, which a shutdown can interrupt."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice, starmap
from pathlib import Path
from typing import Final

from objstore.config.volumes import has_minio_data
from objstore.importer.minio.activity import activity_stamp
from objstore.importer.minio.layout import bucket_directories
from objstore.minio_takeover.old_files import compared_files, file_hash, is_plain
from objstore.minio_takeover.record import ImportRecord

__all__ = ["change_since", "fingerprints", "stamp", "total"]

_BATCH: Final = 1000


async def total(numbers: Iterator[int]) -> int:
    """Return the sum of a blocking iterator."""
    result = 0
    while batch := await asyncio.to_thread(lambda: [*islice(numbers, _BATCH)]):
        result += sum(batch)
    return result


async def fingerprints(volumes: Sequence[Path], buckets: Sequence[str]) -> set[int]:
    drives = filter(has_minio_data, volumes)
    return {await total(starmap(file_hash, compared_files(one, buckets))) for one in drives}


async def change_since(volumes: Sequence[Path], record: ImportRecord) -> str:
    """Describe the drives if they differ from those that were imported. A further change gives another text."""
    newest = 0, "none"

    def hashes(volume: Path) -> Iterator[int]:
        nonlocal newest
        buckets = {*record.buckets}
        with suppress(OSError):  # Among plain files, `mkdir` creates a bucket.
            buckets.update(bucket_directories(volume) if is_plain(volume) else ())
        for name, status in compared_files(volume, [*buckets]):
            newest = max(newest, (status.st_ctime_ns, name))
            yield file_hash(name, status)

    drives = await asyncio.to_thread(lambda: [*filter(has_minio_data, volumes)])
    unknown = {await total(hashes(one)) for one in drives}.difference(record.fingerprints)
    name = os.fsencode(newest[1]).decode(errors="backslashreplace")
    return f"fingerprint {sum(unknown):x}, newest file {name}" if unknown else ""


def stamp(volumes: Sequence[Path]) -> str:
    return repr(activity_stamp(sorted(volumes)))
