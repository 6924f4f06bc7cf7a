"""The startup gate: holds requests while the node opens. The port is open from the start, and recovery may take minutes.

Health endpoints respond at once, because a supervisor that gets no response would kill the process during recovery. Other
requests wait for the node, for as long as clients normally tolerate, so a reachable port always gives a response.
"""

from __future__ import annotations

import asyncio
from collections.abc import MutableMapping
from typing import Any, Final

from objstore.api.app import NodeApp
from objstore.api.body import Receive
from objstore.api.respond import Send
from objstore.console import API_PATH
from objstore.s3.routing.hosts import HostNames
from objstore.server.http.listener import AsgiApp
from objstore.server.http.rejections import refuse_start

__all__ = ["StartupGate"]

RETRY_TIMEOUT_S: Final = 20.0
"""Clients give up after 60 s, most of them."""


class StartupGate:
    """An ASGI application that holds requests until the node is open, then forwards them."""

    def __init__(
        self,
        pages: AsgiApp,
        names: HostNames,
        *,
        protects_metrics: bool = False,
        retry_timeout_s: float = RETRY_TIMEOUT_S,
    ) -> None:
        # Only the open node can check a token.
        scrapes = self._wait if protects_metrics else self._endpoint
        self._before = NodeApp(self._wait, self._endpoint, scrapes, names)
        self._pages = pages
        self._retry_timeout_s = retry_timeout_s
        self._node: asyncio.Future[AsgiApp] = asyncio.get_running_loop().create_future()

    def open(self, node: AsgiApp) -> None:
        """Let the node answer whoever waits, and whoever comes."""
        self._node.set_result(node)

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        app = self._node.result() if self._node.done() else self._before
        await app(scope, receive, send)

    async def _endpoint(
        self, scope: MutableMapping[str, Any], receive: Receive, send: Send
    ) -> None:
        app = self._wait if scope["raw_path"].startswith((API_PATH, b"/minio/")) else self._pages
        await app(scope, receive, send)

    async def _wait(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        await asyncio.wait([self._node], timeout=self._retry_timeout_s)
        app = self._node.result() if self._node.done() else refuse_start
        await app(scope, receive, send)
