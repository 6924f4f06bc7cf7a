"""A bulk connection, used by one thread: each side in turn sends a small frame and then raw bytes of known length.

    4 bytes     length of the frame, big endian
    frame       MessagePack of `Order` or `Reply`
    payload     as many bytes as the frame says

It blocks. Encrypting and decrypting happens without the interpreter's lock, and bytes land where they are wanted.
"""

from __future__ import annotations

import select
import socket
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Final, TypeVar

import msgspec

from objstore.cluster.peers.credentials import Credentials
from objstore.cluster.peers.handshake import (
    LENGTH_BYTES,
    NAME_FOR_TLS,
    Handshake,
    decode_handshake,
    encode_handshake,
    length_of,
)
from objstore.model.errors import CorruptRecord
from objstore.model.limits import MIB
from objstore.rpc.client import Buffer

__all__ = [
    "IDLE_S",
    "PAYLOAD_BYTES_MAX",
    "BulkStream",
    "Order",
    "Reply",
    "TakeBuffer",
    "fresh_buffer",
]

PAYLOAD_BYTES_MAX: Final = 128 * MIB
"""Twice the largest block."""
IDLE_S: Final = 600.0
"""A connection that nobody uses for so long is ended by the side that was called."""
_FRAME_BYTES_MAX: Final = MIB

TakeBuffer = Callable[[int], memoryview]
"""Returns writable memory for a payload of that size."""

_Frame = TypeVar("_Frame", "Order", "Reply")


def fresh_buffer(size: int) -> memoryview:
    """Return memory that nobody uses again: a `TakeBuffer` for few and small payloads."""
    return memoryview(bytearray(size))


class Order(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """What is asked for, and how many bytes follow."""

    method: str
    body: bytes
    payload_bytes: int
    traceparent: str = ""
    """Sent only within a sampled trace. Older nodes ignore trailing elements."""


class Reply(msgspec.Struct, frozen=True, array_like=True):
    """What came of it, and how many bytes follow."""

    body: bytes
    payload_bytes: int
    error: tuple[str, str, dict[str, str | int]] | None = None
    """`ObjstoreError.to_parts`."""


class BulkStream:
    """A connected socket under TLS. Methods raise `OSError` for a lost connection, and `CorruptRecord`; it is over then."""

    def __init__(
        self, connected: socket.socket, credentials: Credentials, *, is_caller: bool
    ) -> None:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        context = credentials.calling if is_caller else credentials.answering
        self._socket = context.wrap_socket(
            connected,
            server_side=not is_caller,
            server_hostname=NAME_FOR_TLS if is_caller else None,
            do_handshake_on_connect=False,
        )

    def verify(self) -> None:
        """Verify each other. Raises `ssl.SSLCertVerificationError` where the other side has another secret."""
        self._socket.do_handshake()

    def set_timeout(self, timeout_s: float) -> None:
        """Let each step take so long at most."""
        self._socket.settimeout(timeout_s)

    @property
    def is_over(self) -> bool:
        """Whether the other side ended an idle connection: it has nothing else to say between requests."""
        return self._socket.pending() > 0 or bool(select.select([self._socket], (), (), 0)[0])

    def send_handshake(self, handshake: Handshake) -> None:
        """Say who speaks."""
        self._socket.sendall(encode_handshake(handshake))

    def read_handshake(self) -> Handshake:
        """Hear who speaks."""
        return decode_handshake(self._read(length_of(self._read(LENGTH_BYTES))))

    def send(self, frame: Order | Reply, payload: Sequence[Buffer] = ()) -> None:
        """Send a frame and its payload."""
        content = msgspec.msgpack.encode(frame)
        if len(content) > _FRAME_BYTES_MAX:
            raise CorruptRecord("a frame exceeds the maximum size", size=len(content))
        self._socket.sendall(len(content).to_bytes(LENGTH_BYTES, "big") + content)
        for part in payload:
            self._socket.sendall(part)

    def receive(
        self, kind: type[_Frame], take: TakeBuffer, until_s: float | None = None
    ) -> tuple[_Frame, memoryview]:
        """Return the next frame and its payload, by a monotonic time where there is one."""
        length = int.from_bytes(self._read(LENGTH_BYTES), "big")
        if length > _FRAME_BYTES_MAX:
            raise CorruptRecord("a frame has an invalid length", size=length)
        try:
            frame = msgspec.msgpack.decode(self._read(length), type=kind)
        except msgspec.DecodeError as error:
            raise CorruptRecord(f"a frame cannot be decoded: {error}") from error
        size = frame.payload_bytes
        if not 0 <= size <= PAYLOAD_BYTES_MAX:
            raise CorruptRecord("a payload has an invalid length", size=size)
        payload = take(size) if size else memoryview(b"")
        self._fill(payload, until_s)
        return frame, payload

    def _fill(self, target: memoryview, until_s: float | None = None) -> None:
        filled = 0
        while filled < len(target):
            size = self._socket.recv_into(target[filled:])
            if not size:
                raise ConnectionResetError("the peer closed the connection")
            filled += size
            if until_s is not None and monotonic() > until_s:
                raise TimeoutError("the response timed out")

    def _read(self, size: int) -> bytes:
        data = bytearray(size)
        self._fill(memoryview(data))
        return bytes(data)

    def break_off(self) -> None:
        """End the connection from another thread: whoever waits in it hears of it at once."""
        try:
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        except OSError:
            return

    def close(self) -> None:
        """Let go of the connection."""
        self._socket.close()
