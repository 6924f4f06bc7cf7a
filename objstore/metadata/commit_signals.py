"""Sends a notification after each catalog commit, so that the job that reads the buckets' change logs need not poll often.

On each node, the catalog's writers and the job run on one event loop, so listeners are registered per loop. A notification is
only a hint, because the job also polls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, Protocol
from weakref import WeakKeyDictionary

from objstore.metadata.state_machine.commands import Command
from objstore.model.names import PartitionId

__all__ = ["Submitted", "listeners_of", "signal_commits"]


class Submitted(Protocol):
    """A catalog command and the partition that it was submitted to."""

    @property
    def partition(self) -> PartitionId: ...

    @property
    def command(self) -> Command: ...


_Listener = Callable[[Sequence[Submitted]], None]
_LISTENERS: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, list[_Listener]]] = (
    WeakKeyDictionary()
)


def listeners_of(loop: asyncio.AbstractEventLoop) -> list[_Listener]:
    """Return the list of callbacks that `loop` runs after each catalog commit. To subscribe, append a callback to the list."""
    return _LISTENERS.setdefault(loop, [])


def signal_commits(batch: Sequence[Submitted]) -> None:
    """Pass a batch of finished catalog commands to each callback that is registered for the running event loop."""
    for listener in _LISTENERS.get(asyncio.get_running_loop(), ()):
        listener(batch)
