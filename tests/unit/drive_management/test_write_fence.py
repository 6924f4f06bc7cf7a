"""Reading the write fence from the catalogs at startup."""

from __future__ import annotations

import asyncio

from objstore.drive_management.write_fence import write_fence
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.state_machine.commands import RaiseFence
from objstore.model.instant import Instant
from objstore.model.names import BucketId, OpId, PartitionId


def test_write_fence_is_the_latest_gc_cutoff_time_of_any_partition(tmp_path) -> None:
    """It can be read while the writer is open. Directories without a catalog are skipped."""
    one, other = tmp_path / "one", tmp_path / "other"

    async def scenario() -> None:
        one.mkdir()
        other.mkdir()
        async with CatalogStore(one / CATALOG_FILE_NAME, on_fatal=print) as store:
            now = Instant(650)
            assert write_fence([one, other], now) == now
            for partition, stamp in ((3, 500), (9, 700), (4, 600)):
                fence = RaiseFence(
                    op_id=OpId(bytes([partition]) * 16),
                    at=Instant(1),
                    bucket_id=BucketId(bytes(16)),
                    stamp=Instant(stamp),
                )
                await store.writer.submit(PartitionId(partition), fence)
            assert write_fence([other, one], now) == 700

    asyncio.run(scenario())
