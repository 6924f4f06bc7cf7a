"""Signals from the catalog's writers to the change log job, which therefore needs no fast polling.

The writers and the job of a node run on one event loop, and share that loop's instance. A signal is only a hint to read the log:
the job also polls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final
from weakref import WeakKeyDictionary

from objstore.metadata.state_machine.commands import AdvanceLog, ApplySettings, Command
from objstore.model.names import BucketId, PartitionId

__all__ = ["CommitListener", "listeners_of", "signal_commit"]


class CommitListener:
    """Receives the commits to the buckets in `watched`, and those that suggest a log which it does not know yet."""

    def __init__(self, on_commit: Callable[[PartitionId, Command], None]) -> None:
        self.watched: set[BucketId] = set()
        self.on_commit = on_commit


_LISTENERS: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, list[CommitListener]]] = (
    WeakKeyDictionary()
)


def listeners_of(loop: asyncio.AbstractEventLoop) -> list[CommitListener]:
    """Return the list that listeners add themselves to."""
    return _LISTENERS.setdefault(loop, [])


def signal_commit(partition: PartitionId, command: Command, done: asyncio.Future[Any]) -> None:
    """Tell the interested listeners when a submitted command has its result."""
    for listener in _LISTENERS.get(done.get_loop(), ()):
        if (
            command.bucket_id in listener.watched
            or getattr(command, "actor", None) is not None
            or type(command) is ApplySettings
        ) and type(command) is not AdvanceLog:
            done.add_done_callback(lambda _, to=listener: to.on_commit(partition, command))  # type: ignore[misc]  # a default binds the loop variable
