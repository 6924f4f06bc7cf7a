"""WAL checkpoints on a background thread and connection, while the writer continues to commit.

SQLite can copy committed pages while another connection writes. The writer has to pause only for the last pages, because the WAL
restarts only after it is fully checkpointed. `WalLimiter` decides which checkpoints run here.
"""

from __future__ import annotations

import threading
from concurrent.futures import Future
from pathlib import Path
from time import monotonic
from typing import NamedTuple

import apsw

from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.operating_system import machine
from objstore.sqlite.full_errors import FullErrorTranslator
from objstore.sqlite.opening import descriptors_of
from objstore.sqlite.wal_frames import wal_frames

__all__ = ["Checkpoint", "Checkpointer"]


class Checkpoint(NamedTuple):
    """The WAL frames that were in the database file before and after a checkpoint, and its duration."""

    done_before: int
    done: int
    seconds: float


class Checkpointer:
    """Runs one background checkpoint at a time. Only the current owner of the write connection may use it."""

    def __init__(self, path: Path) -> None:
        """The write connection must be open. SQLite keeps all descriptors of the file for as long as that."""
        self._path = path
        self._connection: apsw.Connection | None = None
        self._descriptor = next(iter(descriptors_of(path)), -1)
        self._result: Future[Checkpoint | None] | None = None
        self._is_safe = not machine.reports_errors_at_sync(path.parent)
        """A quota error at a sync could lose a partial checkpoint's pages (`objstore.sqlite.full_errors`)."""
        self._could_start = True

    @property
    def is_available(self) -> bool:
        return self._is_safe and self._could_start

    @property
    def is_running(self) -> bool:
        return self._result is not None and not self._result.done()

    def start(self) -> None:
        """Start a checkpoint. The result of the last one must have been collected."""
        result: Future[Checkpoint | None] = Future()
        name = f"catalog-checkpoint {self._path.parent.name}"
        self._result = result
        try:
            threading.Thread(target=self._run, args=(result,), name=name, daemon=True).start()
        except RuntimeError:  # The limit of processes allows no further thread.
            result.set_result(None)

    def collect(self) -> Checkpoint | None:
        """Wait for the checkpoint that was started, if any, and return its result. Raises `apsw.Error`.

        No other checkpoint may run before this call, because it would restart the WAL although a sync has failed.
        """
        if self._result is None:
            self._could_start = True
            return None
        checkpoint = self._result.result()
        self._result, self._could_start = None, checkpoint is not None
        return checkpoint

    def sync(self) -> None:
        """Write a partial checkpoint's pages to the drive. SQLite would leave them all to the next complete one."""
        if self._is_safe and self._descriptor >= 0:
            try:
                machine.sync_content(self._descriptor)
            except OSError as error:
                raise apsw.IOError(f"the catalog could not be synced: {error}") from error

    def close(self) -> None:
        """Wait until a running checkpoint ends, and close the connection."""
        if self._result is not None:
            self._result.exception()
        if self._connection is not None:
            self._connection.close()

    def _run(self, result: Future[Checkpoint | None]) -> None:
        try:
            result.set_result(self._checkpoint())
        except Exception as error:  # noqa: BLE001 - `collect` raises it
            result.set_exception(error)

    def _checkpoint(self) -> Checkpoint | None:
        try:
            connection = self._connection = self._connection or open_catalog_reader(self._path)
        except (apsw.Error, OSError):
            # For example, no file descriptor is left. The writer can still checkpoint on its own connection.
            return None
        started = monotonic()
        try:
            with FullErrorTranslator(connection, is_checkpoint=True):
                done_before = wal_frames(connection).checkpointed
                _, done = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        except (apsw.BusyError, apsw.FullError):
            return None
        if done > done_before:
            self.sync()
        return Checkpoint(done_before, done, monotonic() - started)
