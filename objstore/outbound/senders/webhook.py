"""The webhook sender: HTTP POST over persistent connections. Only a 2xx status acknowledges; redirects are not followed.

It writes requests directly to the transport, because a general HTTP client needs nearly as much CPU time for a request as the
server needs for the PUT that caused it.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import Iterator, Sequence
from typing import Final, cast
from urllib.parse import unquote

import httptools

from objstore import __version__
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.http import Endpoint
from objstore.outbound.proxy import proxy_for
from objstore.outbound.senders.sender import Message, Sender
from objstore.rpc.tcp import handed_over
from objstore.runtime.tasks import gather

__all__ = ["SENDER"]

_RESPONSE_BYTES_MAX: Final = 1024 * 1024


class _Connection(asyncio.Protocol):
    """One HTTP/1.1 connection, with one request at a time."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._deadline_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        """One timer serves many requests, which is cheaper than one for each."""
        self._parser = httptools.HttpResponseParser(self)
        self._response: asyncio.Future[int] | None = None
        self._status = self._received = 0
        self._is_open = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    @property
    def is_reusable(self) -> bool:
        """Whether it is open and expects no response, also not to a request that was cancelled."""
        return self._is_open and self._response is None

    def post(self, request: bytes) -> asyncio.Future[int]:
        """Return the response status, or 0 if the connection ended without one."""
        response: asyncio.Future[int] = self._loop.create_future()
        if not self._is_open:
            response.set_result(0)
            return response
        self._response = response
        self._status = self._received = 0
        self._transport.write(request)
        self._deadline_s = self._loop.time() + self._timeout_s
        if self._timer is None:
            self._check_deadline()
        return response

    def _check_deadline(self) -> None:
        self._timer = None
        if self._response is None:
            return
        if self._loop.time() < self._deadline_s:
            self._timer = self._loop.call_at(self._deadline_s, self._check_deadline)
        else:
            self.close(TimeoutError())

    def data_received(self, data: bytes) -> None:
        self._received += len(data)
        if self._response is None or self._received > _RESPONSE_BYTES_MAX:
            self.close()
            return
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self.close(ValueError("the response is not HTTP"))

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        self._status = status if status >= 200 else 0

    def on_message_complete(self) -> None:
        if self._status:
            self._finish()
            if not self._parser.should_keep_alive():
                self.close()

    def connection_lost(self, _error: Exception | None) -> None:
        self.close()

    def close(self, error: Exception | None = None) -> None:
        if self._is_open:
            self._is_open = False
            self._transport.abort()
            if self._timer is not None:
                self._timer.cancel()
        self._finish(error)

    def _finish(self, error: Exception | None = None) -> None:
        response, self._response = self._response, None
        if response is None or response.done():
            return
        if error is None or self._status:
            response.set_result(self._status)
        else:
            response.set_exception(error)


class WebhookSender(Sender):
    """Posts the messages of different keys concurrently."""

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        self._limit = int(target.option("connections"))
        self._batch = int(target.option("batch"))
        self._slots = asyncio.Semaphore(self._limit)
        self._idle: list[_Connection] = []
        self._is_closed = False
        self._endpoint = Endpoint.of(target.url)

    async def connect(self) -> None:
        self._tls = self.tls("https")
        self._proxy = proxy_for(self.target.url)
        path = (self.url.path or "/") + (f"?{self.url.query}" if self.url.query else "")
        authorization = self._authorization()
        self._head = (
            self._endpoint.request_start("POST", path, self._proxy)
            + f"Host: {self.target.hosts}\r\nUser-Agent: objstore/{__version__}\r\n"
            + (f"Authorization: {authorization}\r\n" if authorization else "")
            + "Content-Type: application/json\r\nContent-Length: "
        ).encode()
        self._idle.append(await self._open())

    def _authorization(self) -> str:
        if token := self.target.option("auth_token"):
            return token if " " in token else f"Bearer {token}"
        if self.url.username:
            login = unquote(f"{self.url.username}:{self.url.password or ''}")
            return f"Basic {b64encode(login.encode()).decode()}"
        return ""

    def deadline_s(self) -> None:
        """Each request has its own."""

    async def send(self, messages: Sequence[Message]) -> None:
        starts = range(0, len(messages), self._batch)
        groups = (messages[start : start + self._batch] for start in starts)
        lanes = min(self._limit, len(starts))
        if lanes == 1:
            await self._post_all(groups)
            return
        await gather([self._post_all(groups) for _ in range(lanes)], cancel_on_error=False)

    async def close(self) -> None:
        self._is_closed = True
        while self._idle:
            self._idle.pop().close()

    async def _post_all(self, groups: Iterator[Sequence[Message]]) -> None:
        """Post groups one after another, on one connection for as long as it stays open."""
        async with self._slots:
            connection = self._idle.pop() if self._idle else None
            try:
                for group in groups:
                    request = self._request(group)
                    status = await connection.post(request) if connection is not None else 0
                    if not status:  # The server may have closed the connection between requests.
                        connection = await self._open()
                        status = await connection.post(request)
                    if not 200 <= status < 300:
                        raise self._rejection(status)
                    for message in group:
                        message.is_sent = True
            finally:
                if connection is not None and connection.is_reusable and not self._is_closed:
                    self._idle.append(connection)
                elif connection is not None:
                    connection.close()

    def _request(self, group: Sequence[Message]) -> bytes:
        body = group[0].body
        if len(group) > 1:
            body = b'{"Records":[%b]}' % b",".join([message.record for message in group])
        return b"%b%d\r\n\r\n%b" % (self._head, len(body), body)

    async def _open(self) -> _Connection:
        name = self._endpoint.host if self._tls else None
        async with asyncio.timeout(self.timeout_s):
            connected = await self._endpoint.connect(self._proxy)
            with handed_over(connected):
                _, connection = await asyncio.get_running_loop().create_connection(
                    lambda: _Connection(self.timeout_s),
                    sock=connected,
                    ssl=self._tls,
                    server_hostname=name,
                )
        return connection

    def _rejection(self, status: int) -> OutboundError:
        cause = f"responded with HTTP {status}" if status else "closed without a response"
        if self._proxy and self._tls is None:  # The response can be the proxy's own.
            cause += f" through {self._proxy}"
        if status == 407:
            cause += "; check its user name and password"
        elif 300 <= status < 400:
            cause += "; redirects are not followed, so give the target the final URL"
        elif status in {401, 403}:
            cause += "; check the option auth_token"
        return OutboundError(f"{self.target.hosts} {cause}", retryable=True, status=status)


SENDER: Final = WebhookSender
