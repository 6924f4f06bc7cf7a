"""Admission control for uploads under a memory limit, because a container that exceeds its limit is killed.

Each upload in flight holds about two blocks. If a limit is set, only as many uploads as fit run at once. The others wait with
their bodies unread, and are told to retry if the wait is too long. Without a limit, nothing is counted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, MutableMapping
from typing import Any, Final

from objstore.api.body import Receive
from objstore.api.respond import Send
from objstore.config.settings import Settings
from objstore.model.limits import MIB
from objstore.server.http.listener import AsgiApp
from objstore.server.http.rejections import refuse_crowd
from objstore.server.process.resource_limits import memory_limit

__all__ = ["limit_uploads", "uploads_at_once"]

PROCESS_BYTES: Final = 150 * MIB
"""What a process has in memory whatever it serves."""
UPLOAD_BYTES: Final = 2 * MIB
"""What an upload holds beside its blocks."""
SMALL_BYTES: Final = MIB
"""Bodies up to this size are not counted."""
RETRY_TIMEOUT_S: Final = 20.0


def uploads_at_once(settings: Settings, limit_bytes: int, block_bytes: int) -> int:
    """Return how many uploads one process may take at the same time."""
    left = limit_bytes // max(1, settings.workers) - PROCESS_BYTES
    return max(2, left // (2 * block_bytes + UPLOAD_BYTES))


def limit_uploads(app: AsgiApp, settings: Settings, block_bytes: Callable[[], int]) -> AsgiApp:
    """Return the application, with a limit to its uploads where memory has one."""
    limit_bytes = memory_limit()
    if limit_bytes is None:
        return app
    return _Limited(app, lambda: uploads_at_once(settings, limit_bytes, block_bytes()))


class _Limited:
    def __init__(
        self,
        app: AsgiApp,
        uploads_max: Callable[[], int],
        *,
        retry_timeout_s: float = RETRY_TIMEOUT_S,
    ) -> None:
        self._app = app
        self._uploads_max = uploads_max
        self._places: dict[int, asyncio.Semaphore] = {}
        """By limit, which changes with the scheme of the store."""
        self._retry_timeout_s = retry_timeout_s

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        if scope["method"] not in {"PUT", "POST"} or not _is_large(scope):
            await self._app(scope, receive, send)
            return
        count = self._uploads_max()
        places = self._places.setdefault(count, asyncio.Semaphore(count))
        try:
            async with asyncio.timeout(self._retry_timeout_s):
                await places.acquire()
        except TimeoutError:
            await refuse_crowd(scope, receive, send)
            return
        try:
            await self._app(scope, receive, send)
        finally:
            places.release()


def _is_large(scope: MutableMapping[str, Any]) -> bool:
    """Tell whether a body may take blocks; one of unknown length may."""
    headers = dict(scope["headers"])
    length = headers.get(b"content-length", b"")
    return b"transfer-encoding" in headers or (length.isdigit() and int(length) > SMALL_BYTES)
