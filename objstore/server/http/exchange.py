"""One HTTP request and its response: the ASGI side of the protocol.

Guarantees:
- The head and the first body bytes go out in one write, so a small response is one TCP segment (and one TLS record), never two
  that wait for each other.
- `100 Continue` is sent only at the first `receive()`, so every error that does not depend on the body is sent before the client
  sends the body (s3 rule 1.6.1).
- Response bodies may be `bytes`, `bytearray` or `memoryview` and reach the transport without a copy.
- A response that ends before its declared length aborts the connection, so a client sees a short read, never a truncated success.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, Protocol

import structlog
from uvicorn.protocols.http.flow_control import FlowControl

from objstore.api.respond import StreamDropped
from objstore.model.errors import ClientDisconnected, InvariantError, check
from objstore.scheduling.ticket import CURRENT
from objstore.server.http.capacity import COUNTED_BYTES_MIN
from objstore.server.http.head import HeadDate, render_error, render_head
from objstore.service.ports import Buffer

__all__ = ["BODY_BUFFER_BYTES", "DRAIN_BYTES_MAX", "BodyEnd", "Exchange"]

BODY_BUFFER_BYTES = 256 * 1024
"""Request body held for an application that reads more slowly than the client sends; beyond it the socket is not read."""

DRAIN_BYTES_MAX = 64 * 1024
"""Rest of an unread body that is cheaper to read than a new connection."""

_JOIN_BYTES_MAX = 64 * 1024
"""Up to this size head and body are joined by copying; above, they are handed over as two buffers."""

_HANDED_ALONE_BYTES_MIN = 16 * 1024
"""Pieces of a body below this size are joined for the application; a copy of larger ones costs more than one call more."""

_log = structlog.get_logger("objstore.http")


class BodyEnd:
    """Why `receive` says `http.disconnect` (key `cause` of the message)."""

    GONE = "gone"
    """The client closed the connection."""
    BROKEN = "broken"
    """The framing of the body is malformed; an answer still reaches the client."""
    STALLED = "stalled"
    """The client stopped sending; an answer may still reach it."""
    ANSWERED = "answered"
    """The answer is complete."""


class Connection(Protocol):
    """The interface that an `Exchange` needs from its HTTP connection."""

    transport: asyncio.Transport
    loop: asyncio.AbstractEventLoop
    flow: FlowControl
    tasks: set[asyncio.Task[None]]
    """The requests in flight on all connections of the listener."""
    date: HeadDate
    write_bytes_max: int
    """The longest piece of a body that the transport gets at once."""

    def resume_reading(self) -> None: ...

    def answer_complete(self, exchange: Exchange) -> None: ...

    def count_memory(self, *, written_bytes: int) -> None: ...


class Exchange:
    """The state of one request and its response. The application gets `receive` and `send`."""

    __slots__ = (
        "_body_left",
        "_body_told",
        "_chunks",
        "_connection",
        "_head",
        "_is_chunked",
        "_waiter",
        "app",
        "body_bytes_buffered",
        "body_complete",
        "body_end",
        "buffer_bytes_max",
        "expects_continue",
        "is_being_read",
        "is_disconnected",
        "keep_alive",
        "response_complete",
        "response_started",
        "scope",
    )
    # Set when the response starts.
    _body_left: int | None
    _is_chunked: bool

    def __init__(
        self,
        connection: Connection,
        app: Callable[[Any, Any, Any], Awaitable[None]],
        scope: MutableMapping[str, Any],
    ) -> None:
        self._connection = connection
        self.app = app
        self.scope = scope
        self.keep_alive = self.expects_continue = self.is_being_read = False
        self.is_disconnected = self.body_complete = self._body_told = False
        self.response_started = self.response_complete = False
        self.body_end: str | None = None
        self._chunks: list[bytes] = []
        self.body_bytes_buffered = 0
        self.buffer_bytes_max = BODY_BUFFER_BYTES
        self._waiter: asyncio.Future[None] | None = None
        self._head = b""
        """The response head, until it is written together with the first body bytes."""

    @property
    def is_waiting_for_body(self) -> bool:
        """Whether the application waits for bytes that the client has not sent."""
        return self._waiter is not None and not self.body_complete

    # --- from the connection ------------------------------------------------------------------------------

    def feed(self, data: bytes) -> None:
        """Buffer received body bytes, and pause reading when the buffer is full."""
        self._chunks.append(data)
        self.body_bytes_buffered += len(data)
        if self.body_bytes_buffered >= self.buffer_bytes_max:
            self._connection.flow.pause_reading()
        if self._waiter is not None:
            self._wake()

    def complete_body(self) -> None:
        """Record that the body ended as its framing announced."""
        self.body_complete = True
        if self._waiter is not None:
            self._wake()

    def end_body(self, cause: str) -> None:
        """Note that no more of the body will come."""
        self.body_end = self.body_end or cause
        self._wake()

    def disconnect(self) -> None:
        """Note that the client is gone: nothing that is sent from now on arrives."""
        self.is_disconnected = True
        self.end_body(BodyEnd.GONE)

    def _wake(self) -> None:
        waiter = self._waiter
        if waiter is not None:
            self._waiter = None
            if not waiter.done():
                waiter.set_result(None)

    # --- for the application --------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run the application for this request; whatever it does, the connection ends in a known state."""
        try:
            await self.app(self.scope, self.receive, self.send)
        except asyncio.CancelledError:
            self._connection.transport.abort()
            raise
        except StreamDropped as dropped:
            self._drop(dropped.reason)
        except Exception as error:  # noqa: BLE001 - the last edge: a request must not take others with it
            self._report(error)
            self._fail()
        else:
            if not self.response_complete and not self.is_disconnected:
                _log.error("application_left_answer_open", path=self.scope["path"])
                self._fail()

    def _drop(self, reason: str) -> None:
        """The reason takes the place of a trailer. A bare CR makes it invalid, so that a proxy does not complete the response."""
        transport = self._connection.transport
        if reason and self._is_chunked and not self.is_disconnected:
            transport.write(b"%b0\r\n%b\r \r\n\r\n" % (self._head, reason.encode()))
            transport.close()
        else:
            transport.abort()

    def _report(self, error: Exception) -> None:
        method, path = self.scope["method"], self.scope["path"]
        if self.is_disconnected:
            _log.debug("client_gone", method=method, path=path)
        elif self.response_started:
            _log.error("answer_cut", method=method, path=path, exc_info=error)
        else:
            _log.error("application_failed", method=method, path=path, exc_info=error)

    def _fail(self) -> None:
        """End an answer that cannot be completed: a 500 while that is possible, else cut."""
        if self.is_disconnected:
            return
        if self.response_started and not self._head:
            self._connection.transport.abort()
            return
        message = "We encountered an internal error. Please try again."
        self._connection.transport.write(
            render_error(500, "InternalError", message, self._connection.date)
        )
        self._head = b""
        self.keep_alive = False
        self._complete()

    async def receive(self) -> dict[str, Any]:
        """Return the next piece of the body, or `http.disconnect` with its cause."""
        self.is_being_read = True
        if self.expects_continue and not self.response_started:
            self.expects_continue = False
            # An empty body is waited for, too: botocore takes the next answer on the connection for headers if it gets
            # a final status where it waits for this one.
            transport = self._connection.transport
            if not (self.body_complete and self._chunks) and not transport.is_closing():
                transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        while True:
            if self.response_complete:
                return {"type": "http.disconnect", "cause": BodyEnd.ANSWERED}
            if self._chunks or (self.body_complete and not self._body_told):
                return self._take_body()
            if self.body_end is not None:
                return {"type": "http.disconnect", "cause": self.body_end}
            if self._waiter is not None:
                raise InvariantError("two tasks receive the body of one request")
            self._connection.resume_reading()
            CURRENT.get().end_turn()
            self._waiter = self._connection.loop.create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None

    def _take_body(self) -> dict[str, Any]:
        chunks = self._chunks
        if chunks and len(chunks[0]) >= _HANDED_ALONE_BYTES_MIN:
            body = chunks.pop(0)
        else:
            body = chunks[0] if len(chunks) == 1 else b"".join(chunks)
            self._chunks = []
        self.body_bytes_buffered -= len(body)
        if body and not self._chunks and self._connection.flow.read_paused:
            self._connection.resume_reading()
        is_last = self.body_complete and not self._chunks
        self._body_told = is_last
        return {"type": "http.request", "body": body, "more_body": not is_last}

    async def send(self, message: MutableMapping[str, Any]) -> None:
        """Take a message of the answer; returns when the transport can take more.

        Raises `ClientDisconnected` in the middle of an answer that nobody reads any more; its last message is
        dropped in silence instead, because then there is nothing left to stop.
        """
        if self.is_disconnected:
            if message.get("more_body", False):
                raise ClientDisconnected("client disconnected during the response")
            return
        if not self.response_started:
            if len(self._connection.tasks) > 1:
                # A write wakes the client, which may take over this core. Let the other requests run first, on warm caches.
                await asyncio.sleep(0)
            self._start(message)
            return
        if message["type"] != "http.response.body" or self.response_complete:
            raise InvariantError("a response message arrived out of order")
        body, more = message.get("body", b""), message.get("more_body", False)
        if len(body) > self._connection.write_bytes_max:
            await self._send_in_slices(memoryview(body), more=more)
            return
        self._write(body, more=more)
        if len(body) > COUNTED_BYTES_MIN:
            self._connection.count_memory(written_bytes=len(body))
        if self._connection.flow.write_paused:
            CURRENT.get().end_turn()
            await self._connection.flow.drain()

    async def _send_in_slices(self, body: memoryview, *, more: bool) -> None:
        step = self._connection.write_bytes_max
        for start in range(0, len(body), step):
            if self.is_disconnected and not more:
                return
            is_more = more or start + step < len(body)
            piece = body[start : start + step]
            await self.send({"type": "http.response.body", "body": piece, "more_body": is_more})

    def _start(self, message: MutableMapping[str, Any]) -> None:
        if message["type"] != "http.response.start":
            raise InvariantError("the response does not begin with its head")
        is_body_read = self.body_complete and not self.expects_continue
        rendered = render_head(
            message["status"],
            message.get("headers", ()),
            self._connection.date,
            is_head_request=self.scope["method"] == "HEAD",
            keep_alive=self.keep_alive and (is_body_read or self._can_skip_body()),
            may_chunk=self.scope["http_version"] != "1.0",
        )
        self.response_started = True
        self._head = rendered.head
        self._is_chunked = rendered.is_chunked
        self._body_left = rendered.body_bytes
        self.keep_alive = not rendered.is_last

    def _can_skip_body(self) -> bool:
        """Return whether another request can follow on the connection, although the application did not read this body.

        It cannot if a long body is left, or if the client still waits for `100 Continue`. Such a client may or may not send
        the body, so the next bytes are ambiguous. With an empty body, older botocore versions misread the next response.
        """
        if self.body_complete and self.body_bytes_buffered:
            return True
        if self.expects_continue or self.body_end is not None:
            return False
        length = dict(self.scope["headers"]).get(b"content-length")
        return length is not None and int(length) <= DRAIN_BYTES_MAX

    def _write(self, body: Buffer, *, more: bool) -> None:
        if body and self.scope["method"] == "HEAD":
            body = b""
        if self._is_chunked:
            body = _framed(body, more=more)
        elif self._body_left is not None:
            self._body_left -= len(body)
            if self._body_left:
                check(self._body_left > 0, "the response is longer than announced")
                check(more, "the response is shorter than announced")
        head, self._head = self._head, b""
        if len(body) > _JOIN_BYTES_MAX:
            self._connection.transport.writelines((head, body) if head else (body,))
        elif head or body:
            self._connection.transport.write(head + body)
        if not more:
            self._complete()

    def _complete(self) -> None:
        self.response_started = self.response_complete = True
        self._chunks.clear()
        if self._waiter is not None:
            self._wake()
        self._connection.answer_complete(self)


def _framed(body: Buffer, *, more: bool) -> bytes:
    """Return one chunk of the chunked transfer coding, and the last one where the answer ends."""
    parts = [b"%x\r\n" % len(body), body, b"\r\n"] if body else []
    if not more:
        parts.append(b"0\r\n\r\n")
    return b"".join(parts)
