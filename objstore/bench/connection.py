"""A keep-alive HTTP connection for the benchmark: writes a request and passes the response to a callback, without coroutines.

Request bodies are written without copying, as fast as the socket accepts them. Response bodies are compared or counted in the
receive buffer and discarded. Only short bodies with no expected content are kept, for error codes and IDs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import perf_counter
from typing import Final, cast

from objstore.bench.request import Answer, Expected, Request
from objstore.bench.response import MalformedAnswer, ResponseParser
from objstore.bench.signer import Signer
from objstore.bench.target import Target
from objstore.model.limits import KIB, MIB

__all__ = ["Connection", "open_connection"]

_BUFFER_BYTES: Final = 256 * KIB
"""The size of the receive buffer, which a connection reuses for all responses."""
_PIECE_BYTES: Final = 1 * MIB
"""A large body is written in pieces of this size, so that the transport never buffers much more."""
_ONE_WRITE_BYTES: Final = 64 * KIB
"""Up to this size, the headers and body are joined and sent in one write."""
_KEPT_BYTES_MAX: Final = 4 * MIB
"""Maximum response body that is kept. A listing page is smaller."""
_CONNECT_DEADLINE_S: Final = 10.0


class Connection(asyncio.BufferedProtocol):
    """Sends one request at a time; `on_answer` or `on_lost` follows each `send`."""

    def __init__(
        self,
        signer: Signer,
        *,
        on_answer: Callable[[Answer], None],
        on_lost: Callable[[str], None],
    ) -> None:
        self._signer = signer
        self._on_answer = on_answer
        self._on_lost = on_lost
        self._parser = ResponseParser(self._on_body)
        self._buffer = memoryview(bytearray(_BUFFER_BYTES))
        self._transport: asyncio.Transport | None = None
        self._expected: Expected | None = None
        self._kept_pieces: list[bytes] = []
        self._received_bytes = 0
        self._is_intact = True
        self._unsent: bytes | memoryview = b""
        self._is_paused = False
        self._is_waiting = False
        self.moved_s = 0.0
        """When bytes last moved, as a reading of `perf_counter`."""

    @property
    def is_usable(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    @property
    def is_waiting(self) -> bool:
        return self._is_waiting

    def send(self, request: Request) -> None:
        """Send a request. The connection must be usable and have no pending response."""
        transport = self._transport
        if transport is None:
            raise RuntimeError("send on a connection that is not open")
        now_s = perf_counter()
        self.moved_s = now_s
        self._parser.expect(is_bodiless=request.method == b"HEAD")
        self._expected = request.expected
        self._kept_pieces = []
        self._received_bytes = 0
        self._is_intact = True
        self._is_waiting = True
        head = self._signer.head(request, now_s)
        body = request.body
        if len(body) <= _ONE_WRITE_BYTES:
            transport.write(b"".join((head, body)) if body else head)
        else:
            transport.write(head)
            self._unsent = memoryview(body)
            self._write_unsent()

    def close(self, reason: str = "") -> None:
        """Close the connection. A pending request gets `on_lost` with the reason."""
        transport = self._transport
        self._transport = None
        if transport is not None:
            transport.abort()
        self._unsent = b""
        if self._is_waiting:
            self._is_waiting = False
            self._on_lost(reason or "connection closed")

    # The callbacks of asyncio.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(
            "asyncio.Transport", transport
        )  # uvloop's transports do not inherit from it.
        self._transport.set_write_buffer_limits(high=_PIECE_BYTES)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        try:
            is_done = self._parser.feed(self._buffer[:nbytes])
        except MalformedAnswer as error:
            self.close(f"malformed response: {error}")
            return
        if is_done:
            self._finish()
        else:
            self.moved_s = perf_counter()

    def eof_received(self) -> bool:
        """Treat EOF as the end of a response that has no length."""
        if self._is_waiting and self._parser.feed_end():
            self._finish()
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._unsent = b""
        if self._is_waiting:
            self._is_waiting = False
            self._on_lost(f"connection lost: {exc}" if exc else "connection closed by the server")

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self.moved_s = perf_counter()
        self._write_unsent()

    def _write_unsent(self) -> None:
        """Write the remainder of the request body, until it is complete or the transport asks for a pause."""
        transport = self._transport
        while self._unsent and not self._is_paused and transport is not None:
            piece = self._unsent[:_PIECE_BYTES]
            self._unsent = self._unsent[_PIECE_BYTES:]
            transport.write(piece)

    def _on_body(self, piece: bytes | memoryview) -> None:
        """Compare a piece of the response body with the expected content. Keep it instead if there is none, or for an error."""
        expected = self._expected
        if expected is not None and self._parser.status < 300:
            # This is one memcmp, which is stronger than a hash and many times cheaper.
            if not expected.pool.startswith(piece, expected.offset + self._received_bytes):
                self._is_intact = False
        elif self._received_bytes < _KEPT_BYTES_MAX:
            self._kept_pieces.append(bytes(piece))
        self._received_bytes += len(piece)

    def _finish(self) -> None:
        """Pass the complete response to `on_answer`. Close the connection first if it cannot take another request."""
        parser = self._parser
        self._is_waiting = False
        expected = self._expected
        if expected is not None and self._received_bytes != expected.length:
            self._is_intact = False
        answer = Answer(
            status=parser.status,
            body=b"".join(self._kept_pieces),
            length=self._received_bytes,
            is_intact=self._is_intact,
            etag=parser.header(b"etag"),
            content_length=parser.header(b"content-length"),
        )
        # After an early error response, the server would read the unsent part of the body as the next request.
        if not parser.keeps_alive or self._unsent:
            self.close()
        self._on_answer(answer)


async def open_connection(
    target: Target,
    signer: Signer,
    *,
    on_answer: Callable[[Answer], None],
    on_lost: Callable[[str], None],
) -> Connection:
    """Connect with a timeout of 10 seconds. Raises `OSError`, which includes timeouts and TLS errors."""
    loop = asyncio.get_running_loop()
    context = target.tls_context()
    async with asyncio.timeout(_CONNECT_DEADLINE_S):
        _, connection = await loop.create_connection(
            lambda: Connection(signer, on_answer=on_answer, on_lost=on_lost),
            target.host,
            target.port,
            ssl=context,
            server_hostname=target.host if context else None,
        )
    return connection
