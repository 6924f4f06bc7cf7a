"""The measured speed at which a catalog file applies commands, and the size of a follower's transactions that follows from it."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import apsw

from objstore.metadata.sqlite.file import WRITER_CACHE_KIB
from objstore.model.limits import KIB
from objstore.sqlite.io_progress import ReadWaits

__all__ = ["GROUP_COMMANDS", "SEEKING_GROUP_COMMANDS", "ApplyPace"]

GROUP_COMMANDS: Final = 64
"""Followers apply whole entries in groups of at least this many commands, and can end a transaction after each group."""
SEEKING_GROUP_COMMANDS: Final = 16
SEEKING_S: Final = 0.002
"""The drive time per command from which a drive counts as seeking. An SSD needs a tenth of it, and a hard disk ten times it."""
TRANSACTION_WAIT_S: Final = 0.05
"""The time in reads after which a follower starts no further group."""
AVERAGE_COMMANDS: Final = 64
"""The number of recent commands that the average describes."""


class ApplyPace:
    """A context manager that measures the waits for the drive within it, and attributes them to the commands counted next."""

    def __init__(self, connection: apsw.Connection) -> None:
        """A file that exceeds the cache counts as seeking at first, so that no long backlog forms before a measurement."""
        self._waits = ReadWaits(Path(connection.filename).parent)
        size_bytes = connection.pragma("page_count") * connection.pragma("page_size")
        self._waited_s = 0.0
        self.read_s = 2 * SEEKING_S if size_bytes > WRITER_CACHE_KIB * KIB else 0.0
        """The average time for which a command waits for reads."""
        self.write_s = 0.0
        """The time that a checkpoint needs for a page at a random place. Each command changes at least one."""

    def __enter__(self) -> None:
        self._waits.start()

    def __exit__(self, *_: object) -> None:
        if self._waits.exceeds(SEEKING_S):
            self._waited_s += self._waits.waited_s()

    @property
    def command_s(self) -> float:
        return self.read_s + self.write_s

    @property
    def is_seeking(self) -> bool:
        return self.read_s + self.write_s > SEEKING_S

    @property
    def group_commands(self) -> int:
        return SEEKING_GROUP_COMMANDS if self.is_seeking else GROUP_COMMANDS

    @property
    def allows_more(self) -> bool:
        """Whether the open transaction may apply a further group of a follower's entries."""
        return not (self.is_seeking or self._waits.exceeds(TRANSACTION_WAIT_S))

    def count(self, commands_count: int) -> None:
        if commands_count:
            weight = min(1.0, commands_count / AVERAGE_COMMANDS)
            self.read_s += weight * (self._waited_s / commands_count - self.read_s)
        self._waited_s = 0.0
