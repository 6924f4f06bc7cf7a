"""Counts the steps of SQLite's virtual machine on all catalog connections. Unlike time, the count is the same in every run."""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from pathlib import Path

import apsw
import pytest

from objstore.metadata.sqlite.applier import Applier
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME

READS = "the reads between two pauses"
_measured: ContextVar[str | None] = ContextVar("measured", default=None)
"""The action that started a task. The pauses of the node's other tasks do not end a step."""


class Meter:
    """Records, for each action, the highest cost of each statement, of each type of command, and of `READS`."""

    def __init__(self, patch: pytest.MonkeyPatch, is_uncounted: Callable[[str], bool]) -> None:
        """A statement that `is_uncounted` is measured, but does not add to the cost of a command or of `READS`."""
        self.costs: dict[str, dict[str, int]] = defaultdict(lambda: defaultdict(int))
        self.issuers: dict[str, set[str]] = defaultdict(set)
        """The source files that executed each statement."""
        self._is_uncounted = is_uncounted
        self._action = ""
        self._reads = 0
        self._commands: dict[object, int] = {}
        self._writers: set[apsw.Connection] = set()
        self._task: asyncio.Task | None = None
        self._pauses_left = 0
        patch.setattr(apsw, "connection_hooks", [*apsw.connection_hooks, self._attach])
        patch.setattr(asyncio, "sleep", partial(self._sleep, asyncio.sleep))
        apply = Applier.apply
        patch.setattr(Applier, "apply", lambda *arguments: self._apply(apply, *arguments))

    @contextmanager
    def measuring(self, action: str) -> Iterator[None]:
        self._action = action
        try:
            yield
        finally:
            self.pause()
            self._action = ""

    async def run(self, action: str, work: Callable[[], Awaitable], pauses: int = 10_000) -> None:
        """Measure `work`, and cancel it at the given number of pauses. Its pauses take no time."""
        self._task, self._pauses_left = asyncio.current_task(), pauses
        _measured.set(action)
        with self.measuring(action), suppress(asyncio.CancelledError):
            await work()

    def pause(self) -> None:
        if self._reads:
            self._record(READS, self._reads)
        self._reads = 0

    async def _sleep(self, sleep, seconds, result=None):
        if _measured.get() != self._action:
            return await sleep(seconds, result)
        self.pause()
        self._pauses_left -= 1
        if not self._pauses_left:
            self._task.cancel()
        return await sleep(0, result)

    def _apply(self, apply, applier, command):
        connection = applier.state._connection
        self._writers.add(connection)
        self._commands[connection] = 0
        try:
            return apply(applier, command)
        finally:
            self._record(type(command).__name__, self._commands.pop(connection))

    def _attach(self, connection: apsw.Connection) -> None:
        if Path(connection.filename).name == CATALOG_FILE_NAME:
            connection.trace_v2(apsw.SQLITE_TRACE_PROFILE, self._on_statement)

    def _on_statement(self, event: dict) -> None:
        text, connection = event["sql"], event["connection"]
        if not self._action or text.startswith(("PRAGMA", "pragma", "CREATE")):
            return
        steps = event["stmt_status"]["SQLITE_STMTSTATUS_VM_STEP"]
        self._record(text, steps)
        self.issuers[text].add(sys._getframe(1).f_code.co_filename)
        if self._is_uncounted(text):
            return
        if connection in self._commands:
            self._commands[connection] += steps
        elif connection not in self._writers:
            self._reads += steps

    def _record(self, subject: str, steps: int) -> None:
        if self._action:
            costs = self.costs[self._action]
            costs[subject] = max(costs[subject], steps)
