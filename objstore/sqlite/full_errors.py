"""SQLite's errors on a full drive, sorted into those that a caller may retry and those that need a recovery of the file.

A network filesystem can report a quota only at the sync, and then drops the unsynced writes. On such a filesystem, the writers
sync every commit and run their own checkpoints. So a failed sync loses only the step that failed:

* The frames of a failed commit are cut off the WAL. Otherwise a recovery could find a commit that was reported as rejected.
* SQLite repeats a failed checkpoint. The exception is one that continues a partial checkpoint, whose pages SQLite did not sync.
"""

from __future__ import annotations

import os
from pathlib import Path
from types import TracebackType
from typing import Final

import apsw

from objstore.operating_system import machine
from objstore.operating_system.free_space import NO_ROOM, note_exhausted
from objstore.sqlite.wal_frames import wal_frames

__all__ = ["FullAtSyncError", "FullErrorTranslator"]

_SYNC_ERRORS: Final = (apsw.SQLITE_IOERR_FSYNC, apsw.SQLITE_IOERR_DIR_FSYNC)
_WAL_HEADER_BYTES: Final = 32
_FRAME_HEADER_BYTES: Final = 24


class FullAtSyncError(apsw.IOError):
    """A sync ran out of space. The drive is intact, but earlier writes may be lost, so the file needs recovery."""


class FullErrorTranslator:
    """Context manager that converts SQLite I/O errors caused by lack of space to `apsw.FullError`, which is safe to retry.

    It is needed because SQLite reports an I/O error, not a full disk, if a quota is reached or the WAL index cannot grow.
    """

    def __init__(self, connection: apsw.Connection, *, is_checkpoint: bool = False) -> None:
        self._connection = connection
        self._is_checkpoint = is_checkpoint

    def __enter__(self) -> None:
        pass

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        if isinstance(error, apsw.FullError):
            note_exhausted(Path(self._connection.filename).parent)
        elif isinstance(error, apsw.IOError | apsw.CantOpenError) and self._is_out_of_space(error):
            directory = Path(self._connection.filename).parent
            note_exhausted(directory)
            is_intact = getattr(error, "extendedresult", 0) not in _SYNC_ERRORS or (
                machine.reports_errors_at_sync(directory) and self._undo()
            )
            kind = apsw.FullError if is_intact else FullAtSyncError
            raise kind(f"not enough free space: {error}") from error

    def _is_out_of_space(self, error: apsw.Error) -> bool:
        kind = getattr(error, "extendedresult", 0)
        return kind == apsw.SQLITE_IOERR_SHMSIZE or self._connection.system_errno in NO_ROOM

    def _undo(self) -> bool:
        """Durably return to the last commit after a failed sync. Return False if that is not possible."""
        connection = self._connection
        try:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            frames, checkpointed = wal_frames(connection)
            if self._is_checkpoint or frames < 0:
                return checkpointed == 0
            frame_bytes = _FRAME_HEADER_BYTES + connection.pragma("page_size")
            end = _WAL_HEADER_BYTES + frames * frame_bytes if frames else 0
            # SQLite holds no lock on the WAL file, so closing this descriptor drops none.
            with Path(connection.filename_wal).open("r+b", buffering=0) as wal:
                if wal.seek(0, os.SEEK_END) < end:
                    return False
                wal.truncate(end)
                machine.sync_content(wal.fileno())
        except (apsw.Error, OSError):
            return False
        return True
