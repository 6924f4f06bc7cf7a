"""The base of the writers for each kind of destination. It separates a rejected object from a destination that is down."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from typing import Final

from objstore.bucket_replication.transfer import Item, Uploader
from objstore.model.buckets.replication import is_small
from objstore.model.errors import NotLeader, ObjstoreError, SlowDown
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import ACCOUNT_CODES, is_denied, is_unsupported
from objstore.outbound.s3 import S3Client
from objstore.runtime.tasks import gather

__all__ = ["BUCKET_DENIED", "Writer", "is_outage", "probe_bucket"]

BUCKET_DENIED: Final = "BucketDenied"
"""The code of a denial that may concern the whole bucket."""
_OUTAGE_STATUSES: Final = frozenset({301, 307, 401, 429, 502, 503, 504, 507})
_KEYS_AT_ONCE: Final = 16


def is_outage(error: OutboundError) -> bool:
    """Return whether an error concerns the whole destination, so that the backlog must wait."""
    is_general = error.code in ACCOUNT_CODES or error.code == BUCKET_DENIED
    return is_general or error.status in _OUTAGE_STATUSES


async def probe_bucket(client: S3Client, remote: str) -> bool:
    """Raise `OutboundError` unless the store is up and knows the keys. Return whether they may see the bucket."""
    try:
        await client.request("HEAD", remote)
    except OutboundError as error:
        if not (is_denied(error) or is_unsupported(error)):
            raise
    else:
        return True
    try:  # Only an error with a body tells a missing permission from wrong keys.
        await client.request("GET", remote, query={"list-type": "2", "max-keys": "1"})
    except OutboundError as error:
        if not is_denied(error):
            raise
        return False
    return True


class Writer(ABC):
    """Sends items to one destination bucket."""

    repeats = 0
    """How often a transfer starts again at once after a transient error. A plain S3 store could keep each attempt."""

    def __init__(self, uploader: Uploader, slots: asyncio.Semaphore) -> None:
        """`slots` limits the small transfers of all partitions to one target, and thereby their memory."""
        self._uploader = uploader
        self._client = uploader.client
        self._remote = uploader.remote
        self._slots = slots

    @abstractmethod
    async def send(self, items: Sequence[Item]) -> None:
        """Finish every item, with or without an error. An outage raises and leaves some unfinished."""

    @abstractmethod
    async def probe(self) -> None:
        """Raise `OutboundError` if the destination does not serve requests."""

    async def _each(self, items: Sequence[Item], send: Callable[[Item], Awaitable[None]]) -> None:
        """Send items one by one: those of a key in order, and different keys concurrently."""
        by_key: dict[bytes, list[Item]] = {}
        for item in items:
            by_key.setdefault(item.version.key, []).append(item)
        left, has_failed = iter(by_key.values()), False

        async def work() -> None:
            nonlocal has_failed
            try:
                while not has_failed and (of_key := next(left, None)):
                    for item in of_key:
                        await self._try(item, send, self.repeats)
            except Exception:
                has_failed = True
                raise

        # After an outage, transfers in flight finish and no new ones start.
        await gather(
            (work() for _ in range(min(len(by_key), _KEYS_AT_ONCE))), cancel_on_error=False
        )

    async def _try(self, item: Item, send: Callable[[Item], Awaitable[None]], repeats: int) -> None:
        try:
            async with self._slots if is_small(item.version) else nullcontext():
                await send(item)
        except OutboundError as error:
            if is_outage(error):
                raise
            # A server that rejects a large body may just close the connection.
            await self.probe()
            if repeats and error.retryable:
                await self._try(item, send, repeats - 1)
            else:
                item.finish(error)
        except (NotLeader, SlowDown):
            raise
        except ObjstoreError as error:
            item.finish(f"the source cannot be read: {error}")
        else:
            item.finish(item.error)
