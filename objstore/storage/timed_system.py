"""System calls that record sync latency for the metrics of a node."""

from __future__ import annotations

import threading
from time import perf_counter

from objstore.model.reports.histogram import Histogram
from objstore.storage.system_calls import System

__all__ = ["TimedSystem"]


class TimedSystem(System):
    """A `System` that records the latency of every fsync in a histogram. Thread-safe, because all drives of a node share it."""

    def __init__(self, syncs: Histogram) -> None:
        self._syncs = syncs
        self._lock = threading.Lock()

    def sync(self, fd: int) -> None:
        begun = perf_counter()
        super().sync(fd)
        elapsed_s = perf_counter() - begun
        with self._lock:
            self._syncs.observe(elapsed_s)
