"""Cancellation of long-running requests when the client disconnects."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from starlette.types import Receive

from objstore.model.errors import ClientDisconnected
from objstore.tasks import cancel_and_wait

__all__ = ["until_disconnect"]

T = TypeVar("T")

_GONE: Final = "gone"
"""The `cause` that the HTTP server reports in `http.disconnect` for a closed connection."""


async def until_disconnect(receive: Receive, work: Callable[[], Awaitable[T]]) -> T:
    """Run `work` after the request body has been read. If the client disconnects, cancel it and raise `ClientDisconnected`."""
    task = asyncio.ensure_future(work())  # noqa: TID251 - awaited below

    async def watch() -> None:
        if (await receive()).get("cause") == _GONE:
            task.cancel()

    watcher = asyncio.get_running_loop().create_task(watch())
    try:
        await asyncio.wait([task])
    finally:
        await cancel_and_wait([task, watcher])
    if task.cancelled():
        raise ClientDisconnected("the client disconnected before the response")
    return task.result()
