"""Small versions share MergeVersions requests, which cost both sides much less than one PUT each."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client
from objstore.s3.merge_batch import MergeEntry

__all__ = ["BATCHED_BYTES_MAX", "MergeBatcher"]

BATCHED_BYTES_MAX: Final = 64 * 1024
_ENTRIES_MAX: Final = 64


@dataclass(slots=True)
class _Waiting:
    entry: MergeEntry
    is_sent: bool = False
    error: OutboundError | None = None


class MergeBatcher:
    """Sends one request at a time, with the entries that arrived during the previous one."""

    def __init__(self, client: S3Client, bucket: str) -> None:
        self._client, self._bucket = client, bucket
        self._waiting: list[_Waiting] = []
        self._sending = asyncio.Lock()

    async def merge(self, entry: MergeEntry) -> None:
        """Return when the destination has stored the entry. Raises `OutboundError`."""
        own = _Waiting(entry)
        self._waiting.append(own)
        async with self._sending:
            while not own.is_sent:
                batch = self._waiting[:_ENTRIES_MAX]
                for one, error in zip(batch, await self._send(batch), strict=True):
                    one.is_sent, one.error = True, error
                del self._waiting[: len(batch)]
        if own.error is not None:
            raise own.error

    async def _send(self, batch: list[_Waiting]) -> list[OutboundError | None]:
        try:
            return await self._client.merge_versions(self._bucket, [one.entry for one in batch])
        except OutboundError as error:
            return [error] * len(batch)
