"""Cancellation-safe opening of TCP and TLS connections."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

__all__ = ["HANDSHAKE_S", "TLS_SHUTDOWN_S", "Streams", "connect", "handed_over", "open_streams"]

Streams: TypeAlias = tuple[asyncio.StreamReader, asyncio.StreamWriter]

HANDSHAKE_S: Final = 10.0
TLS_SHUTDOWN_S: Final = 0.5
"""How long a TLS shutdown waits for a peer that may be dead."""

_unwanted: Final[set[asyncio.Task[Streams]]] = set()
"""Connection attempts whose caller was cancelled. Each runs until its handshake ends or times out."""


async def connect(host: str, port: int) -> socket.socket:
    """Try the addresses of a host in their order; raise `OSError`."""
    loop = asyncio.get_running_loop()
    last = OSError(f"{host} has no address")
    try:  # a numeric address needs no resolver thread
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    for family, kind, protocol, _, address in found:
        connected = socket.socket(family, kind, protocol)
        try:
            connected.setblocking(False)
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await loop.sock_connect(connected, address)
        except OSError as error:
            connected.close()
            last = error
        except BaseException:
            connected.close()
            raise
        else:
            return connected
    raise last


async def open_streams(connected: socket.socket, tls: ssl.SSLContext | None, name: str) -> Streams:
    """Return streams that own a connected socket. Raises `OSError` if the TLS handshake or the peer's verification fails.

    Cancellation lets the handshake finish in the background. Otherwise uvloop would close the socket, and log a long "the
    handler is closed" error for every slow peer whose response still arrives.
    """
    opening = asyncio.get_running_loop().create_task(_open(connected, tls, name))
    try:
        # From Python 3.14 on, `asyncio.shield` would log the failure of such a handshake as an error.
        await asyncio.wait([opening])
    except asyncio.CancelledError:
        _unwanted.add(opening)
        opening.add_done_callback(_drop)
        raise
    return opening.result()


async def _open(connected: socket.socket, tls: ssl.SSLContext | None, name: str) -> Streams:
    with handed_over(connected):
        if tls is None:
            return await asyncio.open_connection(sock=connected)
        return await asyncio.open_connection(
            sock=connected,
            ssl=tls,
            server_hostname=name,
            ssl_handshake_timeout=HANDSHAKE_S,
            ssl_shutdown_timeout=TLS_SHUTDOWN_S,
        )


@contextmanager
def handed_over(connected: socket.socket) -> Iterator[None]:
    """Transfer ownership of a socket to the event loop, which wraps it in a transport inside the block.

    If a connection is reset while uvloop opens it, uvloop closes the descriptor but the Python object keeps its number.
    Garbage collection would later close whatever has reused that number, such as another connection or a database.
    """
    is_closed_here = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    try:
        yield
    except BaseException:
        if is_closed_here:
            connected.close()
        raise
    finally:
        if not is_closed_here:
            connected.detach()


def _drop(opening: asyncio.Task[Streams]) -> None:
    _unwanted.discard(opening)
    if not opening.cancelled() and opening.exception() is None:
        opening.result()[1].transport.abort()
