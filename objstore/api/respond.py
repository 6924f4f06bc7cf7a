"""Response sending: complete replies as two ASGI messages, streams with back-pressure.

A stream that fails after its head was sent cannot become an error document. `StreamAborted` makes the server close the
connection, so that the client sees a short read and never a truncated success.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, MutableMapping
from contextlib import aclosing
from typing import Any

from objstore.s3.reply import HeaderPairs, Reply
from objstore.scheduling.costs import SMALL_BYTES_MAX
from objstore.scheduling.ticket import CURRENT, Ticket
from objstore.service.ports import Buffer

__all__ = ["Send", "StreamAborted", "StreamDropped", "send_reply", "send_stream"]

Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]

_BODILESS = frozenset({204, 304})


class StreamAborted(Exception):
    """The head of an answer is out and its body cannot be completed."""


class StreamDropped(Exception):
    """Ends a chunked response on purpose as incomplete, without waiting for the client to read it.

    Go's HTTP client quotes `reason`, which is one line of text, in the error of its next read.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


async def send_reply(
    send: Send, reply: Reply, envelope: HeaderPairs, body: Buffer | None = None, *, is_head: bool
) -> int:
    """Send a complete answer; return the number of body bytes sent."""
    content: Buffer = reply.body if body is None else body
    headers = reply.headers + envelope
    if reply.status in _BODILESS:
        content = b""
    else:
        length = len(content) if reply.content_length is None else reply.content_length
        headers.append((b"Content-Length", b"%d" % length))
        if is_head:
            content = b""
    ticket = CURRENT.get()
    if body is None and len(content) > SMALL_BYTES_MAX:
        ticket.count_held(2 * len(content))  # with the rows that it was encoded from
    await send({"type": "http.response.start", "status": reply.status, "headers": headers})
    if content and ticket.meter is not None and ticket.meter.is_limited:
        await _send_piece(send, ticket, content)
        await send({"type": "http.response.body", "body": b""})
    else:
        if content:
            ticket.count(len(content))
        await send({"type": "http.response.body", "body": content})
    return len(content)


async def send_stream(
    send: Send, reply: Reply, envelope: HeaderPairs, chunks: AsyncGenerator[Buffer, None]
) -> int:
    """Send a head and then the bytes as they come; return the number of body bytes sent.

    Raises `StreamAborted` when the stream fails or has another length than announced.
    """
    length = reply.content_length or 0
    headers = [*reply.headers, *envelope, (b"Content-Length", b"%d" % length)]
    await send({"type": "http.response.start", "status": reply.status, "headers": headers})
    sent, ticket = 0, CURRENT.get()
    try:
        async with aclosing(chunks) as pieces:
            async for piece in pieces:
                sent += len(piece)
                await _send_piece(send, ticket, piece)
                del piece  # Its buffer can be reused while the next piece is read.
    except Exception as error:
        raise StreamAborted(f"stream failed after {sent} of {length} bytes") from error
    if sent != length:
        raise StreamAborted(f"stream ended after {sent} of {length} bytes")
    await send({"type": "http.response.body", "body": b""})
    return sent


async def _send_piece(send: Send, ticket: Ticket, piece: Buffer) -> None:
    """Under a rate limit, send in slices that keep the pauses short."""
    meter = ticket.meter
    while meter is not None and meter.is_limited and len(piece) > meter.piece_bytes:
        view, size = memoryview(piece), meter.piece_bytes
        await ticket.throttle(0, size)
        ticket.count(size)
        await send({"type": "http.response.body", "body": view[:size], "more_body": True})
        piece = view[size:]
    await ticket.throttle(0, len(piece))
    ticket.count(len(piece))
    await send({"type": "http.response.body", "body": piece, "more_body": True})
