"""WAL checkpoints that run in the background while commits continue, so that the writer pauses for only milliseconds.

A checkpoint copies megabytes and waits for the drive: about 0.1 seconds for 16 MiB. Commits need not wait for it, because SQLite
can copy committed pages while another connection writes. The writer has to pause only for the last pages, because the WAL
restarts only after it is fully checkpointed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

import apsw

from objstore import machine
from objstore.machine import ThreadPool
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.file import descriptors_of
from objstore.sqlite.full_errors import FullErrorTranslator

__all__ = ["Checkpointer"]

REMAINDER_PAGES: Final = 256
"""The WAL backlog, in pages (1 MiB), at which background checkpoints stop. The writer checkpoints these last pages itself."""


class Checkpointer:
    """Runs a catalog file's WAL checkpoints on a background thread. All methods but `wait` and `close` require the event loop."""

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
        self._is_disabled = machine.reports_errors_at_sync(path.parent)
        """A quota error at a sync could lose a partial checkpoint's pages (`objstore.sqlite.full_errors`)."""
        self.is_running = False
        self.is_finished = False
        """True once background checkpoints have nearly caught up or are stalled.

        The writer then checkpoints the rest itself, and calls `reset`.
        """

    def advance(self) -> bool:
        """Start a background WAL checkpoint if one is due. The writer calls this between commits.

        Return True if the writer must instead pause its commits and run a checkpoint itself.
        """
        if not self._wal.is_due:
            if self.is_finished:
                self.reset()
            return False
        if self._is_disabled or self.is_finished or self._wal.is_oversized:
            return True
        if not self.is_running:
            self.start()
        return False

    def start(self) -> None:
        self._is_paused = False
        self._run()

    def reset(self) -> None:
        """Reset the checkpoint progress, after the WAL has restarted or the writer has run its own blocking checkpoint."""
        self.is_finished = False
        self._pages_done = 0

    def wait(self) -> None:
        """Block the calling thread until a running checkpoint ends. No further checkpoint runs until `start()` is called."""
        self._is_paused = True
        self._thread.submit(int).result()

    def close(self) -> None:
        """Block until a running checkpoint ends, and close the connection. Any thread may call it."""
        self._thread.shutdown()
        if self._connection is not None:
            self._connection.close()

    def _run(self) -> None:
        try:
            work = asyncio.get_running_loop().run_in_executor(self._thread, self._checkpoint)
        except RuntimeError:
            return  # the thread pool has been shut down
        self.is_running = True
        work.add_done_callback(self._on_done)

    def _on_done(self, work: asyncio.Future[int]) -> None:
        self.is_running = False
        if work.cancelled():
            return
        error = work.exception()
        if isinstance(error, Exception):
            self._on_failure(error)
            return
        before, self._pages_done = self._pages_done, work.result()
        self._stats.checkpoints += 1
        self._wal.record_checkpointed(self._pages_done)
        left = self._wal.pages_count - self._pages_done
        # No progress means a blocking reader or a full drive. The writer handles both.
        self.is_finished = self._pages_done <= before or left <= REMAINDER_PAGES
        if not self.is_finished and not self._is_paused:
            self._run()

    def _checkpoint(self) -> int:
        """Run a PASSIVE checkpoint. Return the number of WAL pages that are now in the database file."""
        try:
            if self._connection is None:
                self._connection = self._open()
        except (apsw.Error, OSError):
            # For example, no file descriptor is left. The writer can still checkpoint on its own connection.
            return 0
        try:
            with FullErrorTranslator(self._connection, is_checkpoint=True):
                _, pages_done = self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        except (apsw.BusyError, apsw.FullError):
            pages_done = 0
        if pages_done > 0 and self._descriptor >= 0:
            # SQLite syncs the file only in a complete checkpoint. Without this sync, commits would then wait for all pages.
            machine.sync_content(self._descriptor)
        return pages_done

    def _open(self) -> apsw.Connection:
        others = descriptors_of(self._path)
        connection = open_catalog_reader(self._path)
        opened = [number for number in descriptors_of(self._path) if number not in others]
        self._descriptor = (opened or others or [-1])[0]  # SQLite can reuse a descriptor.
        return connection
