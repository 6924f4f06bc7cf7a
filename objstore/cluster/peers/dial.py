"""Dialing: opens the RPC connection to another node."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

from objstore.cluster.peers.handshake import (
    LENGTH_BYTES,
    NAME_FOR_TLS,
    ClockReading,
    ConnectionKind,
    Handshake,
    decode_handshake,
    encode_handshake,
    length_of,
    preamble,
)
from objstore.cluster.peers.local_node import LocalNode
from objstore.model.errors import CorruptRecord, InvariantError
from objstore.rpc.frame_stream import FrameStream
from objstore.rpc.framed_transport import FramedConnection, TransportLimits
from objstore.rpc.tcp import HANDSHAKE_S, Streams, connect, open_streams

__all__ = [
    "CONNECT_S",
    "RPC_BYTES_MAX",
    "Dialed",
    "dial",
    "read_handshake",
]

RPC_BYTES_MAX: Final = 1 << 20
"""The maximum size of an RPC frame. Larger messages would delay heartbeats, so they are sent over separate bulk connections."""
CONNECT_S: Final = 2.0
"""The TCP connect timeout. It allows for one retransmitted SYN, which takes a second."""


@dataclass(frozen=True, slots=True)
class Dialed:
    """An open RPC connection, with the remote node's handshake."""

    connection: FramedConnection
    handshake: Handshake
    reading: ClockReading


@asynccontextmanager
async def dial(address: str, local: LocalNode) -> AsyncIterator[Dialed]:
    """Open an RPC connection for the duration of the `async with` block.

    Raises `OSError`, which includes `TimeoutError`, or `HandshakeRejected` if the nodes are misconfigured.
    """
    stream: FrameStream | None = None
    try:
        reader, writer = await _open(address, local)
        stream = FrameStream(reader, writer, frame_bytes_max=RPC_BYTES_MAX)
        sent_at = local.clock.now()
        writer.write(encode_handshake(local.handshake()))
        async with asyncio.timeout(HANDSHAKE_S):
            remote = await read_handshake(reader)
        reading = ClockReading(sent_at, local.clock.now(), remote.clock)
        local.validate_response(remote, reading)
        connection = FramedConnection(stream, address, _reject_request, TransportLimits())
        serving = asyncio.get_running_loop().create_task(connection.run())
        try:
            yield Dialed(connection, remote, reading)
        finally:
            connection.close()
            await serving
    finally:
        if stream is not None:
            await stream.end()


async def read_handshake(reader: asyncio.StreamReader) -> Handshake:
    """Read one handshake. Raises `OSError` if it is missing or malformed."""
    try:
        length = length_of(await reader.readexactly(LENGTH_BYTES))
        return decode_handshake(await reader.readexactly(length))
    except (asyncio.IncompleteReadError, CorruptRecord) as error:
        raise ConnectionResetError(f"no handshake: {error}") from error


async def _open(address: str, local: LocalNode) -> Streams:
    loop = asyncio.get_running_loop()
    for credentials in local.credentials:
        async with asyncio.timeout(CONNECT_S):
            connected = await connect(*local.endpoint(address))
        try:
            await loop.sock_sendall(connected, preamble(ConnectionKind.RPC, credentials.secret_id))
        except BaseException:
            connected.close()
            raise
        try:
            return await open_streams(connected, credentials.client_context, NAME_FOR_TLS)
        except ssl.SSLCertVerificationError:
            continue
    raise local.secret_mismatch(address)


async def _reject_request(method: str, _body: bytes) -> bytes:
    raise InvariantError(f"{method}: unexpected request on an outgoing connection")
