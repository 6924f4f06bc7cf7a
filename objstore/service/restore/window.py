"""The restore window of a bucket: its configuration and the space that it takes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.instant import Clock, Instant
from objstore.model.objects import BucketRecord
from objstore.model.restore_window import TOTALS_KEY, RestoreWindow, parse_totals
from objstore.s3.configurations.restore_window import RESTORE_WINDOW
from objstore.service.configurations import ConfigurationService
from objstore.service.registry import BucketRegistry

__all__ = ["RestoreWindows", "has_window"]


def has_window(bucket: BucketRecord) -> bool:
    return bucket.has_configuration(RESTORE_WINDOW.subresource)


class RestoreWindows:
    """Reads and changes the windows of buckets."""

    def __init__(
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        configurations: ConfigurationService,
        clock: Clock,
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._configurations = configurations
        self._clock = clock
        self._changing = asyncio.Lock()

    async def read(self, bucket: BucketRecord) -> RestoreWindow | None:
        return await self._configurations.read(bucket, RESTORE_WINDOW)

    async def write(self, bucket: BucketRecord, seconds: int) -> RestoreWindow | None:
        """Set the length of the window; 0 turns it off.

        A new or longer window is written twice. Partitions discard versions until they have it, so the time from which it is
        complete is known only after the first write.
        """
        async with self._changing:
            old = await self.read(await self._registry.find(bucket.name) or bucket)
            window = None
            if seconds:
                old = old or RestoreWindow(0)
                window = RestoreWindow(seconds, old.since, min(old.confirmed_s, seconds))
            await self._configurations.write(bucket, RESTORE_WINDOW, window, self._clock.now())
            if window is not None and window.confirmed_s < seconds:
                now = self._clock.now()
                window = RestoreWindow(seconds, window.earliest(now), seconds)
                await self._configurations.write(bucket, RESTORE_WINDOW, window, now)
            return window

    async def usage(self, bucket: BucketRecord) -> tuple[int, int]:
        """Return the number and the bytes of the retired versions."""
        totals = [parse_totals(row[2]) for row in await self._totals(bucket)]
        return sum(count for count, _ in totals), sum(size for _, size in totals)

    async def is_complete(self, bucket: BucketRecord, at: Instant) -> bool:
        """Return whether every partition still has all versions that were removed after a time.

        The configuration cannot show that: this node's copy may be stale, and versions expire by the clocks of other nodes.
        """
        return len([row for row in await self._totals(bucket) if row[1] <= at]) == bucket.spread

    async def keeps(self, bucket: BucketRecord, since: Instant) -> bool:
        """Return whether the window holds everything that was removed after a time, so that those removals can be undone."""
        window = await self.read(bucket)
        if window is None or window.earliest(self._clock.now()) > since:
            return False
        return await self.is_complete(bucket, since)

    async def _totals(self, bucket: BucketRecord) -> Sequence[tuple[Any, ...]]:
        """Read the totals row of each partition that has one."""
        page = await self._catalog.list_versions(
            bucket, prefix=TOTALS_KEY, delimiter=b"", after=(b"", None), limit=PARTITIONS_COUNT
        )
        return page.rows
