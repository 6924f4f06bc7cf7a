"""A minimal HTTP/1.1 client for etcd, Vault and OIDC issuers: one request at a time per connection, buffered or streamed.

These calls are on the request path of every process, so they avoid the import time, memory and per-request cost of aiohttp.
The client follows no redirects and uses a proxy only if its caller passes one.

A failed or lost connection, and a malformed or oversized response, raise `OSError`. It means that no response will arrive; the
request may or may not have been executed. The caller sets deadlines. A connection whose response was not read to the end must be
closed, not reused.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from time import monotonic
from typing import Final
from urllib.parse import urlsplit

import httptools
from msgspec import Struct

from objstore.model.limits import MIB
from objstore.operating_system import machine
from objstore.outbound.proxy import Proxy
from objstore.rpc.tcp import connect, open_streams

__all__ = ["Endpoint", "HttpAnswer", "HttpConnection"]

_RESPONSE_BYTES_MAX: Final = 64 * MIB
_READ_BYTES: Final = 64 * 1024
_IDLE_S_MAX: Final = 10.0
"""An idle connection is not reused after this time, because the server or a load balancer may be about to close it."""
_JSON: Final = {"Content-Type": "application/json"}


class Endpoint(Struct, frozen=True):
    """The address of a server."""

    url: str
    host: str
    port: int
    is_tls: bool

    @classmethod
    def of(cls, url: str, default_port: int = 0) -> Endpoint:
        """Return the server of an `http` or `https` URL. The default port is that of the scheme, unless one is given."""
        parts = urlsplit(url)
        is_tls = parts.scheme == "https"
        port = parts.port or default_port or (443 if is_tls else 80)
        return cls(url, parts.hostname or "", port, is_tls)

    @property
    def authority(self) -> str:
        """The host and port, with an IPv6 address in brackets."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def host_header(self) -> str:
        """Like browsers, it omits the default port. Authentik copies this header into the issuer of its tokens."""
        return self.authority.removesuffix(":443" if self.is_tls else ":80")

    async def connect(self, proxy: Proxy | None) -> socket.socket:
        if proxy is None:
            return await connect(self.host, self.port)
        return await proxy.connect(self.authority if self.is_tls else "")

    def request_start(self, method: str, path: str, proxy: Proxy | None) -> str:
        """Return the request line, followed by the credentials of a proxy that reads the request."""
        if proxy is None or self.is_tls:
            return f"{method} {path} HTTP/1.1\r\n"
        return f"{method} http://{self.host_header}{path} HTTP/1.1\r\n{proxy.header_lines}"


class HttpAnswer(Struct, frozen=True):
    """A complete response."""

    status: int
    body: bytes


class _ResponseState:
    """The parser of one response, and its callbacks."""

    def __init__(self) -> None:
        self.parser = httptools.HttpResponseParser(self)
        self.pieces: list[bytes] = []
        self.is_complete = False
        self.has_head = False
        self.keeps_alive = False
        """Whether the server accepts another request. The parser forgets this after `on_message_complete`."""
        self.is_framed = False
        """Whether the headers say where the body ends. Otherwise it ends when the server closes the connection."""

    def on_header(self, name: bytes, _value: bytes) -> None:
        self.is_framed |= name.lower() in {b"content-length", b"transfer-encoding"}

    def on_headers_complete(self) -> None:
        self.has_head = self.parser.get_status_code() >= 200  # 1xx responses are skipped.
        self.is_framed &= self.has_head

    def on_body(self, data: bytes) -> None:
        self.pieces.append(data)

    def on_message_complete(self) -> None:
        self.is_complete = self.has_head
        self.keeps_alive = bool(self.parser.should_keep_alive())


class HttpConnection:
    """One connection. Not to be used by two tasks at once."""

    def __init__(
        self,
        endpoint: Endpoint,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        proxy: Proxy | None = None,
    ) -> None:
        self.endpoint = endpoint
        self._proxy = proxy
        self._reader = reader
        self._writer = writer
        self._response = _ResponseState()
        self._is_idle = True
        self._idle_since = monotonic()

    @classmethod
    async def open(
        cls, endpoint: Endpoint, tls: ssl.SSLContext | None, proxy: Proxy | None = None
    ) -> HttpConnection:
        connected = await endpoint.connect(proxy)
        machine.detect_dead_peer(connected)
        secured = tls if endpoint.is_tls else None
        return cls(endpoint, *await open_streams(connected, secured, endpoint.host), proxy)

    @property
    def is_reusable(self) -> bool:
        """Whether another request may be sent: the last response was read recently, and the connection is open."""
        is_open = not self._reader.at_eof() and not self._writer.is_closing()
        return self._is_idle and is_open and monotonic() - self._idle_since < _IDLE_S_MAX

    @property
    def status(self) -> int:
        """The status of the current response, or 0 until its headers have arrived."""
        return int(self._response.parser.get_status_code()) if self._response.has_head else 0

    def send(self, path: str, body: bytes, headers: dict[str, str], method: str = "POST") -> None:
        """Write a request without waiting for the response."""
        self._is_idle = False
        self._response = _ResponseState()
        lines = [
            f"Host: {self.endpoint.host_header}",
            f"Content-Length: {len(body)}",
            *(f"{name}: {value}" for name, value in (_JSON | headers).items()),
        ]
        head = self.endpoint.request_start(method, path, self._proxy) + "\r\n".join(lines)
        self._writer.write(head.encode("latin-1") + b"\r\n\r\n" + body)

    async def receive(self) -> bytes:
        """Return the next bytes of the response body, or no bytes at its end. Raises `OSError` if it is truncated."""
        while not self._response.pieces and not self._response.is_complete:
            data = await self._reader.read(_READ_BYTES)
            if not data:
                if self._response.is_framed or not self._response.has_head:
                    raise ConnectionResetError("the server closed the connection")
                self._response.is_complete = True
                return b""
            try:
                self._response.parser.feed_data(data)
            except httptools.HttpParserError as error:
                raise ConnectionAbortedError(f"the response is not HTTP: {error}") from error
        if self._response.is_complete:
            self._is_idle, self._idle_since = self._response.keeps_alive, monotonic()
        pieces, self._response.pieces = self._response.pieces, []
        return b"".join(pieces)

    async def exchange(
        self,
        path: str,
        body: bytes,
        headers: dict[str, str],
        method: str = "POST",
        *,
        limit_bytes: int = _RESPONSE_BYTES_MAX,
    ) -> HttpAnswer:
        """Send a request and return its whole response."""
        self.send(path, body, headers, method)
        await self._writer.drain()
        pieces: list[bytes] = []
        size_bytes = 0
        while not self._is_idle:
            piece = await self.receive()
            pieces.append(piece)
            size_bytes += len(piece)
            if size_bytes > limit_bytes:
                raise ConnectionAbortedError("the response is too large")
            if self._response.is_complete:
                break
        if self._proxy and self.status == 407:
            raise self._proxy.rejection(self.status, self.endpoint.authority)
        return HttpAnswer(self.status, b"".join(pieces))

    def close(self) -> None:
        """Abort the connection and any request in flight."""
        self._writer.transport.abort()
