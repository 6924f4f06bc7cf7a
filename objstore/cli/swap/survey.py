"""Walks over MinIO's drives from the server's event loop, which a shutdown can interrupt."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from objstore.cli.swap.old_files import file_hashes
from objstore.config.volumes import has_minio_data
from objstore.importer.minio.activity import activity_stamp

__all__ = ["fingerprints", "stamp", "total"]

_BATCH: Final = 1000


async def total(numbers: Iterator[int]) -> int:
    """Return the sum of a blocking iterator."""
    result = 0
    while batch := await asyncio.to_thread(lambda: [*islice(numbers, _BATCH)]):
        result += sum(batch)
    return result


async def fingerprints(volumes: Sequence[Path], buckets: Sequence[str]) -> set[int]:
    return {await total(file_hashes(one, buckets)) for one in filter(has_minio_data, volumes)}


def stamp(volumes: Sequence[Path]) -> str:
    return repr(activity_stamp(sorted(volumes)))
