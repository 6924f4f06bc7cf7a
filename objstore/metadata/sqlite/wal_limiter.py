"""The WAL size limit of a catalog file, enforced by its writer thread between transactions.

A PASSIVE checkpoint runs when the WAL exceeds 16 MiB. A complete one runs when the WAL exceeds 256 MiB or the writer is idle. If
a reader or a full drive prevents a checkpoint, that is not an error. A drive failure is raised.

After a complete checkpoint (`restart`) the WAL keeps its disk blocks, so deletes can be written even if another program fills the
drive. `truncate` releases those blocks, unless the drive is full. If the drive is too full to checkpoint the WAL, `free_space`
releases the space that the `BallastFile` reserves. That file grows with the WAL, so that its space suffices for the checkpoint.

Free pages are returned to the filesystem in short steps (`FreePages`), each after a complete checkpoint. A step runs when
the writer is idle. Under load, 8 MiB of free pages make checkpoints due, at intervals that leave 80% of the time to commits.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import Final

import apsw

from objstore.model.limits import MIB
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BALLAST_BYTES, BallastFile
from objstore.sqlite.file import wal_size_bytes
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.full_errors import FullErrorTranslator

__all__ = ["WalLimiter"]

CHECKPOINT_BYTES: Final = 16 * MIB
CHECKPOINT_STEP_BYTES: Final = 4 * MIB
"""The minimum growth of the WAL between one PASSIVE checkpoint and the next."""
TRUNCATE_BYTES: Final = 256 * MIB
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
    """Bounds the size of a WAL by running checkpoints on the writer's connection."""

    def __init__(
        self,
        connection: apsw.Connection,
        stats: CatalogStats,
        ballast: BallastFile,
        free_pages: FreePages,
    ) -> None:
        self._connection = connection
        self._full_errors = FullErrorTranslator(connection, is_checkpoint=True)
        self._stats = stats
        self._ballast = ballast
        self._free_pages = free_pages
        self._page_bytes: int = connection.pragma("page_size")
        self._pages: int = wal_size_bytes(connection) // self._page_bytes
        self._due_bytes = CHECKPOINT_BYTES
        self._look_at_s = 0.0
        self._slow_idle_s = 0.0
        self._has_backlog = False
        self.is_checkpointed = True
        """Whether the WAL is fully checkpointed, so that the next commit can write from the start of the WAL file again."""
        connection.set_wal_hook(self._on_wal)

    @property
    def is_empty(self) -> bool:
        """Whether the WAL has been restarted or truncated and has no new frames."""
        return self._pages == 0

    @property
    def pages_count(self) -> int:
        """Number of frames in the WAL since its last restart."""
        return self._pages

    def record_checkpointed(self, pages_count: int) -> None:
        """Mark the WAL as fully checkpointed if it has exactly the `pages_count` frames that another connection checkpointed."""
        if pages_count == self._pages:
            self.is_checkpointed = True

    @property
    def is_oversized(self) -> bool:
        """Whether the WAL is so large that it must be truncated, although truncation blocks writes."""
        return self._pages * self._page_bytes > TRUNCATE_BYTES

    @property
    def is_due(self) -> bool:
        """Whether `checkpoint_if_due` will run a checkpoint, because the WAL has grown enough or free pages are waiting."""
        wal_bytes = self._pages * self._page_bytes
        if wal_bytes < CHECKPOINT_BYTES:
            self._due_bytes = CHECKPOINT_BYTES
        return self._has_backlog or wal_bytes >= min(self._due_bytes, TRUNCATE_BYTES)

    @property
    def wait_s(self) -> float | None:
        """Seconds after which an idle writer should run maintenance, or None if there is nothing to do."""
        if self._free_pages.is_due:
            return IDLE_S
        return self._ballast.wait_s if self.is_empty else max(IDLE_S, self._slow_idle_s)

    @property
    def growth_bytes(self) -> int:
        """The most that a checkpoint can grow the database file: the WAL's size minus the file's free pages. Can be negative."""
        return self._pages * self._page_bytes - self._free_pages.reclaimable_bytes

    def maintain(self, has_writes: Callable[[], bool]) -> None:
        """Checkpoint the WAL, return free pages to the filesystem and reallocate the ballast file. Raises `apsw.Error`.

        The writer calls this when it is idle. The release of free pages stops early if `has_writes` reports a waiting write.
        """
        started = monotonic()
        if self.restart():
            self._slow_idle_s = min(_IDLE_FACTOR * (monotonic() - started), _SLOW_IDLE_S_MAX)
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

    def checkpoint_if_due(self, has_writes: Callable[[], bool]) -> None:
        """Run a checkpoint if one is due, then reclaim free pages. Raises `apsw.Error`."""
        self.look_for_free_pages()
        if not self.is_due:
            return
        wal_bytes, started = self._pages * self._page_bytes, monotonic()
        if self.is_oversized:
            self.truncate()
        else:
            self._checkpoint(apsw.SQLITE_CHECKPOINT_PASSIVE)
            self._due_bytes = max(CHECKPOINT_BYTES, wal_bytes + CHECKPOINT_STEP_BYTES)
        self.reclaim(has_writes)
        now = monotonic()
        self._look_at_s = now + max(RECLAIM_PAUSE_S, RECLAIM_PAUSE_FACTOR * (now - started))

    def truncate(self) -> None:
        """Checkpoint the whole WAL and truncate it, unless a reader blocks that. Raises `apsw.Error`.

        On a full drive only a WAL above 256 MiB is truncated, because another program could take space that later commits need.
        """
        keeps = self._ballast.is_short and not self.is_oversized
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

    def _reset(self, mode: int) -> bool:
        if not self._checkpoint(mode):
            return False
        self._pages = 0
        self._stats.wal_bytes = 0
        self._due_bytes = CHECKPOINT_BYTES
        return True

    def _checkpoint(self, mode: int) -> bool:
        try:
            with self._full_errors:
                pages_count, pages_done = self._connection.wal_checkpoint(mode=mode)
            self.is_checkpointed = pages_count == pages_done
        except (apsw.BusyError, apsw.FullError):
            return False
        finally:
            self._stats.checkpoints += 1
        return True

    def _on_wal(self, _connection: apsw.Connection, _database: str, pages_count: int) -> int:
        self._pages = pages_count
        self.is_checkpointed = False
        self._stats.wal_bytes = wal_bytes = pages_count * self._page_bytes
        if wal_bytes > BALLAST_BYTES // 2:
            self._ballast.enlarge(BUSY_BALLAST_BYTES)
        return apsw.SQLITE_OK
