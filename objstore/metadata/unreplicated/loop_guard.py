"""The choice between the event loop and the writer thread for applying commands, by whether their pages are cached.

SQLite cannot tell beforehand that a page needs a seek. So a batch starts on the event loop and is interrupted if it waits for the
drive. The thread then repeats it, and applies the following batches too, until `CACHED_BATCHES` in a row have not waited.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import apsw

from objstore.sqlite.io_progress import ReadWaits

__all__ = ["LoopGuard"]

WAIT_S: Final = 0.004
"""A batch that has waited this long for reads sends the next ones to the thread. It is less than one seek."""
INTERRUPT_S: Final = 0.025
"""The wait at which a batch is rolled back. That is costly, because the cached state of the partitions is then loaded again."""
STEPS_PER_CHECK: Final = 32
"""The number of SQLite's instructions between two checks, which is enough to look up about five keys."""
CACHED_BATCHES: Final = 64


class LoopGuard:
    """A context manager for applying a batch on the event loop. Statements in it can raise `apsw.InterruptError`."""

    def __init__(self, connection: apsw.Connection, directory: Path) -> None:
        self._set_handler = connection.set_progress_handler
        self._waits = ReadWaits(directory)
        self.thread_batches = 0
        """How many more batches the thread applies, if none of them waits."""

    def __enter__(self) -> None:
        self.begin()
        self._set_handler(self._must_stop, STEPS_PER_CHECK)

    def __exit__(self, *_: object) -> None:
        self._set_handler(None)
        self.end()

    def begin(self) -> None:
        """Start to measure a batch. The thread calls this and `end` instead of entering the guard."""
        self._waits.start()

    def end(self) -> None:
        if self._waits.exceeds(WAIT_S):
            self.thread_batches = CACHED_BATCHES
        elif self.thread_batches:
            self.thread_batches -= 1

    def _must_stop(self) -> bool:
        return self._waits.exceeds(INTERRUPT_S)
