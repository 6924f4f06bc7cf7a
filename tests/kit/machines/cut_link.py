"""A network link that a test can cut: a small TCP proxy between two nodes that forwards or holds back either direction."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from enum import Flag, auto
from typing import Final

__all__ = ["Cut", "Link", "open_link"]

_PIECE_BYTES: Final = 64 * 1024


class Cut(Flag):
    """Which bytes do not arrive."""

    NONE = 0
    THERE = auto()
    BACK = auto()


class Link:
    """Forwards connections to an address; what is cut waits, as packets do that are sent again."""

    def __init__(self, target: str) -> None:
        self.target = target
        self.address = ""
        self._open = {Cut.THERE: asyncio.Event(), Cut.BACK: asyncio.Event()}
        self.cut(Cut.NONE)

    def cut(self, what: Cut) -> None:
        """Hold back these directions from now on, and no others."""
        for direction, is_open in self._open.items():
            if direction in what:
                is_open.clear()
            else:
                is_open.set()

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carry one connection to its end."""
        host, port = self.target.split(":")
        try:
            far_reader, far_writer = await asyncio.open_connection(host, int(port))
        except OSError:
            writer.transport.abort()  # as a refusal, as far as a proxy can say it
            return
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._carry(Cut.THERE, reader, far_writer))
                group.create_task(self._carry(Cut.BACK, far_reader, writer))
        finally:
            writer.close()
            far_writer.close()

    async def _carry(
        self, direction: Cut, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with suppress(OSError):
            while data := await reader.read(_PIECE_BYTES):
                await self._open[direction].wait()
                writer.write(data)
                await writer.drain()
            await self._open[direction].wait()
            writer.close()


@asynccontextmanager
async def open_link(target: str) -> AsyncIterator[Link]:
    """Give a link to an address, with an address of its own."""
    link = Link(target)
    tasks: set[asyncio.Task[None]] = set()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.get_running_loop().create_task(link.forward(reader, writer))
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    link.address = "{}:{}".format(*server.sockets[0].getsockname()[:2])
    try:
        yield link
    finally:
        server.close()
        for task in tuple(tasks):
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
