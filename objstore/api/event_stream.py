"""The endless response of ListenBucketNotification."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from objstore.api.respond import Send
from objstore.model.errors import ObjstoreError
from objstore.model.objects import BucketRecord
from objstore.s3.reply import HeaderPairs
from objstore.service.notifications import EventStream

__all__ = ["send_events"]

_PING: Final = b'{"Records":null}\n'


async def send_events(
    send: Send,
    headers: HeaderPairs,
    stream: EventStream,
    authorize: Callable[[], Awaitable[BucketRecord]],
) -> int:
    """Send events until the client leaves, the server stops or `authorize` fails; return the number of body bytes.

    Authorization is repeated for each page, so a revoked key or a changed policy ends the stream. Clients then reconnect, and
    get the error. A line without records keeps the connection alive and detects a client that has left.
    """
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    sent, lines = 0, _PING
    with suppress(ObjstoreError):
        bucket = await authorize()
        while True:
            await send({"type": "http.response.body", "body": lines, "more_body": True})
            sent += len(lines)
            lines = await stream.read(bucket) or _PING
            bucket = await authorize()
    with suppress(ObjstoreError):
        await send({"type": "http.response.body", "body": b""})
    return sent
