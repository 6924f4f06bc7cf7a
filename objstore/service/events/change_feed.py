"""The change feed: reads a bucket's change log from a token. It works in every process, and authorizes nothing.

A token has the bucket ID and, for each partition, a position and a fingerprint of the history up to it. The fingerprint stands
for the incarnation of the log: it no longer matches after a backup was restored to an earlier point, or after the log was
disabled for a while. Such a token, like one whose changes were trimmed, gets a gap and continues at the end of the log.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Awaitable, Mapping, Sequence
from heapq import merge
from operator import attrgetter
from typing import Any, Final
from weakref import WeakValueDictionary

import msgspec

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partitions_of
from objstore.model.changes import FROM_END, Change, FeedSettings
from objstore.model.errors import InvalidArgument, InvalidBucketState
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import PartitionId
from objstore.model.objects import BucketRecord
from objstore.runtime.tasks import gather
from objstore.s3.configurations import LOGGED
from objstore.s3.configurations.change_feed import CHANGE_FEED
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.events.change_log import log_ends
from objstore.service.registry import BucketRegistry

__all__ = ["ChangeFeed", "FeedPage", "decode_token"]

_TEMPORARY_S: Final = 3600
"""The retention of a feed that a reader enabled, and the least time that it stays enabled after a read."""
_POLL_S_FIRST: Final = 0.02
_POLL_S_MAX: Final = 0.25
_TOKEN_VERSION: Final = 1
_POSITION_MAX: Final = 2**62


class FeedPage(msgspec.Struct, frozen=True):
    """Changes in order for each key, and the token that continues after them."""

    changes: Sequence[Change]
    token: str
    has_gap: bool = False
    """Whether changes are missing. The reader has to list the bucket again, and then continues from `token`."""


class _Token(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    version: int
    bucket_id: bytes
    positions: list[tuple[int, int]]
    """Position and fingerprint, in the order of `partitions_of`."""


def decode_token(text: str) -> _Token:
    """Parse a token, or raise `InvalidArgument`."""
    try:
        data = base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)
        token = msgspec.msgpack.decode(data, type=_Token)
        if token.version == _TOKEN_VERSION and all(
            0 <= position < _POSITION_MAX for position, _ in token.positions
        ):
            return token
    except (ValueError, msgspec.DecodeError):
        pass
    raise InvalidArgument(
        "The token is not valid. Pass the token of an earlier response unchanged, or none to start at the present."
    )


def _encode(bucket: BucketRecord, positions: list[tuple[int, int]]) -> str:
    data = msgspec.msgpack.encode(_Token(_TOKEN_VERSION, bucket.bucket_id, positions))
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class ChangeFeed:
    """Reads feeds, and keeps temporary ones enabled while they are in use."""

    def __init__(
        self,
        catalog: Catalog,
        registry: BucketRegistry,
        configurations: ConfigurationService,
        clock: Clock,
        *,
        is_read_only: bool,
    ) -> None:
        self._catalog = catalog
        self._registry = registry
        self._configurations = configurations
        self._clock = clock
        self._changing: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()
        self.is_draining = False
        self.is_read_only = is_read_only
        """Set on a stopped store, where a reader neither enables nor renews a temporary feed."""

    def begin_drain(self) -> None:
        """End all waits, which would delay the shutdown."""
        self.is_draining = True

    async def read(
        self, bucket: BucketRecord, token: str, *, limit: int = 1000, wait_s: float = 0.0
    ) -> FeedPage:
        """Return the changes after a token, waiting up to `wait_s` for the first one.

        Without a token it returns at once, with a token for the present. A disabled feed is enabled temporarily.
        """
        parsed = decode_token(token) if token else None
        if not self.is_read_only:
            if parsed is None:
                return FeedPage((), await self.start(bucket))
            await self._keep_enabled(bucket)
        elif await self.settings(bucket) is None:
            raise InvalidBucketState(
                "The bucket has no change feed, and reading a stopped store does not enable one. Start the server first."
            )
        if parsed is None:
            return FeedPage((), await self._present(bucket))
        if parsed.bucket_id != bucket.bucket_id or len(parsed.positions) != bucket.spread:
            return FeedPage((), await self._present(bucket), has_gap=True)
        now_s = asyncio.get_running_loop().time
        until_s, poll_s = now_s() + wait_s, _POLL_S_FIRST
        while True:
            page = await self._page(bucket, parsed.positions, limit)
            left_s = until_s - now_s()
            if page.changes or page.has_gap or left_s <= 0:
                return page
            await asyncio.sleep(min(poll_s, left_s))
            if self.is_draining:
                return page
            poll_s = min(poll_s * 1.25, _POLL_S_MAX)

    async def start(self, bucket: BucketRecord) -> str:
        """Enable the feed, and return a token for the time of the call, which includes the changes made meanwhile."""
        steps: list[Awaitable[Any]] = [log_ends(self._catalog, bucket), self._keep_enabled(bucket)]
        ends, _ = await gather(steps, cancel_on_error=False)
        return await self._present(bucket, {page.partition: page.end for page in ends})

    async def settings(self, bucket: BucketRecord) -> FeedSettings | None:
        """Return the feed's settings, or None if it is disabled."""
        return await self._configurations.read(await self._latest(bucket), CHANGE_FEED)

    async def configure(self, bucket: BucketRecord, settings: FeedSettings | None) -> None:
        await self._configurations.write(bucket, CHANGE_FEED, settings, self._clock.now())

    async def end_if_over(self, bucket: BucketRecord) -> None:
        """Disable a temporary feed that no reader has renewed."""
        async with self._changing.setdefault(bucket.bucket_id, asyncio.Lock()):
            settings = await self.settings(bucket)
            if settings is None:  # Only the partitions have it. A new revision replaces theirs.
                await self.configure(bucket, settings := FeedSettings(_TEMPORARY_S, Instant(1)))
            if 0 < settings.until < self._clock.now():
                await self.configure(bucket, None)

    async def _keep_enabled(self, bucket: BucketRecord) -> None:
        span = _TEMPORARY_S * MS_PER_SECOND

        async def is_due() -> bool:
            settings = await self.settings(bucket)
            return settings is None or 0 < settings.until < self._clock.now() + span

        if await is_due():
            async with self._changing.setdefault(bucket.bucket_id, asyncio.Lock()):
                if await is_due():
                    now, latest = self._clock.now(), await self._latest(bucket)
                    feed = FeedSettings(_TEMPORARY_S, Instant(now + 2 * span))
                    if LOGGED.isdisjoint(dict(latest.configurations)):
                        await self._configurations.settings.start_feed(latest, feed, now)
                    await self.configure(bucket, feed)

    async def _latest(self, bucket: BucketRecord) -> BucketRecord:
        found = await self._registry.find(bucket.name)
        return found if found is not None and found.bucket_id == bucket.bucket_id else bucket

    async def _present(self, bucket: BucketRecord, at: Mapping[PartitionId, int] = {}) -> str:
        """Return a token for the positions `at` or else the end of the log, once every partition has the feed's settings."""
        await self._configurations.settle(await self._latest(bucket), self._clock.now())
        partitions = partitions_of(bucket.bucket_id, bucket.spread)
        after = {partition: at.get(partition, FROM_END) for partition in partitions}
        pages = {page.partition: page for page in await self._catalog.changes(bucket, after, 0)}
        # A position that was trimmed meanwhile has no fingerprint, and gets a gap.
        marks = [(at.get(p, pages[p].end), next(iter(pages[p].marks), 0)) for p in partitions]
        return _encode(bucket, marks)

    async def _page(
        self, bucket: BucketRecord, start: Sequence[tuple[int, int]], limit: int
    ) -> FeedPage:
        positions = dict(zip(partitions_of(bucket.bucket_id, bucket.spread), start, strict=True))
        after = {partition: position for partition, (position, _) in positions.items()}
        pages = await self._catalog.changes(bucket, after, max(1, limit // len(after)))
        if any(
            not (page.state.epoch and page.marks) or page.marks[0] != positions[page.partition][1]
            for page in pages
        ):
            return FeedPage((), await self._present(bucket), has_gap=True)
        taken = sorted((page for page in pages if page.changes), key=lambda p: p.changes[0].at)
        for page in taken[:limit]:
            positions[page.partition] = (page.changes[-1].number, page.marks[-1])
        changes = merge(*(page.changes for page in taken[:limit]), key=attrgetter("at"))
        return FeedPage(list(changes), _encode(bucket, list(positions.values())))
