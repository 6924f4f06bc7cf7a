"""The HTTP/1.1 protocol of one connection: uvicorn's httptools protocol, hardened for an object store.

It adds the following to its base class:
- Malformed HTTP and oversized heads get S3 error documents.
- A body that the application did not read is never parsed as the next request. A short remainder is read and dropped.
- Raw bytes above 0x7F in a request target are percent-encoded, which names the same key and is what clients sign.
- The parser rejects `Transfer-Encoding` together with `Content-Length`, and a repeated `Content-Length` (s3 rule 9.5).

It does not support HTTP/2 or WebSockets, and does nothing that depends on the S3 operation.
"""

from __future__ import annotations

import asyncio
import math
from typing import Any

import httptools
import structlog

from objstore.model.limits import KIB
from objstore.policy.source_ip import HIDES_CLIENT, PROXY_HEADERS
from objstore.server.http.capacity import (
    COUNTED_BYTES_MIN,
)
from objstore.server.http.connection import LINGER_S, HttpConnection
from objstore.server.http.exchange import DRAIN_BYTES_MAX, BodyEnd, Exchange
from objstore.server.http.head import render_error
from objstore.server.http.rejections import REFUSALS, RefusedError, refuse_host
from objstore.server.http.request_lines import decoded_path, escape_line, origin_form, part_end

__all__ = ["HttpProtocol"]

HEAD_BYTES_MAX = 64 * KIB
"""Bound of a request head in memory. The S3 limit (8 KiB, rule 1.6.6) is the application's, with S3's own answer.

It bounds every run of bytes that are no body, so also chunk extensions and trailers.
"""
TARGET_BYTES_MAX = 16 * KIB
"""A key of 1,024 bytes, percent-encoded, plus a presigned query with a session token fits several times."""

_log = structlog.get_logger("objstore.http")


def _has_valid_host(scope: dict[str, Any]) -> bool:
    """Return whether a request has exactly one Host header. HTTP/1.0 may have none."""
    count = [name for name, _ in scope["headers"]].count(b"host")
    return count == 1 or (count == 0 and scope["http_version"] == "1.0")


def _expects_continue(headers: list[tuple[bytes, bytes]]) -> bool:
    return b"100-continue" in [value.lower() for name, value in headers if name == b"expect"]


class HttpProtocol(HttpConnection):
    """Parses the requests of a connection, and runs them in order."""

    __slots__ = ()

    # --- bytes in -----------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:  # type: ignore[override]  # transports pass only bytes
        """Parse received bytes. Malformed input gets an S3 error document or closes the connection, and never raises."""
        if self._is_deaf:
            self._drop(len(data))
            return
        self._fed_bytes += len(data)
        self._bare_bytes += len(data)
        if not self._is_in_message:
            self._is_in_message = True
            self._deadline_s = self.limits.now_s + self.limits.head_s
        try:
            if len(data) <= self._body_left or data.isascii():
                self._parse(data)
            else:
                self._parse_in_parts(data)
        except httptools.HttpParserError as error:
            self._malformed(error)
            return
        if self._bare_bytes > HEAD_BYTES_MAX and self._is_in_message:
            self._refuse_head()
        elif len(data) > COUNTED_BYTES_MIN or self.flow.read_paused:
            self.count_memory(read_bytes=len(data))

    def _parse_in_parts(self, data: bytes) -> None:
        """Feed the parser, so that each request line in which there are raw bytes begins a part."""
        while data and not self._is_deaf:
            if self._body_left > 0:
                end = self._body_left
            elif data.isascii():
                end = len(data)
            else:
                data = escape_line(data) if self._line_is_open else data
                end = part_end(data, is_in_head=self._is_in_head)
            self._parse(data[:end])
            data = data[end:]

    def _parse(self, data: bytes) -> None:
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserUpgrade as offer:
            self._decline_upgrade(memoryview(data)[offer.args[0] :])
        if self._is_in_message and self._line_is_open and b"\n" in data:
            self._line_is_open = False

    def _decline_upgrade(self, rest: memoryview) -> None:
        """Continue with HTTP/1.1 after a head that offers an upgrade (RFC 9110, section 7.8).

        The parser stops at such a head. A new parser is given only the framing of the body, and then reads the rest.
        """
        while self._framing_of_body:
            framing, self._framing_of_body = self._framing_of_body, b""
            self.parser = httptools.HttpRequestParser(self)
            self._is_reframing = True
            self.parser.feed_data(b"PUT / HTTP/1.1\r\n" + framing + b"\r\n\r\n")
            self._is_reframing = False
            try:
                self.parser.feed_data(rest)
            except httptools.HttpParserUpgrade as offer:
                rest = rest[offer.args[0] :]
            else:
                return
        self._end_after_this()

    def on_message_begin(self) -> None:
        self.url = b""
        self.headers = []
        self._is_in_message = True
        self._line_is_open = not self._is_reframing

    def on_url(self, url: bytes) -> None:
        self.url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        """Collect a header. Trailers of a chunked body are dropped, because the request was authorized without them."""
        if self._is_in_head:
            self.headers.append((name.lower(), value.rstrip(b" \t")))

    def on_headers_complete(self) -> None:
        """Pass the request to the application, or queue it behind the one in flight."""
        if self._is_reframing:
            return
        self._line_is_open = self._is_in_head = False
        self._deadline_s = math.inf
        self._bare_bytes = 0
        by_name = dict(self.headers)
        if b"content-length" in by_name:
            # The parser accepts only 64-bit lengths, but more leading zeros than `int` does.
            self._body_left = int(by_name[b"content-length"][-20:])
        scope = self._make_scope(by_name)
        previous = self.cycle
        self.cycle = exchange = Exchange(self, self.app, scope)
        if len(by_name) != len(self.headers) or b"host" not in by_name:
            exchange.app = self.app if _has_valid_host(scope) else refuse_host
        if scope["http_version"] == "1.1":
            exchange.keep_alive = self.parser.should_keep_alive() and not self.is_retiring
            exchange.expects_continue = b"expect" in by_name and _expects_continue(self.headers)
        if self.limits.surplus and self in self.limits.surplus:
            self._judge_surplus(exchange)
        if previous is None or previous.response_complete:
            self._begin(exchange)
        else:
            self.flow.pause_reading()
            self.pipeline.appendleft(exchange)

    def _make_scope(self, by_name: dict[bytes, bytes]) -> dict[str, Any]:
        """Return the ASGI scope of the parsed head, whose target is split but not interpreted (s3 rules 1.2.1 to 1.2.4)."""
        parser, scope = self.parser, self._scope_template.copy()
        scope["http_version"] = version = parser.get_http_version()
        scope["method"] = method = parser.get_method().decode()
        if version not in {"1.1", "1.0"} or method == "CONNECT":
            raise RefusedError(505 if method != "CONNECT" else 405)
        if parser.should_upgrade():
            self._note_body_of_upgrade(by_name)
        raw_path, _, scope["query_string"] = self.url.partition(b"?")
        if raw_path[:1] != b"/" and b"://" in raw_path:
            raw_path = origin_form(raw_path, by_name.get(b"host"))
        if len(self.url) > TARGET_BYTES_MAX:
            raise RefusedError(414)
        scope["raw_path"] = raw_path
        scope["path"] = decoded_path(raw_path)
        scope["headers"] = self.headers
        if not PROXY_HEADERS.isdisjoint(by_name):
            scope[HIDES_CLIENT] = True
        if self._is_from_proxy:
            self.limits.proxies.apply(scope)
        return scope

    def _note_body_of_upgrade(self, by_name: dict[bytes, bytes]) -> None:
        """Record the framing of a body that comes with an upgrade offer.

        The parser takes that body for bytes of the other protocol. Without it, a write would store an empty object.
        """
        if coding := by_name.get(b"transfer-encoding"):
            if coding.lower() != b"chunked":
                raise RefusedError(501)
            self._framing_of_body = b"Transfer-Encoding: chunked"
        elif self._body_left > 0:
            self._framing_of_body = b"Content-Length: %d" % self._body_left

    def _begin(self, exchange: Exchange) -> None:
        """Have a request answered, by the task of this connection; it is made with the first one."""
        self._begun = exchange
        if self._answering is None:
            self._answering = self.loop.create_task(self._answer_all(exchange))
            self._answering.add_done_callback(self.tasks.discard)
        elif self._idle is None or self._idle.done():
            self._following = exchange
            return
        else:
            self._idle.set_result(exchange)
        self.tasks.add(self._answering)

    async def _answer_all(self, exchange: Exchange | None) -> None:
        """Answer one request after the other until the connection is lost.

        A task for each request would cost as much as a look-up. Between requests it is none of the tasks in flight.
        """
        while exchange is not None:
            await exchange.run()
            exchange, self._following = self._following, None
            if exchange is not None:
                await asyncio.sleep(0)  # other connections come first
            elif self.parser is not None:
                self.tasks.discard(self._answering)
                self._idle = self.loop.create_future()
                exchange = await self._idle

    def on_body(self, body: bytes) -> None:
        """Hand on a piece of the body, or count it where nobody wants it."""
        self._bare_bytes = 0
        self._body_left -= len(body)
        if self._unread_after is not None:
            self._unread_after += len(body)
            if self._unread_after > DRAIN_BYTES_MAX:
                self._linger()
        elif self.cycle is not None:
            self.cycle.feed(body)

    def on_message_complete(self) -> None:
        if self._framing_of_body:
            return
        self._is_in_message = False
        self._is_in_head = self._line_is_open = True
        self._bare_bytes = 0
        if self._unread_after is not None:
            self._unread_after = None
            self._rest()
        elif self.cycle is not None:
            self.cycle.complete_body()

    # --- answers out --------------------------------------------------------------------------------------

    def answer_complete(self, exchange: Exchange) -> None:
        """Go on after a complete answer: next request, rest, or the end."""
        self.server_state.total_requests += 1
        if self.transport.is_closing():
            return
        if not exchange.keep_alive:
            self._finish(is_body_read=exchange.body_complete)
            return
        if self.pipeline:
            self._begin(self.pipeline.pop())
        elif exchange.body_complete:
            self._rest()
        else:
            self._unread_after = 0
            self._deadline_s = self.limits.now_s + LINGER_S
        # Not while requests wait: each answer would let in a read full of further ones, and the queue would grow.
        self.resume_reading()

    # --- faults of the peer ---------------------------------------------------------------------------------

    def _end_after_this(self) -> None:
        """Take no further request: the client asked for another protocol, which it does not get."""
        self._is_deaf = True
        if self.cycle is not None:
            self.cycle.keep_alive = False

    def _malformed(self, error: httptools.HttpParserError) -> None:
        cause = error.__context__
        if isinstance(cause, RefusedError):
            is_head = self.parser.get_method() == b"HEAD"
            self._refuse_or_cut(*REFUSALS[cause.status], is_head_request=is_head)
        elif isinstance(error, httptools.HttpParserCallbackError):
            _log.error("protocol_failed", exc_info=cause)
            self._refuse_or_cut(
                500, "InternalError", "We encountered an internal error. Please try again."
            )
        else:
            self._refuse_or_cut(
                400, "BadRequest", "An error occurred when parsing the HTTP request."
            )

    def _refuse_head(self) -> None:
        text = "Your request header section exceeds the maximum allowed size."
        self._refuse_or_cut(400, "RequestHeaderSectionTooLarge", text)

    def _refuse_or_cut(
        self, status: int, code: str, message: str, *, is_head_request: bool = False
    ) -> None:
        """Answer a fault by itself where no answer is under way; otherwise let that one be the last."""
        exchange = self.cycle
        if exchange is not None and not exchange.response_complete:
            self._is_deaf = True
            exchange.keep_alive = False
            exchange.end_body(BodyEnd.BROKEN)
            return
        self._refuse(status, code, message, is_head_request=is_head_request)

    def _refuse(
        self, status: int, code: str, message: str, *, is_head_request: bool = False
    ) -> None:
        self.transport.write(
            render_error(status, code, message, self.limits.date, is_head_request=is_head_request)
        )
        self._linger()
