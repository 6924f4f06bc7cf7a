"""Supervised background tasks: loops that run beside a block of code and never outlive it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Final, TypeAlias

__all__ = ["Loop", "background"]

Loop: TypeAlias = Callable[[], Coroutine[Any, Any, None]]
"""A function that runs until it is cancelled."""

_CANCEL_AGAIN_S: Final = 0.5


@asynccontextmanager
async def background(*loops: Loop) -> AsyncIterator[None]:
    """Run loops for the length of the block, then cancel them and wait for them.

    If a loop fails, the block is cancelled and an `ExceptionGroup` is raised. An exception of the block itself is not wrapped,
    so callers can catch it by type.
    """
    error = None
    async with asyncio.TaskGroup() as group:
        tasks = {group.create_task(loop()) for loop in loops}
        try:
            yield
        except Exception as raised:  # noqa: BLE001 - raised again outside the group
            error = raised
        finally:
            # A task can mistake a cancellation for a timeout that expires at the same moment.
            while tasks:
                for task in tasks:
                    task.cancel()
                _, tasks = await asyncio.wait(tasks, timeout=_CANCEL_AGAIN_S)
    if error is not None:
        raise error
