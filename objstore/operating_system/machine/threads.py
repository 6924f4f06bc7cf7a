"""Threads within the limits and priorities of the machine."""

from __future__ import annotations

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

__all__ = ["ThreadPool", "lower_thread_priority"]

_DATA_NICE: Final = 5


class ThreadPool(ThreadPoolExecutor):
    """Threads whose work waits where a limit of processes, as containers have one, allows no further one.

    The standard pool fails such work, and does it all the same.
    """

    def _adjust_thread_count(self) -> None:
        try:
            super()._adjust_thread_count()
        except RuntimeError:
            if not self._threads:
                raise


def lower_thread_priority() -> None:
    """Mark the calling thread as one that processes object data, so that the event loop, the logs and etcd get a CPU first.

    The thread keeps a third of the normal weight. With less, it would hold the GIL for too long while other programs run.
    """
    if sys.platform == "linux":  # Elsewhere, a priority belongs to the whole process.
        with suppress(OSError):
            nice = os.getpriority(os.PRIO_PROCESS, os.getpid()) + _DATA_NICE
            os.setpriority(os.PRIO_PROCESS, 0, nice)
