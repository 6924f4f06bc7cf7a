"""Queues for the work that must not delay a batch: large transfers, failed requests, retries, and later changes of their keys.

Each key has one queue and one task, which keeps its changes in order. Each size class has its own slots, so that a transfer
waits only for others of a similar size. A queue holds names, and reads a version when it has a slot.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice, takewhile
from typing import Final

from objstore.bucket_replication.sender import Sender, Work
from objstore.bucket_replication.writer import is_outage
from objstore.model.buckets.replication import is_small
from objstore.model.names import ObjectKey
from objstore.outbound.errors import OutboundError
from objstore.runtime.tasks import TaskScope

__all__ = ["KeyQueues", "new_slots"]

_CLASS_BYTES_MAX: Final = (4 * 2**20, 128 * 2**20)
_SLOTS: Final = (8, 16, 16, 8)
"""For versions that fit in a batch, up to each of the sizes above, and beyond them."""
_GROUP_MAX: Final = 128
_ATTEMPTS_MAX: Final = 4
_BACKOFF_S_FIRST: Final = 0.5
_BACKOFF_S_MAX: Final = 15.0


def new_slots() -> Sequence[asyncio.Semaphore]:
    return [asyncio.Semaphore(count) for count in _SLOTS]


@dataclass
class _Queue:
    size_class: int
    successes: int
    """The sender's count before the first attempt. If it has grown, the destination accepts other objects."""
    works: deque[Work] = field(default_factory=deque)
    attempts: int = 0


class KeyQueues:
    """Sends small work at once, and queues the rest."""

    def __init__(
        self, sender: Sender, slots: Sequence[asyncio.Semaphore], on_result: Callable[[], None]
    ) -> None:
        """All partitions share the `slots` of a target."""
        self._sender = sender
        self._target_slots = slots
        self._own_slots = new_slots()
        """They keep a long backlog from lining up before that of other buckets."""
        self._on_result = on_result
        self._queues: dict[ObjectKey, _Queue] = {}
        self._tasks = TaskScope()
        self._draining: set[ObjectKey] = set()
        self._errors: dict[ObjectKey, str] = {}
        self.size = 0

    def __contains__(self, key: ObjectKey) -> bool:
        return key in self._queues

    @property
    def error(self) -> str:
        return next(iter(self._errors.values()), "")

    async def dispatch(self, works: Sequence[Work]) -> None:
        """Finish or queue all work. If this raises, none was queued."""
        sender, successes = self._sender, self._sender.successes
        free = [work for work in works if work.name[0] not in self._queues]
        await sender.prepare(free)
        batch, large = [], set()
        for work in free:
            if work.name[0] in large or _size_class(work):
                large.add(work.name[0])
            else:
                batch.append(work)
        await sender.send(batch)
        self._add(works, successes)

    def enqueue(self, works: Sequence[Work]) -> None:
        """Queue work without trying it in a batch."""
        self._add(works, self._sender.successes)

    def _add(self, works: Sequence[Work], successes: int) -> None:
        for work in works:
            if not work.is_done:
                queue = self._queues.setdefault(work.name[0], _Queue(_size_class(work), successes))
                queue.works.append(work)
                work.item = None
                self.size += 1
        self.start()

    def start(self) -> None:
        self._tasks.begin()
        if len(self._draining) < len(self._queues):
            for key, queue in self._queues.items():
                if key not in self._draining:
                    self._draining.add(key)
                    self._tasks.add(partial(self._drain, key, queue), may_return=True)

    async def stop(self) -> None:
        """Interrupt the transfers. Their work stays queued."""
        await self._tasks.end()

    async def _drain(self, key: ObjectKey, queue: _Queue) -> None:
        backoff_s = _BACKOFF_S_FIRST
        while queue.works:
            async with self._own_slots[queue.size_class]:
                async with self._target_slots[queue.size_class]:
                    error = await self._attempt(queue)
                self._errors.pop(key, None)
                self._on_result()
                if error:
                    self._errors[key] = error
                    await asyncio.sleep(backoff_s)  # Holding the slot limits the rate of retries.
            backoff_s = min(2 * backoff_s, _BACKOFF_S_MAX) if error else _BACKOFF_S_FIRST
        self._queues.pop(key, None)
        self._draining.discard(key)
        self._errors.pop(key, None)
        self._on_result()

    async def _attempt(self, queue: _Queue) -> str:
        """Send the front of a queue, and return why it must be tried again, if it must."""
        count = 1 if queue.size_class or queue.attempts else _GROUP_MAX
        group = [work for work in islice(queue.works, count) if not work.is_done]
        try:
            await self._sender.prepare(group)
            ready = list(takewhile(lambda work: _size_class(work) <= queue.size_class, group))
            if group and not ready:
                queue.size_class = _size_class(group[0])
            if (error := await self._sender.send(ready)) is not None:
                await self._note_error(queue, ready, error)
            return next((str(error or work.item.error) for work in ready if work.item), "")
        except Exception as outage:  # noqa: BLE001 - shown as the cursor's error
            queue.attempts, queue.successes = 0, self._sender.successes
            return str(outage) or type(outage).__name__
        finally:
            for work in group:
                work.item = None
            while queue.works and queue.works[0].is_done:
                queue.works.popleft()
                self.size -= 1
                queue.size_class = queue.attempts = 0

    async def _note_error(self, queue: _Queue, sent: Sequence[Work], error: OutboundError) -> None:
        """The destination responds, but a request has failed. Fail its object unless the error may concern all objects."""
        queue.attempts += 1
        if len(sent) == 1 and (item := sent[0].item) is not None:
            is_lasting = queue.attempts >= _ATTEMPTS_MAX or not error.retryable
            is_alone = queue.attempts >= _ATTEMPTS_MAX and self._sender.successes > queue.successes
            if is_alone or sent[0].is_retry or (is_lasting and not is_outage(error)):
                item.finish(error)
                await self._sender.record(sent)


def _size_class(work: Work) -> int:
    """A change of tags or locks rarely needs the data, so it does not wait for long transfers."""
    if work.item is None or is_small(work.item.version):
        return 0
    return 1 if work.is_update else 1 + bisect_left(_CLASS_BYTES_MAX, work.item.version.size)
