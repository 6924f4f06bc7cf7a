"""Background calls: RPC tasks that a callback starts and that no caller awaits."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine

import structlog

from objstore.model.errors import ObjstoreError

__all__ = ["BackgroundCalls"]

_log = structlog.get_logger("objstore.replicas")


class BackgroundCalls:
    """A set of fire-and-forget RPC tasks. RPC failures are ignored, like lost messages; any other exception is logged."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._tasks)

    def start(self, call: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(call)
        self._tasks.add(task)
        task.add_done_callback(self._finish)
        if self._is_closed:
            task.cancel()
        return task

    async def close(self) -> None:
        """Cancel the RPC tasks in flight. Tasks that are started after this call are cancelled immediately."""
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _finish(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, ObjstoreError):
            _log.error("background_call_failed", exc_info=error)
