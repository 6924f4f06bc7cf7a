"""Commit batching: decides when waiting commands are committed together. Pure.

A commit to three files costs about the same for one command as for thirty. Clients that got their responses together send their
next requests at about the same time. Waiting for all of them is faster than committing the first and making the others wait for
that commit.
"""

from __future__ import annotations

from typing import Final

__all__ = ["WAIT_S", "CommitBatching"]

WAIT_S: Final = 0.003
"""How long the first waits for the others. Sixteen clients need about as long to ask again."""
ENOUGH: Final = 32
"""So many go on without waiting for more: others can be read and answered meanwhile."""
DOUBTS_MAX: Final = 64
"""Who is waited for in vain, because he does something else now, is not waited for again so many times."""


class CommitBatching:
    """Expects the next batch to be as large as the last one, and backs off when the commands do not arrive."""

    __slots__ = ("_doubts", "_expected", "_unasked")

    def __init__(self) -> None:
        self._expected = 0
        self._doubts = 0
        self._unasked = 0
        """How often nobody was waited for since the last time in vain."""

    def note_answered(self, count: int, waiting: int) -> None:
        """Take note that so many were answered, while others waited already."""
        self._expected = min(ENOUGH, count + waiting)

    def is_complete(self, waiting: int) -> bool:
        """Tell whether those who wait should go on at once."""
        return waiting >= self._expected or self._unasked < self._doubts

    def note_left(self, count: int) -> None:
        """Take note that so many went on."""
        expected, self._expected = self._expected, 0
        if expected <= 1:
            return
        if count >= expected:
            self._doubts //= 2
            self._unasked = 0
        elif self._unasked < self._doubts:
            self._unasked += 1
        else:
            self._doubts = min(DOUBTS_MAX, self._doubts * 2 + 1)
            self._unasked = 0
