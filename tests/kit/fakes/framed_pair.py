"""Two ends of a framed connection in one event loop, over a real socket: for tests of what talks through it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from objstore.rpc.framed_transport import FramedConnection, connect
from objstore.rpc.router import Router
from tests.kit.fakes.framed_server import FramedServer
from tests.kit.fakes.unix_socket import connect_unix, listen_unix

__all__ = ["beside"]


@asynccontextmanager
async def beside(directory: Path, router: Router) -> AsyncIterator[FramedConnection]:
    """Serve a router on a socket in the directory, and yield a connection to it."""
    path = directory / "pair.sock"

    async with (
        FramedServer(listen_unix(path), router.handle, cluster_id="test", name="owner"),
        connect(connect_unix(path), router.handle, cluster_id="test", name="worker") as connection,
    ):
        yield connection
