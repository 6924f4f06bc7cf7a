"""The live trace of one process: a bounded queue of finished requests for each watcher of `mc admin trace`.

The process that serves a watcher polls the queues of all processes and nodes. A poll creates the queue and renews its lease, so
nothing is stored, a process that starts later joins by itself, and recording ends even if the watcher's node dies.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, NamedTuple

import msgspec

from objstore.model.limits import MIB

__all__ = ["Batch", "Entry", "EntryQueue", "LiveTrace", "Poll", "Selection", "merged"]

QUEUE_BYTES_MAX: Final = 4 * MIB
LEASE_S: Final = 10.0
"""Longer than a poll that waits for a silent node."""


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """The filters that the server applies. `mc` applies all others itself."""

    has_s3: bool = True
    has_others: bool = False
    is_errors_only: bool = False
    seconds_min: float = 0.0

    def matches(self, status: int, seconds: float, *, is_s3: bool) -> bool:
        if self.is_errors_only and 0 < status < 400:
            return False
        return seconds >= self.seconds_min and (self.has_s3 if is_s3 else self.has_others)


class Poll(msgspec.Struct, frozen=True):
    """A request for the entries that a watcher has not received yet."""

    watcher: str
    selection: Selection
    bytes_max: int = 2 * MIB
    """Each process returns at least one entry."""
    is_last: bool = False

    def divided(self, parts: int) -> Poll:
        return msgspec.structs.replace(self, bytes_max=self.bytes_max // parts)


class Entry(NamedTuple):
    """One line of the trace."""

    ended_ms: int
    line: bytes


class Batch(msgspec.Struct, frozen=True):
    """The response to a poll."""

    entries: list[Entry] = []
    dropped: int = 0
    has_more: bool = False
    missing: dict[str, str] = {}
    """The reason for each node whose requests are not, or not all, included."""


def merged(batches: Iterable[Batch]) -> Batch:
    parts = list(batches)
    return Batch(
        sorted((entry for part in parts for entry in part.entries), key=lambda one: one.ended_ms),
        sum(part.dropped for part in parts),
        any(part.has_more for part in parts),
        {node: reason for part in parts for node, reason in part.missing.items()},
    )


class EntryQueue:
    """When it is full, it counts new entries instead of keeping them."""

    def __init__(self) -> None:
        self._entries: deque[Entry] = deque()
        self._bytes = 0
        self.dropped = 0

    @property
    def is_full(self) -> bool:
        return self._bytes >= QUEUE_BYTES_MAX

    def put(self, entry: Entry) -> None:
        if self.is_full:
            self.dropped += 1
        else:
            self._entries.append(entry)
            self._bytes += len(entry.line)

    def take(self, bytes_max: int) -> Batch:
        """Remove the oldest entries, and reset the count of dropped ones."""
        taken, bytes_left = [], self._bytes - bytes_max
        while self._entries and self._bytes >= bytes_left:
            taken.append(entry := self._entries.popleft())
            self._bytes -= len(entry.line)
        dropped, self.dropped = self.dropped, 0
        return Batch(taken, dropped, bool(self._entries))


class _Watcher(NamedTuple):
    selection: Selection
    queue: EntryQueue
    expiry: asyncio.TimerHandle


class LiveTrace:
    """The watchers of this process's requests."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.is_watched = False
        self.gather: Callable[[Poll], Awaitable[Batch]] = self._poll_alone
        """Polls the whole store. The composition root replaces it if there are other processes or nodes."""
        self._watchers: dict[str, _Watcher] = {}
        self._on_change: list[Callable[[], None]] = []

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call back whenever `is_watched` has changed."""
        self._on_change.append(callback)

    def queues(self, status: int, seconds: float, *, is_s3: bool) -> list[EntryQueue]:
        """Return the queues of the watchers that have selected such a request."""
        watchers = self._watchers.values()
        return [
            one.queue for one in watchers if one.selection.matches(status, seconds, is_s3=is_s3)
        ]

    def poll(self, request: Poll) -> Batch:
        """Return the entries of this process."""
        if request.is_last:
            self._remove(request.watcher)
            return Batch()
        if known := self._watchers.get(request.watcher):
            known.expiry.cancel()
        queue = known.queue if known else EntryQueue()
        expiry = asyncio.get_running_loop().call_later(LEASE_S, self._remove, request.watcher)
        self._watchers[request.watcher] = _Watcher(request.selection, queue, expiry)
        self._update()
        return queue.take(request.bytes_max)

    async def _poll_alone(self, request: Poll) -> Batch:
        return self.poll(request)

    def _remove(self, watcher: str) -> None:
        if known := self._watchers.pop(watcher, None):
            known.expiry.cancel()
            self._update()

    def _update(self) -> None:
        if self.is_watched != bool(self._watchers):
            self.is_watched = bool(self._watchers)
            for callback in self._on_change:
                callback()
