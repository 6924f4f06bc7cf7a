"""Detection of replica copies that repeat or make no progress. Does no I/O. Times are monotonic seconds."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from objstore.consensus import ReplicaId
from objstore.model.names import PartitionId
from objstore.model.plural import counted
from objstore.runtime import timeouts

__all__ = ["CopyStatus", "copies_notice"]

TRANSFERS_MAX: Final = 2
"""How many transfers a copy may take before it is a problem. One restart explains a second transfer."""


@dataclass(slots=True)
class CopyStatus:
    """The effort to give one replica a partition, from the first transfer until that replica has caught up."""

    partition: PartitionId
    target: ReplicaId
    progress_at: float
    transfers: int = 0
    """The number of transfers of which the target has stored any rows."""
    error: str = ""
    """Why the last transfer failed."""
    log_index: int = 0

    def note_log_index(self, index: int, now: float) -> None:
        """Record how much of the log the target has. After a transfer, it catches up from the log."""
        if index > self.log_index:
            self.log_index, self.progress_at = index, now

    def problem(self, now: float) -> str:
        """Return what is wrong with the copy, or an empty text."""
        if now - self.progress_at > timeouts.current.copy_stall_s:
            state = f"has made no progress for {now - self.progress_at:.0f} seconds"
        elif self.transfers > TRANSFERS_MAX:
            state = f"has started {self.transfers} times"
        else:
            return ""
        cause = f" (last error: {self.error})" if self.error else ""
        return (
            f"the copy of catalog partition {self.partition} to drive {self.target} {state}{cause}"
        )


def copies_notice(problems: Sequence[str]) -> str:
    """Return the text for `status`, which is empty if there are no problems."""
    if not problems:
        return ""
    others = len(problems) - 1
    more = f"; the same applies to {counted(others, 'more partition')}" if others else ""
    return f"{problems[0]}{more}. Check the free space and the health of that drive, and the connection to its node"
