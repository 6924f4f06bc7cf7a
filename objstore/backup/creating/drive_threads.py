"""One thread for each drive, so that a backup reads all drives at once, and each of them one file at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

from objstore.model.names import DriveId
from objstore.storage.format import ShardId

__all__ = ["DriveThreads"]

_BATCH: Final = 32
_QUEUED_BATCHES_MAX: Final = 8


class DriveThreads:
    """Calls `work` for each shard on the thread of its drive. `add` and `wait` raise the errors of `work`."""

    def __init__(
        self,
        drives: Iterable[DriveId],
        work: Callable[[DriveId, ShardId, int], None],
        on_progress: Callable[[], None],
    ) -> None:
        self._work = work
        self._on_progress = on_progress
        self._threads = {drive: ThreadPoolExecutor(1) for drive in drives}
        self._batches: dict[DriveId, list[tuple[ShardId, int]]] = {d: [] for d in self._threads}
        self._queued: dict[DriveId, deque[Future[None]]] = {d: deque() for d in self._threads}
        self._is_closed = False

    def add(self, drive: DriveId, shard_id: ShardId, payload_bytes: int) -> None:
        """Queue a shard. Blocks while the drive's queue is full."""
        self._batches[drive].append((shard_id, payload_bytes))
        if len(self._batches[drive]) == _BATCH:
            self._submit(drive)
            self._shorten(drive, _QUEUED_BATCHES_MAX)

    def wait(self) -> None:
        for drive in self._threads:
            self._submit(drive)
        for drive in self._threads:
            self._shorten(drive, 0)

    def close(self) -> None:
        """Drop the queued shards, and wait for those in flight."""
        self._is_closed = True
        for thread in self._threads.values():
            thread.shutdown()

    def _submit(self, drive: DriveId) -> None:
        batch, self._batches[drive] = self._batches[drive], []
        self._queued[drive].append(self._threads[drive].submit(self._run, drive, batch))

    def _shorten(self, drive: DriveId, length: int) -> None:
        while len(self._queued[drive]) > length:
            self._queued[drive].popleft().result()
            self._on_progress()

    def _run(self, drive: DriveId, batch: list[tuple[ShardId, int]]) -> None:
        for shard_id, payload_bytes in batch:
            if not self._is_closed:
                self._work(drive, shard_id, payload_bytes)
