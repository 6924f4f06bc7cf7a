"""The response step of the S3 pipeline: encodes the output of a handler or an error, and adds the common headers."""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

import msgspec

from objstore.api.edge import Edge
from objstore.api.exchange import Exchange
from objstore.api.respond import Send, send_reply, send_stream
from objstore.model.errors import (
    InvariantError,
    NoSuchBucket,
    ObjstoreError,
)
from objstore.model.objects import BucketRecord
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.control import is_control, wrapped
from objstore.s3.cors import shared_headers
from objstore.s3.errors import error_code, error_reply
from objstore.s3.minio_extensions import blamed_on_extension
from objstore.s3.operation import Access, Encoder
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.request import S3Request
from objstore.s3.routing.misdirected import (
    explained,
    for_browser,
)
from objstore.scheduling.ticket import CURRENT
from objstore.service.events.listeners import EventStream
from objstore.service.objects.operations import ObjectStream

__all__ = ["AuthorizedEvents", "Responder"]


class AuthorizedEvents(NamedTuple):
    """The output of a request for events, with the check that is repeated while it is sent."""

    stream: EventStream
    authorize: Callable[[], Awaitable[AuthorizationContext]]


class Responder:
    """Sends responses. The methods that send return the number of body bytes."""

    def __init__(self, edge: Edge, host_id: bytes) -> None:
        self._registry = edge.registry
        self._identities = edge.identities
        self._observer = edge.observer
        self._console_url = edge.console_url
        self._default_cors = edge.default_cors
        self._host_id = base64.b64encode(host_id)
        self.host_id = self._host_id.decode("ascii")

    def send_output(
        self, exchange: Exchange, encode: Encoder, extra: HeaderPairs
    ) -> Awaitable[int]:
        request: S3Request = exchange.request  # type: ignore[assignment]  # parsed before the handler ran
        output, send, headers = exchange.output, exchange.send, self._headers(exchange) + extra
        if isinstance(output, ObjectStream):
            reply = encode(output.head, request)
            exchange.status = reply.status
            if output.chunks is None:
                return send_reply(send, reply, headers, output.inline, is_head=False)
            return send_stream(send, reply, headers, output.chunks)
        if request.method == "GET":
            if isinstance(output, AuthorizedEvents):
                exchange.status, reply = 200, encode(output.stream, request)
                return send_events(send, reply.headers + headers, reply.body, *output)
            request = msgspec.structs.replace(request, display_name=self._identities.display_name)
        reply = encode(output, request)
        exchange.status = reply.status
        return send_reply(send, reply, headers, is_head=request.method == "HEAD")

    def send_reply(self, exchange: Exchange, reply: Reply) -> Awaitable[int]:
        exchange.status, is_head = reply.status, exchange.scope["method"] == "HEAD"
        return send_reply(exchange.send, reply, self._headers(exchange), is_head=is_head)

    async def send_error(self, exchange: Exchange, failure: Exception) -> int:
        request = exchange.request
        if request is not None and isinstance(failure, ObjstoreError):
            failure = blamed_on_extension(failure, request)
        error = self.note_error(exchange, failure)
        if request is not None:
            error = explained(error, request, exchange.operation)
            error = for_browser(error, request, self._console_url)
        reply = error_reply(
            error,
            resource=exchange.scope["raw_path"].decode("latin-1"),
            request_id=exchange.request_id,
            host_id=self.host_id,
            is_head=exchange.scope["method"] == "HEAD",
        )
        if request is not None and is_control(request):
            reply = wrapped(reply)
        exchange.status = status = reply.status
        name = exchange.operation_name
        self._observer.request_refused(name, exchange.request_id, status, error, exchange.scope)
        if isinstance(error, NoSuchBucket):
            exchange.region = None
        if request is not None and "origin" in request.headers and not exchange.cors_headers:
            await self._allow_origin_of_error(exchange, request)
        return await self.send_reply(exchange, reply)

    def note_error(self, exchange: Exchange, error: Exception) -> ObjstoreError:
        """Keep an error for the logs, and return it as an S3 error. Anything but an `ObjstoreError` is reported as a bug."""
        if isinstance(error, InvariantError) or not isinstance(error, ObjstoreError):
            self._observer.request_failed(exchange.operation_name, exchange.request_id, error)
            error = error if isinstance(error, InvariantError) else InvariantError("internal error")
        exchange.error_code = error_code(error).code
        if exchange.record is not None:
            exchange.error = error
        return error

    def allow_origin(
        self, exchange: Exchange, request: S3Request, bucket: BucketRecord | None
    ) -> None:
        """Choose the CORS headers of the response."""
        if rules := (b"" if bucket is None else bucket.cors) or self._default_cors:
            exchange.cors_headers = shared_headers(rules, request.method, request.headers)

    def envelope(self, request_id: str) -> HeaderPairs:
        """Return the headers of every response (s3 rule 1.7.1). The HTTP server adds `Date` and `Server`."""
        return [
            (b"x-amz-request-id", request_id.encode("ascii")),
            (b"x-amz-id-2", self._host_id),
        ]

    async def _allow_origin_of_error(self, exchange: Exchange, request: S3Request) -> None:
        """Add CORS headers to an error that occurred before the bucket was looked up (s3 rule 6.5.5)."""
        is_preflight = exchange.operation is not None and exchange.operation.access is Access.PUBLIC
        if request.bucket is not None and not is_preflight:
            with suppress(ObjstoreError):
                self.allow_origin(exchange, request, await self._registry.find(request.bucket))

    def _headers(self, exchange: Exchange) -> HeaderPairs:
        headers = self.envelope(exchange.request_id)
        if exchange.cors_headers:
            headers += exchange.cors_headers
        if exchange.region is not None:
            headers.append((b"x-amz-bucket-region", exchange.region.encode("ascii")))
        return headers


async def send_events(
    send: Send,
    headers: HeaderPairs,
    keep_alive: bytes,
    stream: EventStream,
    authorize: Callable[[], Awaitable[AuthorizationContext]],
) -> int:
    """Stream events until the client leaves, the server stops or `authorize` fails. Return the bytes sent.

    Authorization is repeated for each page, so a revoked key or a changed policy ends the stream. Clients then reconnect, and
    get the error. `keep_alive` is sent when there is no event, which also detects a client that has left.
    """
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    CURRENT.get().end_turn()
    sent, lines = 0, keep_alive
    with suppress(ObjstoreError):
        context = await authorize()
        while True:
            await send({"type": "http.response.body", "body": lines, "more_body": True})
            sent += len(lines)
            lines = await stream.read(context) or keep_alive
            context = await authorize()
    with suppress(ObjstoreError):
        await send({"type": "http.response.body", "body": b""})
    return sent
