"""A short pause of the commands that reach a node's partition leaders, for the cut of a cluster backup.

It exists only in memory and ends by itself, so a backup that is killed leaves nothing to clean up.
"""

from __future__ import annotations

import asyncio
from typing import Final

from objstore.model.errors import Unavailable

__all__ = ["HOLD_S", "WriteHold"]

HOLD_S: Final = 1.0
"""The longest time for which a command waits."""


class WriteHold:
    """At most one cut holds the writes at a time."""

    def __init__(self) -> None:
        self.cut = ""
        """The ID of the cut that holds the writes; empty if there is none."""
        self._released = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, cut: str) -> None:
        if self.cut:
            raise Unavailable("another backup is taking its cut")
        self.cut = cut
        self._released.clear()
        self._timer = asyncio.get_running_loop().call_later(HOLD_S, self.end, cut)

    def end(self, cut: str) -> None:
        if cut == self.cut and self._timer is not None:
            self._timer.cancel()
            self.cut = ""
            self._released.set()

    async def wait(self) -> None:
        """Wait for the end of the current hold. A later hold does not concern a command that arrived before it."""
        if self.cut:
            await self._released.wait()
