"""A bulk connection, used by one thread: each side in turn sends a small frame and then a raw payload of known length.

    4 bytes     length of the frame, big endian
    frame       MessagePack of `BulkRequest` or `BulkReply`
    payload     `payload_bytes` bytes

If both handshakes have `seals_payloads`, a payload of at least 256 KiB is replaced by its 32-byte key. Its ciphertext and a
16-byte tag follow outside TLS (`sealed_payload`).

All calls block. TLS runs without the GIL, and payloads are read directly into the caller's buffer.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from functools import partial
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
from objstore.cluster.peers.sealed_payload import KEY_BYTES, STEP_BYTES, receive_sealed, send_sealed
from objstore.model.errors import CorruptRecord
from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.rpc.client import Buffer

__all__ = [
    "IDLE_S",
    "PAYLOAD_BYTES_MAX",
    "Allocator",
    "BulkReply",
    "BulkRequest",
    "BulkStream",
    "fresh_buffer",
]

PAYLOAD_BYTES_MAX: Final = 128 * MIB
"""The largest payload of one bulk message: twice the largest data block."""
IDLE_S: Final = 600.0
"""The server closes a bulk connection that has been idle for this many seconds."""
_FRAME_BYTES_MAX: Final = MIB
_SEALED_BYTES_MIN: Final = 256 * KIB
"""Part of the protocol: both sides must agree on it."""

Allocator = Callable[[int], memoryview]
"""Allocates a writable buffer for a payload of the given size."""

_Frame = TypeVar("_Frame", "BulkRequest", "BulkReply")


def fresh_buffer(size: int) -> memoryview:
    """Allocate a new buffer for a received payload. Buffers are not reused, so this suits only small or rare payloads."""
    return memoryview(bytearray(size))


class BulkRequest(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The header of a bulk request. `payload_bytes` raw bytes follow it."""

    method: str
    body: bytes
    payload_bytes: int
    traceparent: str = ""
    """The W3C trace context, sent only if the request belongs to a sampled trace. Older nodes ignore this trailing field."""


class BulkReply(msgspec.Struct, frozen=True, array_like=True):
    """The header of a bulk response. `payload_bytes` raw bytes follow it."""

    body: bytes
    payload_bytes: int
    error: tuple[str, str, dict[str, str | int]] | None = None
    """The error that the remote handler raised, serialized by `ObjstoreError.to_parts`, or None on success."""


class BulkStream:
    """A blocking TLS connection. After a method raises `OSError` or `CorruptRecord`, the stream is unusable."""

    def __init__(
        self, connected: socket.socket, credentials: Credentials, *, is_caller: bool
    ) -> None:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        context = credentials.client_context if is_caller else credentials.server_context
        self._socket = context.wrap_socket(
            connected,
            server_side=not is_caller,
            server_hostname=NAME_FOR_TLS if is_caller else None,
            do_handshake_on_connect=False,
        )
        self._peer_seals = False

    def verify(self) -> None:
        """Perform the mutual TLS handshake. Raises `ssl.SSLCertVerificationError` if the peer uses a different cluster secret."""
        self._socket.do_handshake()

    def set_timeout(self, timeout_s: float) -> None:
        """Set the timeout of each socket operation."""
        self._socket.settimeout(timeout_s)

    @property
    def is_closed_by_peer(self) -> bool:
        """Whether the peer has closed this idle connection.

        A peer sends no data between requests, so a readable socket means that the connection has ended.
        """
        return self._socket.pending() > 0 or bool(machine.wait_readable([self._socket.fileno()], 0))

    def send_handshake(self, handshake: Handshake) -> None:
        handshake = msgspec.structs.replace(handshake, seals_payloads=True)
        self._socket.sendall(encode_handshake(handshake))

    def read_handshake(self) -> Handshake:
        handshake = decode_handshake(self._read(length_of(self._read(LENGTH_BYTES))))
        self._peer_seals = handshake.seals_payloads
        return handshake

    def _is_sealed(self, frame: BulkRequest | BulkReply) -> bool:
        return self._peer_seals and frame.payload_bytes >= _SEALED_BYTES_MIN

    def send(
        self,
        frame: BulkRequest | BulkReply,
        payload: Sequence[Buffer] = (),
        take: Allocator = fresh_buffer,
    ) -> None:
        content = msgspec.msgpack.encode(frame)
        if len(content) > _FRAME_BYTES_MAX:
            raise CorruptRecord("a frame exceeds the maximum size", size=len(content))
        key = os.urandom(KEY_BYTES) if self._is_sealed(frame) else b""
        with machine.full_segments(self._socket) if payload else nullcontext():
            self._socket.sendall(len(content).to_bytes(LENGTH_BYTES, "big") + content + key)
            if key:
                send_sealed(self._socket, key, payload, take(STEP_BYTES))
            else:
                for part in payload:
                    self._socket.sendall(part)

    def receive(
        self, kind: type[_Frame], take: Allocator, until_s: float | None = None
    ) -> tuple[_Frame, memoryview]:
        """Read and return the next message's header and payload.

        `take` allocates the payload buffer. `until_s` is an optional deadline for the payload, on the monotonic clock.
        """
        frame = self.receive_frame(kind)
        return frame, self.receive_payload(frame, take, until_s)

    def receive_frame(self, kind: type[_Frame]) -> _Frame:
        length = int.from_bytes(self._read(LENGTH_BYTES), "big")
        if length > _FRAME_BYTES_MAX:
            raise CorruptRecord("a frame has an invalid length", size=length)
        try:
            return msgspec.msgpack.decode(self._read(length), type=kind)
        except msgspec.DecodeError as error:
            raise CorruptRecord(f"a frame cannot be decoded: {error}") from error

    def receive_payload(
        self, frame: BulkRequest | BulkReply, take: Allocator, until_s: float | None = None
    ) -> memoryview:
        size = frame.payload_bytes
        if not 0 <= size <= PAYLOAD_BYTES_MAX:
            raise CorruptRecord("a payload has an invalid length", size=size)
        payload = take(size) if size else memoryview(b"")
        if self._is_sealed(frame):
            fill = partial(self._fill, until_s=until_s, is_raw=True)
            receive_sealed(fill, self._read(KEY_BYTES), payload, take(STEP_BYTES))
        else:
            self._fill(payload, until_s)
        return payload

    def _fill(
        self, target: memoryview, until_s: float | None = None, *, is_raw: bool = False
    ) -> None:
        receive = (
            partial(socket.socket.recv_into, self._socket) if is_raw else self._socket.recv_into
        )
        filled = 0
        while filled < len(target):
            size = receive(target[filled:])
            if not size:
                raise ConnectionResetError("the peer closed the connection")
            filled += size
            if until_s is not None and monotonic() > until_s:
                raise TimeoutError("the response timed out")

    def _read(self, size: int) -> bytes:
        data = bytearray(size)
        self._fill(memoryview(data))
        return bytes(data)

    def abort(self) -> None:
        """Abort the connection from another thread. A thread that is blocked on it wakes immediately."""
        with suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()
