"""The console and the admin API, made when somebody first asks for them: no start waits for what only they need."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from threading import Lock
from typing import Any, NamedTuple

from objstore.console import API_PATH
from objstore.server.http.listener import AsgiApp

__all__ = ["AdminApiRouter", "ConsoleApps", "LazyConsole"]


class ConsoleApps(NamedTuple):
    """Both applications."""

    console: AsgiApp
    """On the port of the console, for who has a session."""
    api: AsgiApp
    """Below `/_/api/` on the port of S3, for who signs."""


class LazyConsole:
    """ASGI application of the console's port that another one takes the place of."""

    def __init__(self, make: Callable[[], ConsoleApps] | None = None) -> None:
        """Take what imports and makes the applications, if it is known already; it is called once, in a thread."""
        self.make = make
        self._apps: ConsoleApps | None = None
        self._making = Lock()

    def load(self) -> ConsoleApps:
        """Return the applications; blocks while they are made."""
        with self._making:
            apps = self._apps
            if apps is None:
                if self.make is None:
                    raise RuntimeError("the node is not open")
                apps = self._apps = self.make()
            return apps

    async def loaded(self) -> ConsoleApps:
        """Return the applications as soon as they are made."""
        apps = self._apps
        return await asyncio.to_thread(self.load) if apps is None else apps

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        """Answer one request."""
        apps = await self.loaded()
        await apps.console(scope, receive, send)


class AdminApiRouter:
    """ASGI application for everything below `/_/`: the node's own pages, and the admin API."""

    def __init__(self, pages: AsgiApp, console: LazyConsole) -> None:
        self._pages = pages
        self._console = console

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        """Answer one request."""
        if scope["raw_path"].startswith(API_PATH) and self._console.make is not None:
            await (await self._console.loaded()).api(scope, receive, send)
        else:
            await self._pages(scope, receive, send)
