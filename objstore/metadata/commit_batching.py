"""Commit batching: decides when the queued commands of a catalog file are committed.

A commit costs about as much CPU time as ten small commands, so the cost of a write depends on how many commands share its commit.
Clients that got their responses together send their next requests at about the same time. For a short window after a commit, the
next commit therefore waits until most of those clients have sent another command.

The window is four times as long as the last commit took, and at most `WAIT_MAX_S`. There is no wait if only one or two clients
are writing, or if a command arrives while the file is idle.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import monotonic
from typing import Final

__all__ = ["CommitBatching"]

WAIT_MAX_S: Final = 0.008
IN_FLIGHT_MAX_S: Final = 0.025
"""The longest time that queued commands are held back for a running commit, measured from the start of that commit.

The running commit may itself be waiting for a quorum.
"""
EXPECTED_MAX: Final = 32
"""The maximum number of commands that a commit waits to collect. Once this many are queued, they are committed at once."""


class CommitBatching:
    """Calls `commit` on the event loop when the queued catalog commands should be committed. It may find the queue empty."""

    def __init__(self, commit: Callable[[], None]) -> None:
        self._commit = commit
        self._expected = 0
        self._started_s = 0.0
        self._until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._is_scheduled = False

    def is_due(self, queued: int) -> bool:
        """Return whether a batch of this many queued commands should be committed now, without waiting for more."""
        return queued >= self._expected or monotonic() >= self._until_s

    def schedule(self, queued: int) -> None:
        """Schedule a commit of the queued commands.

        If the batch need not wait for more commands, the commit runs right after this event loop iteration. Otherwise it runs
        when the batching delay ends.
        """
        if self._is_scheduled:
            return
        if self.is_due(queued):
            self._cancel_timer()
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run)
        elif self._timer is None:
            wait_s = self._until_s - monotonic()
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._run)

    def note_started(self) -> None:
        """Record the start of a commit. Under load, the next batch waits for its end, unless the batch fills or times out."""
        self._started_s = monotonic()
        self._until_s = self._started_s + IN_FLIGHT_MAX_S

    def note_committed(self, committed: int, queued: int) -> None:
        """Record the end of a commit, and set how long and for how many commands the next commit waits.

        `committed` is the number of commands in the finished commit, and `queued` is the number that are still waiting. The
        caller must then call `schedule` if any commands are queued.
        """
        self._cancel_timer()
        now = monotonic()
        # Expect only 5/6 of the clients: the slowest would delay the rest, and the server would idle during the commit.
        self._expected = min(EXPECTED_MAX, (committed + queued) * 5 // 6)
        self._until_s = now + min(WAIT_MAX_S, 4 * (now - self._started_s))

    def _run(self) -> None:
        self._timer, self._is_scheduled = None, False
        self._commit()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
