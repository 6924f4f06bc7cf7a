"""The console's listening port.

Failing to bind it does not fail the start. If two servers on one machine use the default, both serve S3, and the second reports
why it has no console.
"""

from __future__ import annotations

import socket
import ssl
from typing import Final

import structlog

from objstore.config.addresses import parse_address
from objstore.config.settings import ListenSettings
from objstore.config.sockets import bind
from objstore.console import has_page
from objstore.model.startup import StartupError
from objstore.server.http.listener import AsgiApp, Listener

__all__ = ["ConsolePort"]

_ELSEWHERE: Final = (
    "choose another address with --console-address HOST:PORT. "
    "To disable the console, omit that option and set OBJSTORE_CONSOLE_ADDRESS=''"
)
_log = structlog.get_logger("objstore.console")


class ConsolePort:
    """A port that is taken at the start and served when the node is open; or none."""

    def __init__(self, listen: ListenSettings) -> None:
        self._listen = listen
        self._listener: Listener | None = None
        self.address = ""
        """Where it is; empty where there is none."""
        self.notices: tuple[str, ...] = ()
        """Why there is none although somebody wants it."""
        self._sockets: list[socket.socket] = []
        if not (has_page() and listen.console_address):
            return
        wanted = parse_address(listen.console_address)
        try:
            self._sockets = bind(wanted)
        except StartupError as error:
            (cause,) = error.causes
            _log.warning("console_not_served", cause=cause)
            self.notices = (f"NO CONSOLE    {cause}: {_ELSEWHERE}",)
        else:
            self.address = str(wanted._replace(port=self._sockets[0].getsockname()[1]))

    async def start(self, app: AsgiApp, tls: ssl.SSLContext | None) -> None:
        """Answer whoever comes, and whoever has waited."""
        if self._sockets:
            self._listener = Listener(app, self._listen, tls=tls)
            await self._listener.start(self._sockets)

    async def sweep(self) -> None:
        if self._listener is not None:
            await self._listener.sweep()

    async def drain(self, deadline_s: float) -> int:
        if self._listener is not None:
            return await self._listener.drain(deadline_s)
        for opened in self._sockets:
            opened.close()
        return 0
