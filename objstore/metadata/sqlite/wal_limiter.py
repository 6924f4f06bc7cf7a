"""The WAL size limit of a catalog file, enforced by its writer thread between transactions.

A PASSIVE checkpoint runs when the WAL exceeds 16 MiB, or earlier if the drive needs long for its pages (`CheckpointSize`). A
complete one runs when the WAL exceeds 256 MiB or the writer is idle. If a reader or a full drive prevents a checkpoint, that is
not an error. A drive failure is raised.

Commits pause for a checkpoint of the usual size, which also keeps them from changing pages faster than the drive writes them.
A larger one runs in the background (`Checkpointer`) until little is left.

After a complete checkpoint (`restart`) the WAL keeps its disk blocks, so deletes can be written even if another program fills the
drive. `truncate` releases those blocks, unless the drive is full. If the drive is too full to checkpoint the WAL, `free_space`
releases the space that the `BallastFile` reserves. That file grows with the WAL, so that its space suffices for the checkpoint.

Free pages are returned to the filesystem in short steps (`FreePages`), each after a complete checkpoint. A step runs when
the writer is idle. Under load, 8 MiB of free pages make checkpoints due, at intervals that leave 80% of the time to commits.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from time import monotonic
from typing import Final

import apsw

from objstore.metadata.sqlite.checkpoint_size import CheckpointSize
from objstore.metadata.sqlite.checkpointer import Checkpoint, Checkpointer
from objstore.model.limits import MIB
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BALLAST_BYTES, BallastFile
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.full_errors import FullErrorTranslator
from objstore.sqlite.opening import wal_size_bytes
from objstore.sqlite.page_watch import watched
from objstore.sqlite.wal_frames import wal_frames

__all__ = ["WalLimiter"]

CHECKPOINT_BYTES: Final = 16 * MIB
CHECKPOINT_STEP_BYTES: Final = 4 * MIB
"""The minimum growth of the WAL between one PASSIVE checkpoint and the next."""
TRUNCATE_BYTES: Final = 256 * MIB
LONG_FACTOR: Final = 16
"""The multiple of the usual size from which a checkpoint takes many seconds."""
REMAINDER_BYTES: Final = MIB
"""The most that a writer with `overlaps` checkpoints itself on a fast drive."""
BUSY_BALLAST_BYTES: Final = 2 * CHECKPOINT_BYTES
"""The target size of the ballast file (reserved disk space) once the WAL has exceeded 4 MiB.

It is enough for one checkpoint of new pages, and for the deletes after it.
"""
IDLE_S: Final = 0.5
"""How long the catalog writer must be idle before it checkpoints the whole WAL."""
_IDLE_FACTOR: Final = 50
_SLOW_IDLE_S_MAX: Final = 5.0
"""The wait grows to `_IDLE_FACTOR` times the duration of the last idle checkpoint, up to this limit.

A checkpoint costs about 10 seeks, which a hard disk would otherwise spend after nearly every large upload.
"""
RECLAIM_PAUSE_S: Final = 0.25
RECLAIM_PAUSE_FACTOR: Final = 4
"""Under load, the pause after a step of reclamation is this many times the step's duration, and at least `RECLAIM_PAUSE_S`."""


class WalLimiter:
    """Bounds the size of a WAL by running checkpoints. Only the current owner of the write connection may use it."""

    def __init__(
        self,
        connection: apsw.Connection,
        stats: CatalogStats,
        ballast: BallastFile,
        free_pages: FreePages,
        *,
        overlaps: bool = False,
    ) -> None:
        """With `overlaps`, the checkpoints of 16 MiB run in the background too, so that commits pause for only milliseconds."""
        self._connection = connection
        self._full_errors = FullErrorTranslator(connection, is_checkpoint=True)
        self._stats = stats
        self._ballast = ballast
        self._free_pages = free_pages
        self._page_bytes: int = connection.pragma("page_size")
        self._pages: int = wal_size_bytes(connection) // self._page_bytes
        self._due_bytes = CHECKPOINT_BYTES
        self._overlaps = overlaps
        self._background = Checkpointer(Path(connection.filename))
        self._size = CheckpointSize(self._page_bytes)
        # The frames of an earlier process may all lie at random places.
        self._size.add(read_count=self._pages, written_count=self._pages)
        self._look_at_s = 0.0
        self._slow_idle_s = self._last_s = 0.0
        self._has_backlog = False
        self.is_checkpointed = True
        """Whether the WAL is fully checkpointed, so that the next commit can write from the start of the WAL file again."""
        connection.set_wal_hook(watched(connection, self._on_wal))

    @property
    def is_empty(self) -> bool:
        """Whether the WAL has been restarted or truncated and has no new frames."""
        return self._pages == 0

    @property
    def _is_oversized(self) -> bool:
        """Whether the WAL is so large that it must be truncated, although truncation blocks writes."""
        return self._pages * self._page_bytes > TRUNCATE_BYTES

    @property
    def _is_due(self) -> bool:
        """Whether a checkpoint should run, because the WAL has grown enough or free pages are waiting."""
        wal_bytes = self._pages * self._page_bytes
        if wal_bytes < CHECKPOINT_BYTES:
            self._due_bytes = CHECKPOINT_BYTES
        is_large = wal_bytes >= min(self._due_bytes, TRUNCATE_BYTES)
        return is_large or self._has_backlog or self._size.is_due

    @property
    def wait_s(self) -> float | None:
        """Seconds after which an idle writer should run maintenance, or None if there is nothing to do."""
        if self._free_pages.is_due:
            return IDLE_S
        return self._ballast.wait_s if self.is_empty else max(IDLE_S, self._slow_idle_s)

    @property
    def page_s(self) -> float:
        """The measured time that a checkpoint needs for a page at a random place; 0 if unknown."""
        return self._size.page_s

    @property
    def growth_bytes(self) -> int:
        """The most that a checkpoint can grow the database file: the WAL's size minus the file's free pages. Can be negative."""
        return self._pages * self._page_bytes - self._free_pages.reclaimable_bytes

    def maintain(self, has_writes: Callable[[], bool], *, truncates: bool = False) -> None:
        """Checkpoint the WAL, return free pages to the filesystem and reallocate the ballast file. Raises `apsw.Error`.

        The writer calls this when it is idle. The release of free pages stops early if `has_writes` reports a waiting write.
        """
        if self._background.is_running:
            return
        self._collect()
        if self._size.is_excessive and self._background.is_available:
            self._background.start()
            return
        if truncates:
            self.truncate()
        if self.restart():
            self._slow_idle_s = min(_IDLE_FACTOR * self._last_s, _SLOW_IDLE_S_MAX)
        self.reclaim(has_writes)
        self._ballast.allocate_if_due()

    def reclaim(self, has_writes: Callable[[], bool]) -> None:
        """Return free pages to the filesystem, if the WAL is fully checkpointed. Raises `apsw.Error`."""
        self._has_backlog = False
        is_complete = self.is_empty or self.is_checkpointed
        if is_complete and self._reset(apsw.SQLITE_CHECKPOINT_RESTART) and self.is_checkpointed:
            self._free_pages.reclaim(has_writes)

    def look_for_free_pages(self) -> None:
        """Make a checkpoint due if many free pages still have their blocks. Call it after commits. Raises `apsw.Error`."""
        if (now := monotonic()) >= self._look_at_s:
            self._look_at_s = now + RECLAIM_PAUSE_S
            self._has_backlog = self._free_pages.has_backlog()

    def advance(self) -> bool:
        """Start a background checkpoint if one is due. Call it between commits; it does not block. Raises `apsw.Error`.

        Return True if the writer must instead pause its commits and call `checkpoint`.
        """
        if self._background.is_running:
            return self._must_pause
        last = self._collect()
        if last is not None and last.done <= last.done_before:  # A reader blocks it.
            self._postpone()
        if not self._is_due:
            return False
        if self._must_pause or not self._background.is_available or not self._goes_on(last):
            return True
        self._background.start()
        return False

    @property
    def _must_pause(self) -> bool:
        """Whether the WAL may not grow any more. A checkpoint of many seconds gets further room to finish in the background."""
        is_long = self._size.load > LONG_FACTOR * self._size.limit
        return self._pages * self._page_bytes > TRUNCATE_BYTES * (2 if is_long else 1)

    def _goes_on(self, last: Checkpoint | None) -> bool:
        """Return whether commits continue during the checkpoint that is due. `last` has just ended in the background."""
        if self._size.is_excessive:
            return True
        if not self._overlaps or self._size.is_due:
            return False
        if last is None:
            return True
        left_count = self._pages - last.done
        return REMAINDER_BYTES // self._page_bytes < left_count < last.done - last.done_before

    def checkpoint_if_due(self, has_writes: Callable[[], bool]) -> None:
        """Do all that is due after a commit, for a writer whose thread may block. Raises `apsw.Error`."""
        self.look_for_free_pages()
        if self.advance():
            self.checkpoint(has_writes)

    def checkpoint(self, has_writes: Callable[[], bool]) -> None:
        """Run a checkpoint while commits pause, then reclaim free pages. Raises `apsw.Error`."""
        started = monotonic()
        if self._is_oversized:
            self.truncate()
        else:
            self._checkpoint(apsw.SQLITE_CHECKPOINT_PASSIVE)
            self._postpone()
        self.reclaim(has_writes)
        now = monotonic()
        self._look_at_s = now + max(RECLAIM_PAUSE_S, RECLAIM_PAUSE_FACTOR * (now - started))

    def _postpone(self) -> None:
        wal_bytes = self._pages * self._page_bytes
        self._due_bytes = max(CHECKPOINT_BYTES, wal_bytes + CHECKPOINT_STEP_BYTES)
        self._has_backlog = False

    def truncate(self) -> None:
        """Checkpoint the whole WAL and truncate it, unless a reader blocks that. Raises `apsw.Error`.

        On a full drive only a WAL above 256 MiB is truncated, because another program could take space that later commits need.
        """
        keeps = self._ballast.is_short and not self._is_oversized
        self._reset(apsw.SQLITE_CHECKPOINT_RESTART if keeps else apsw.SQLITE_CHECKPOINT_TRUNCATE)

    def restart(self) -> bool:
        """Checkpoint the whole WAL, so that later commits reuse its disk space. Raises `apsw.Error`.

        Return False if the WAL is empty, or if a reader or a full drive prevents the checkpoint.
        """
        return not self.is_empty and self._reset(apsw.SQLITE_CHECKPOINT_RESTART)

    def free_space(self) -> bool:
        """Make space on a full drive by checkpointing the WAL or, if that fails, by shrinking the ballast file (reserved space).

        Return True if either step worked, so that the caller should retry the failed write. Raises `apsw.Error`.
        """
        if self.restart():
            return True
        if not self._ballast.release():
            return False
        self.restart()
        return True

    def close(self) -> None:
        """Wait for a background checkpoint. Call this before the write connection is closed."""
        self._background.close()

    def _reset(self, mode: int) -> bool:
        if not self._checkpoint(mode):
            return False
        self._pages = 0
        self._stats.wal_bytes = 0
        self._due_bytes = CHECKPOINT_BYTES
        return True

    def _checkpoint(self, mode: int) -> bool:
        self._collect()
        started = monotonic()
        try:
            with self._full_errors:
                done_before = wal_frames(self._connection).checkpointed
                pages_count, done = self._connection.wal_checkpoint(mode=mode)
        except (apsw.BusyError, apsw.FullError):
            self._size.record(0.0, 0.0)
            return False
        finally:
            self._stats.checkpoints += 1
        self.is_checkpointed = done == pages_count
        if done_before < done < pages_count and self._size.is_due:
            self._background.sync()
        self._record(Checkpoint(done_before, done, monotonic() - started), pages_count)
        return True

    def _collect(self) -> Checkpoint | None:
        last = self._background.collect()
        if last is not None:
            self._stats.checkpoints += 1
            self._record(last, self._pages)
        return last

    def _record(self, last: Checkpoint, pages_count: int) -> None:
        # The WAL can have restarted since a background checkpoint, if that was complete.
        left_count = max(0, pages_count - last.done)
        written_count = max(0, last.done - last.done_before)
        share = written_count / (written_count + left_count) if left_count else 1.0
        self._size.record(share, last.seconds)
        self._last_s = last.seconds

    def _on_wal(self, connection: apsw.Connection, _database: str, pages_count: int) -> int:
        added_count = pages_count - self._pages if pages_count > self._pages else pages_count
        misses_count, _ = connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS, reset=True)
        self._size.add(read_count=misses_count, written_count=added_count)
        self._pages = pages_count
        self.is_checkpointed = False
        self._stats.wal_bytes = wal_bytes = pages_count * self._page_bytes
        if wal_bytes > BALLAST_BYTES // 2:
            self._ballast.enlarge(BUSY_BALLAST_BYTES)
        return apsw.SQLITE_OK
