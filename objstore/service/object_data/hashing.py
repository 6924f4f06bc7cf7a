"""Body hashing off the event loop: threads digest the pieces in order while the next ones arrive.

Small bodies are hashed inline, because a thread switch costs more than hashing 64 KiB. At most one batch is being hashed and four
are queued. For a body of several batches, one thread computes MD5 and another SHA, because computing them in
sequence would be slower than the data arrives.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from typing import Final

from objstore.model.checksums.digests import DigestSet
from objstore.runtime.threads import ThreadCall
from objstore.service.ports import Buffer

__all__ = ["HASH_BATCH_BYTES", "RunningDigests"]

_THREAD_BYTES_MIN: Final = 64 * 1024
"""Below this size, a thread switch costs more than the hash."""
HASH_BATCH_BYTES: Final = 1024 * 1024
"""Large enough to amortize the thread switch, small enough that the last batch does not delay the response."""
_WAITING_BYTES_MAX: Final = 4 * HASH_BATCH_BYTES


class RunningDigests:
    """Feeds the pieces of a body to a `DigestSet`. Their buffers must not change until `end` returns."""

    __slots__ = ("_digests", "_pool", "_running", "_waiting", "_waiting_bytes")

    def __init__(self, digests: DigestSet, pool: Executor) -> None:
        self._digests = digests
        self._pool = pool
        self._waiting: list[Buffer] = []
        self._waiting_bytes = 0
        self._running: list[asyncio.Future[None]] = []

    async def add(self, piece: Buffer) -> None:
        """Queue the next piece. Waits only if hashing falls behind."""
        self._waiting.append(piece)
        self._waiting_bytes += len(piece)
        if self._waiting_bytes < HASH_BATCH_BYTES:
            return
        if self._is_busy() and self._waiting_bytes < _WAITING_BYTES_MAX:
            return
        await self._settle()
        self._start()

    async def start(self) -> None:
        """Start hashing the queued pieces after the last one, so that the caller can do other work meanwhile."""
        if self._waiting_bytes >= _THREAD_BYTES_MIN and not self._is_busy():
            await self._settle()
            self._start()

    async def end(self) -> DigestSet:
        await self._settle()
        if self._waiting_bytes >= _THREAD_BYTES_MIN:
            self._start()
            await self._settle()
        else:
            for piece in self._waiting:
                self._digests.update(piece)
            self._waiting = []
            self._waiting_bytes = 0
        return self._digests

    def _is_busy(self) -> bool:
        return not all(job.done() for job in self._running)

    async def _settle(self) -> None:
        """Wait for the batch that is being hashed, and raise its error."""
        while self._running:
            await self._running[-1]
            self._running.pop()

    def _start(self) -> None:
        batch, self._waiting = self._waiting, []
        batch_bytes, self._waiting_bytes = self._waiting_bytes, 0
        is_long = batch_bytes + self._digests.size_bytes > HASH_BATCH_BYTES
        for job in self._digests.jobs(batch, may_split=is_long):
            call = ThreadCall(job)
            self._pool.submit(call.run)
            self._running.append(call.future)
