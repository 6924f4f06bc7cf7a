"""Preparation of a restored store, so that its first start deletes nothing and contacts no other system."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path

import apsw

from objstore.backup.restoring.catalog_move import run_blocking
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.replica import TERM_KEY
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.jobs.pauses import pause_all
from objstore.model.errors import Corrupt, ObjstoreError
from objstore.model.startup import StartupError
from objstore.service.pitr.records import RestoreRecords

__all__ = ["pause_restored_store"]


def pause_restored_store(directories: Iterable[Path]) -> None:
    """Pause the jobs, and cancel unfinished point-in-time restores; blocks. Raises `StartupError`.

    The server starts from the replica of the control store with the highest rank. Replicas of that rank get identical changes.
    A lagging replica gets only the pause, so that it cannot overtake them.
    """
    ranks = {}
    for path in (directory / CONTROL_FILE_NAME for directory in directories):
        with suppress(ObjstoreError, apsw.Error), closing(ControlReader(path)) as reader:
            term = reader.get(TERM_KEY)
            ranks[path] = (0 if term is None else int(term.value), reader.revision())
    is_paused, cause = False, "no replica can be read"
    for path, rank in ranks.items():
        is_newest = rank == max(ranks.values())
        try:
            run_blocking(_pause(path, is_newest=is_newest))
            is_paused |= is_newest
        except (ObjstoreError, apsw.Error) as error:
            cause = str(error)
    if not is_paused:
        raise StartupError(
            f"the restored {CONTROL_FILE_NAME} cannot be written to pause the background jobs: {cause}",
            next_step="empty the directories, then restore to drives with free space, or restore another backup",
        )


async def _pause(path: Path, *, is_newest: bool) -> None:
    async with SqliteControlStore.open(path) as control:
        await pause_all(control)
        records = RestoreRecords(control)
        with suppress(Corrupt):  # The restore job cannot read such a record either.
            for run, _ in await records.running() if is_newest else ():
                await records.request_cancel(run.id)
