"""The control store of a standalone node with one or two directories, in a single SQLite file.

Guarantees
    * A write returns after its fsync. An I/O error takes the store out of service and calls `on_fatal`, because the outcome
      is unknown until a restart.
    * A watch can start at any of the last `HISTORY_COUNT` revisions, or fewer if the values are large. For an older revision it
      raises `HistoryForgotten`, and the caller lists the items again.
    * Every read verifies the checksums of the items that it returns.

One process owns the file. Writes run in order on a dedicated thread. Reads take microseconds and run on the event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Final, Self

import apsw

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import Change, Item, check_value
from objstore.cluster.control.writer import ControlWriter
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.operating_system.machine import ThreadPool

__all__ = ["CONTROL_FILE_NAME", "SqliteControlStore"]

CONTROL_FILE_NAME: Final = "control.sqlite"
HISTORY_COUNT: Final = 100_000


class SqliteControlStore:
    """`ControlStore` in one file. Use it as an async context manager, which closes the file."""

    @classmethod
    def open(
        cls, path: Path, *, on_fatal: Callable[[Exception], None] | None = None
    ) -> SqliteControlStore:
        return cls(path, on_fatal=on_fatal)

    def __init__(self, path: Path, *, on_fatal: Callable[[Exception], None] | None) -> None:
        """Open the file. `on_fatal` is called once if a write fails with an unknown outcome.

        With None, only the callers learn of the failure: that write and all later calls raise an error.
        """
        self._drive = str(path.parent)
        self._on_fatal = on_fatal
        self._failure: Exception | None = None
        self._writer = ControlWriter(path, history_count=HISTORY_COUNT)
        self._reader = ControlReader(path)
        self._thread = ThreadPool(max_workers=1, thread_name_prefix="control-writer")
        self._changed = asyncio.Event()
        self._writes_started = 0
        self._writes_finished = 0
        self._publish: Callable[[int], None] | None = None
        """Set by `publish_to`. None until then, and always on a node without worker processes."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Wait for writes in flight, then close the file."""
        await asyncio.to_thread(self._thread.shutdown)
        self._reader.close()
        self._writer.close(checkpoint=self._failure is None)

    def publish_to(self, publish: Callable[[int], None]) -> None:
        """Call `publish` with `generation`, the number that invalidates caches, now and whenever it changes."""
        self._publish = publish
        publish(self.generation)

    @property
    def generation(self) -> int:
        """A number that changes with every write, to invalidate caches. It is 0 (do not cache) while a write is in flight.

        Caching is off during a write because readers can see the commit before the event loop updates this number. The old number
        would make stale cache entries look current.
        """
        is_settled = self._writes_started == self._writes_finished and self._failure is None
        return self._writes_finished + 1 if is_settled else 0

    async def revision(self) -> int:
        self._check_service()
        return self._reader.revision()

    async def get(self, key: str) -> Item | None:
        self._check_service()
        return self._reader.get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        self._check_service()
        return self._reader.list(prefix, after=after, limit=limit)

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        check_value(value)
        return await self._write(key, value, expected_revision)

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        return await self._write(key, None, expected_revision) is not None

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        revision = after_revision
        while True:
            self._check_service()
            changed = self._changed  # Taken first, so that a change during the read sets it.
            changes = self._reader.changes(prefix, after_revision=revision)
            for change in changes:
                revision = change.revision
                yield change
            if not changes:
                await changed.wait()

    def _check_service(self) -> None:
        if self._failure is not None:
            raise DriveUnavailable("the control store is out of service", drive=self._drive)

    async def _write(self, key: str, value: bytes | None, expected: int | None) -> int | None:
        """Put an item, or delete it if `value` is None. Return the new revision, or None if nothing changed."""

        def change() -> int | None:
            current = self._writer.revision_of(key)
            if expected not in {None, current} or (value is None and not current):
                return None
            revision = self._writer.revision() + 1
            self._writer.append([Change(key, value, revision)])
            return revision

        self._check_service()
        self._writes_started += 1
        self._publish_generation()
        future = asyncio.get_running_loop().run_in_executor(self._thread, self._transact, change)
        # A callback, so that watches also wake if the caller is cancelled.
        future.add_done_callback(self._wake)
        # Unlike `await future`, this lets the callback run first even if the thread has already finished.
        await asyncio.wait([future])
        return future.result()

    def _transact(self, change: Callable[[], int | None]) -> int | None:
        self._check_service()
        try:
            return self._writer.transact(change)
        except apsw.FullError as error:
            raise StorageFull("the control store's drive is full") from error
        except Exception as error:
            self._failure = error
            raise DriveUnavailable("the outcome is unknown", drive=self._drive) from error

    def _wake(self, future: asyncio.Future[int | None]) -> None:
        self._writes_finished += 1
        self._publish_generation()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()
        if not future.cancelled() and future.exception() is not None and self._failure is not None:
            on_fatal = self._on_fatal
            self._on_fatal = None  # Only the first failure is reported.
            if on_fatal is not None:
                on_fatal(self._failure)

    def _publish_generation(self) -> None:
        if self._publish is not None:
            self._publish(self.generation)
