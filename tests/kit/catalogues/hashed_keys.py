"""A catalog file whose objects are named by hashes, so that neighboring keys lie in distant pages."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing
from hashlib import sha256
from pathlib import Path

import apsw

from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.commands import Command, OpenShard
from objstore.model.names import PartitionId
from tests.kit.catalogues.commands import CommandKit, bucket_record

BUCKET = bucket_record()
(PARTITION,) = partitions_of(BUCKET.bucket_id, BUCKET.spread)


def hashed(number: int) -> bytes:
    return sha256(b"%d" % number).hexdigest().encode()


def puts(kit: CommandKit, numbers: Iterable[int]) -> Iterable[Command]:
    """Every fourth object has an extent, and the others are inline."""
    for number in numbers:
        key = hashed(number)
        yield kit.put(key, key * 12) if number % 4 else kit.put_extent(key, 100_000)


async def submit(
    catalog: SqlCatalog, commands: Iterable[Command], partition: PartitionId = PARTITION
) -> None:
    listed = list(commands)
    for start in range(0, len(listed), 500):
        await asyncio.gather(
            *(catalog.submit_to(partition, c) for c in listed[start : start + 500])
        )


@asynccontextmanager
async def opened(path: Path) -> AsyncIterator[SqlCatalog]:
    async with CatalogStore(path, on_fatal=lambda _error: None) as store:
        yield SqlCatalog([store])


async def fill(path: Path, count: int) -> None:
    """Create a catalog with `count` objects in `BUCKET`, and leave its WAL empty."""
    kit = CommandKit(BUCKET.bucket_id)
    async with opened(path) as catalog:
        await submit(catalog, [kit.make(OpenShard)])
        await submit(catalog, puts(kit, range(count)))
    checkpoint(path)


def checkpoint(path: Path) -> None:
    with closing(apsw.Connection(str(path))) as connection:
        connection.set_busy_timeout(60_000)
        connection.pragma("wal_checkpoint", "TRUNCATE")
