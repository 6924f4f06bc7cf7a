"""Blocking work in the folders of the etcd mirror and the etcd member: off the event loop, and with a deadline.

`hung_directories.attempt` waits while a drive responds at all, which suits a step that the start needs. A running node can do
without any of these folders, and leaves the verdict on the drive to the drive judge.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from math import inf
from pathlib import Path
from threading import Lock
from time import monotonic
from typing import Final, TypeVar

from objstore.operating_system.hung_directories import HANGS, hangs
from objstore.operating_system.machine import ThreadPool
from objstore.runtime import timeouts

__all__ = ["in_folder"]

T = TypeVar("T")

_THREADS: Final = ThreadPool(128, thread_name_prefix="control-folder")
"""They start on demand. A hung folder keeps one."""
_locks: Final[dict[Path, Lock]] = {}
_busy_since_s: Final[dict[Path, float]] = {}


async def in_folder(
    folder: Path, work: Callable[[], T], *, undo: Callable[[T], object] = id, limit_s: float = 0.0
) -> T:
    """Run `work`. Raise `TimeoutError` after the limit, or at once if earlier work in the folder has already taken that long.

    After a timeout or a cancellation, the work either never begins, or ends before any later work in the folder begins. `undo`
    then gets its result, and must not block.
    """
    limit_s = limit_s or timeouts.current.survey_s
    if hangs(folder) or monotonic() > _busy_since_s.get(folder, inf) + limit_s:
        raise TimeoutError(HANGS)
    lock, outcome = _locks.setdefault(folder, Lock()), Future[T]()

    def run() -> None:
        if not lock.acquire(timeout=limit_s):
            raise TimeoutError
        _busy_since_s[folder] = monotonic()
        try:
            if not outcome.cancelled():
                outcome.set_result(result := work())
        except InvalidStateError:
            undo(result)
        finally:
            del _busy_since_s[folder]
            lock.release()

    try:
        async with asyncio.timeout(limit_s):
            await asyncio.get_running_loop().run_in_executor(_THREADS, run)
    except TimeoutError:
        if outcome.cancel():
            raise TimeoutError(HANGS) from None
    except asyncio.CancelledError:
        if not outcome.cancel():
            undo(outcome.result())
        raise
    return outcome.result()
