"""A stopped standalone store that an admin command opens in its own process, without a port and without background jobs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Any

from objstore.config.settings import ClusterSettings, Settings
from objstore.drive_management.startup.file_owners import require_readable
from objstore.drive_management.startup.read_only import require_unchanged
from objstore.operating_system.clock import SystemClock
from objstore.runtime.tasks import background
from objstore.server.node import Node, open_node
from objstore.server.request_path import Mode

__all__ = ["StoppedStore", "open_stopped_store"]


@asynccontextmanager
async def open_stopped_store(
    settings: Settings, *, is_reading: bool
) -> AsyncIterator[StoppedStore]:
    """Keep the store open for the length of the block. With `is_reading`, nothing is changed or locked. Raises `StartupError`."""
    if is_reading:
        require_readable(settings.storage.all_dirs)
    alone = replace(settings, workers=1, cluster=ClusterSettings())
    mode = Mode.OFFLINE_READ if is_reading else Mode.OFFLINE_WRITE
    async with open_node(alone, clock=SystemClock(), mode=mode) as node, AsyncExitStack() as jobs:
        yield StoppedStore(node, jobs)


class StoppedStore:
    """An open store that takes the same signed requests as a running server."""

    def __init__(self, node: Node, jobs: AsyncExitStack) -> None:
        self.root_keys = node.root_keys
        self._node = node
        self._jobs = jobs

    async def start_job(self, name: str, subject: str) -> None:
        """Run a job in the background, on one subject, until the store is closed."""
        await self._jobs.enter_async_context(background(partial(self._node.run_job, name, subject)))

    async def request(
        self, method: str, path: str, query: str, headers: Mapping[str, str], body: bytes
    ) -> tuple[int, bytes]:
        """Pass an HTTP request to the node's ASGI application, and return the status and the body of the response."""
        scope = {
            "type": "http",
            "method": method,
            "scheme": "http",
            "raw_path": path.encode(),
            "query_string": query.encode(),
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
        }
        sent: list[dict[str, Any]] = []

        async def receive() -> dict[str, Any]:
            return {"type": "http.request", "body": body, "more_body": False}

        async def keep(part: Any) -> None:
            sent.append(part)

        await self._node.app(scope, receive, keep)
        require_unchanged()
        return sent[0]["status"], b"".join(bytes(part.get("body", b"")) for part in sent[1:])
