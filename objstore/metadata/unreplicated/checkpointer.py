"""Background WAL checkpoints that run during commits and leave only milliseconds of work for the writer.

A checkpoint copies megabytes and waits for the drive: about 0.1 seconds for 16 MiB. Commits need not wait for it, because SQLite
can copy committed pages while another connection writes. The writer has to pause only for the last pages, because the WAL
restarts only after it is fully checkpointed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from time import perf_counter
from typing import Final

import apsw

from objstore import machine
from objstore.machine import ThreadPool
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.file import FullAsSuch, descriptors_of

__all__ = ["Checkpointer"]

REST_PAGES: Final = 256
"""Left for a checkpoint that everybody waits for: 1 MiB."""


class Checkpointer:
    """Checkpoints one file on a connection and a thread of its own. Use from one event loop, but for `wait` and `close`."""

    def __init__(
        self,
        path: Path,
        wal: WalLimiter,
        stats: CatalogStats,
        *,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._path = path
        self._wal = wal
        self._stats = stats
        self._on_failure = on_failure
        self._thread = ThreadPool(1, f"catalog-checkpoint {path.parent.name}")
        self._connection: apsw.Connection | None = None
        self._descriptor = -1
        self._pages_done = 0
        self._is_paused = False
        self.is_running = False
        self.is_at_rest = False
        """Whether it has done what it can: the rest is for the writer, who calls `start_over` then."""

    def tend(self) -> bool:
        """See to a WAL that has grown; tell whether the writer has to do the rest. To be asked between two batches."""
        if not self._wal.is_due:
            if self.is_at_rest:
                self.start_over()
            return False
        if self.is_at_rest or self._wal.is_flooded:
            return True
        if not self.is_running:
            self.start()
        return False

    def start(self) -> None:
        """Begin to bring the WAL in."""
        self._is_paused = False
        self._run()

    def start_over(self) -> None:
        """Hear that the WAL begins anew, or that the writer has tried to bring in the rest."""
        self.is_at_rest = False
        self._pages_done = 0

    def wait(self) -> None:
        """Wait for what is under way, and let nothing follow before `start`. Not from the event loop."""
        self._is_paused = True
        self._thread.submit(int).result()

    def close(self) -> None:
        """Wait for what is under way, and close the connection. From any thread."""
        self._thread.shutdown()
        if self._connection is not None:
            self._connection.close()

    def _run(self) -> None:
        try:
            work = asyncio.get_running_loop().run_in_executor(self._thread, self._checkpoint)
        except RuntimeError:
            return  # closed meanwhile
        self.is_running = True
        work.add_done_callback(self._go_on)

    def _go_on(self, work: asyncio.Future[tuple[int, float]]) -> None:
        self.is_running = False
        if work.cancelled():
            return
        error = work.exception()
        if isinstance(error, Exception):
            self._on_failure(error)
            return
        before, (self._pages_done, took_s) = self._pages_done, work.result()
        self._stats.checkpoints += 1
        self._stats.checkpoint_s += took_s
        self._wal.note_brought_in(self._pages_done)
        left = self._wal.pages_count - self._pages_done
        # Without progress a reader is in the way, or the drive is full: the writer knows what to do.
        self.is_at_rest = self._pages_done <= before or left <= REST_PAGES
        if not self.is_at_rest and not self._is_paused:
            self._run()

    def _checkpoint(self) -> tuple[int, float]:
        """Copy what is committed; return how many pages of the WAL are in the file, and the seconds it took."""
        started = perf_counter()
        try:
            if self._connection is None:
                self._connection = self._open()
        except (apsw.Error, OSError):
            # No descriptor is left, say. The writer has a connection already.
            return 0, perf_counter() - started
        try:
            with FullAsSuch(self._connection):
                _, pages_done = self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        except (apsw.BusyError, apsw.FullError):
            pages_done = 0
        if pages_done > 0 and self._descriptor >= 0:
            # SQLite syncs the file only when nothing of the WAL is left; then everybody would wait for all of it.
            machine.sync_content(self._descriptor)
        return pages_done, perf_counter() - started

    def _open(self) -> apsw.Connection:
        others = descriptors_of(self._path)
        connection = open_catalog_reader(self._path)
        ours = [number for number in descriptors_of(self._path) if number not in others]
        self._descriptor = ours[0] if ours else -1
        return connection
