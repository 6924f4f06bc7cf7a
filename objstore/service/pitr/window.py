"""The restore window of a bucket: its configuration, the space that it takes, and the release of what it no longer covers.

A partition decides by the present length whether a retired version has expired. A longer window would therefore keep the
versions that a shorter one has discarded but not yet deleted, so it is rejected until they are gone.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from typing import Any, Final

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.state_machine.commands import ApplyLifecycle
from objstore.model.errors import Corrupt, OperationAborted, Unavailable
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import VersionId
from objstore.model.objects import BucketRecord
from objstore.model.restore_window import (
    NEVER,
    RETIRED,
    TOTALS_KEY,
    RestoreWindow,
    parse_retired_id,
    parse_totals,
)
from objstore.model.trusted_time import ReadTrustedTime
from objstore.s3.configurations.restore_window import RESTORE_WINDOW
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.pitr.history import HistoryScan
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry

__all__ = ["RestoreWindows", "has_window"]

RELEASE_S: Final = 5.0
"""How long a request looks for discarded versions. The lifecycle job deletes the rest."""
_PAGE_ROWS: Final = 256
_RETIRED_KIND: Final = 3
_STILL_DELETING: Final = (
    "The versions that the window held before it was shortened or turned off are still being deleted. "
    "Try again later, or set its present length again to delete them now."
)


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
        trusted_time: ReadTrustedTime,
        ids: Ids,
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._configurations = configurations
        self._clock = clock
        self._trusted_time = trusted_time
        self._ids = ids
        self._changing = asyncio.Lock()

    async def read(self, bucket: BucketRecord) -> RestoreWindow | None:
        return await self._configurations.read(bucket, RESTORE_WINDOW)

    async def write(self, bucket: BucketRecord, seconds: int) -> RestoreWindow | None:
        """Set the length of the window; 0 turns it off."""
        async with self._changing:
            bucket = await self._registry.find(bucket.name) or bucket
            old, now = await self.read(bucket), self._clock.now()
            if seconds > (0 if old is None else old.confirmed_s):
                return await self._extend(bucket, old, seconds)
            window = None
            if old is not None and seconds:
                window = RestoreWindow(seconds, old.since, seconds)
                if seconds < old.seconds:
                    window = RestoreWindow(seconds, window.earliest(now), seconds)
            await self._configurations.write(bucket, RESTORE_WINDOW, window, now)
        with suppress(Unavailable):
            async with aclosing(self._discarded(bucket, window)) as pages:
                async for rows in pages:
                    await asyncio.gather(*(self._release(bucket, row) for row in rows))
        return window

    async def _extend(
        self, bucket: BucketRecord, old: RestoreWindow | None, seconds: int
    ) -> RestoreWindow:
        """Write the window twice. Partitions discard versions until they have it, so it is complete only from the first write."""
        async with aclosing(self._discarded(bucket, old)) as pages:
            async for rows in pages:
                if any(row[3] >= 0 for row in rows):  # A damaged record may never go away.
                    raise OperationAborted(_STILL_DELETING)
        old = old or RestoreWindow(0)
        window = RestoreWindow(seconds, old.since, old.confirmed_s)
        await self._configurations.write(bucket, RESTORE_WINDOW, window, self._clock.now())
        now = self._clock.now()
        window = RestoreWindow(seconds, window.earliest(now), seconds)
        await self._configurations.write(bucket, RESTORE_WINDOW, window, now)
        return window

    async def _discarded(
        self, bucket: BucketRecord, window: RestoreWindow | None
    ) -> AsyncGenerator[Sequence[tuple[Any, ...]], None]:
        """Yield the listed rows that were retired before the window's start and have expired, for up to `RELEASE_S`."""
        deadline_s, before = self._clock.monotonic_s() + RELEASE_S, NEVER
        if window is not None:
            expired = (await self._trusted_time()).earliest - window.seconds * MS_PER_SECOND
            before = Instant(min(window.since, expired))
        after: tuple[bytes, VersionId | None] | None = (b"", None)
        while after is not None:
            page = await self._catalog.list_versions(
                bucket,
                prefix=RETIRED,
                delimiter=b"",
                after=after,
                limit=_PAGE_ROWS,
                with_arrivals=True,
            )
            yield [row for row in page.rows if parse_retired_id(row[8])[0] < before]
            after = page.next_marker if self._clock.monotonic_s() < deadline_s else None

    async def _release(self, bucket: BucketRecord, row: tuple[Any, ...]) -> None:
        """Submit the command of the lifecycle job, which may be paused or, on a stopped store, not running."""
        command = ApplyLifecycle(
            op_id=self._ids.op(),
            at=self._clock.now(),
            bucket_id=bucket.bucket_id,
            key=row[0],
            entry_kind=_RETIRED_KIND,
            entry_id=row[8],
            now=(await self._trusted_time()).earliest,
            marker_id=self._ids.version(),
        )
        with suppress(Corrupt):
            await self._catalog.submit(bucket, row[0], command)

    def history(self, bucket: BucketRecord, prefix: bytes) -> HistoryScan:
        """Return a scan of the keys below a prefix, including those that only the window holds."""
        now = self._clock.now()
        return HistoryScan(self._catalog, bucket, prefix, now, now, has_window=has_window(bucket))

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
