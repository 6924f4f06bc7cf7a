"""The startup check of the thread limit. The process needs one thread for each activity that must never wait for another.

Containers, service managers and user accounts have process limits, and threads count toward them. Threads beyond this minimum are
used if they are available (`objstore.machine.ThreadPool`).
"""

from __future__ import annotations

from threading import Event, Thread
from typing import Final

from objstore.model.startup import StartupError

__all__ = ["require_threads"]

THREADS_ALONE: Final = 4
"""What a process has whatever it serves."""
THREADS_A_DIRECTORY: Final = 4
"""Of a drive, its databases and its watch."""


def require_threads(directories: int) -> None:
    """Start as many threads as are needed, and end them; raise `StartupError` where that cannot be done."""
    needed = THREADS_ALONE + THREADS_A_DIRECTORY * directories
    is_over = Event()
    started: list[Thread] = []
    try:
        for _ in range(needed):
            thread = Thread(target=is_over.wait, daemon=True)
            thread.start()
            started.append(thread)
    except RuntimeError as error:
        raise StartupError(
            f"this process may start only {len(started)} threads, and needs {needed} for its directories",
            next_step="raise the process limit (docker --pids-limit, TasksMax=, ulimit -u)",
        ) from error
    finally:
        is_over.set()
        for thread in started:
            thread.join()
