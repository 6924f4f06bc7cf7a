"""The length of a WAL, and how much of it is checkpointed."""

from __future__ import annotations

from typing import NamedTuple

import apsw

__all__ = ["WalFrames", "wal_frames"]


class WalFrames(NamedTuple):
    """Both counts are -1 if the database is not in WAL mode."""

    committed: int
    checkpointed: int


def wal_frames(connection: apsw.Connection) -> WalFrames:
    """Count the frames without a checkpoint. Raises `apsw.Error`."""
    # SQLite 3.51 rejects this mode in `sqlite3_wal_checkpoint_v2`, and accepts it only in the pragma.
    is_busy, committed, checkpointed = connection.execute("PRAGMA wal_checkpoint(NOOP)").get
    if is_busy:
        raise apsw.BusyError("the WAL index is locked")
    return WalFrames(committed, checkpointed)
