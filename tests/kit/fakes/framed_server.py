"""A server of framed connections on a Unix socket, for tests of the transport."""

from __future__ import annotations

import asyncio
import socket
from typing import Self

from objstore.model.errors import ObjstoreError
from objstore.rpc.frame_stream import FrameStream
from objstore.rpc.framed_transport import FramedConnection, Handler, TransportLimits, shake_hands
from objstore.rpc.frames import PROTOCOL_VERSION, Failure, Hello

__all__ = ["FramedServer"]


class FramedServer:
    """Accepts streams on a listening socket; an async context manager that owns them all."""

    def __init__(
        self,
        listening: socket.socket,
        handle: Handler,
        *,
        cluster_id: str,
        name: str,
        limits: TransportLimits | None = None,
    ) -> None:
        self.connections: list[FramedConnection] = []
        self._socket = listening
        self._handle = handle
        self._hello = Hello(PROTOCOL_VERSION, cluster_id, name)
        self._limits = limits or TransportLimits()
        self._streams: dict[asyncio.Task[None], FrameStream] = {}
        self._server: asyncio.Server | None = None

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_unix_server(self._accept, sock=self._socket)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._server is not None:
            self._server.close()
        for task, stream in self._streams.items():
            stream.close()
            task.cancel()
        if self._streams:
            await asyncio.wait([*self._streams])

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A plain callback: the task that asyncio would make of a coroutine must not be cancelled.
        stream = FrameStream(reader, writer)
        task = asyncio.get_running_loop().create_task(self._serve(stream))
        self._streams[task] = stream
        task.add_done_callback(self._streams.pop)

    async def _serve(self, stream: FrameStream) -> None:
        try:
            connection = await shake_hands(stream, self._hello, self._handle, self._limits)
            self.connections.append(connection)
            await connection.run()
        except ObjstoreError as refusal:
            stream.send(Failure.of(0, refusal))
        finally:
            await stream.end()
