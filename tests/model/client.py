"""An HTTP client that runs on the event loop of the nodes. It costs a fraction of an SDK and never retries."""

from __future__ import annotations

import asyncio
import json
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import md5
from typing import Any

import httptools

from objstore.console.origin_checks import HEADER
from objstore.testing.raw_client import RawCall, RawClient
from tests.model.clock import as_datetime, now_ms

ROOT, USER = "root", "user"
"""The two actors. Each name is also the access key."""
SECRET = "a-secret-of-the-model-test"
HOST = "127.0.0.1"


@dataclass
class Response:
    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    @property
    def ok(self) -> bool:
        return self.status < 300

    def element(self, name: str) -> str:
        found = re.search(f"<{name}>(.*?)</{name}>", self.body.decode())
        return found[1] if found else ""

    def json(self) -> Any:
        return json.loads(self.body)

    def __str__(self) -> str:
        return f"{self.status} {self.body[:400]!r}"


class Connection(asyncio.Protocol):
    """A keep-alive connection to a loopback port."""

    def __init__(self, loop: asyncio.AbstractEventLoop, port: int) -> None:
        self.port = port
        self._loop = loop
        self._transport: Any = None

    def send(self, call: RawCall) -> Response:
        """Run the event loop until the response is complete. A connection that breaks gives the status 599."""
        if self._transport is None or self._transport.is_closing():
            self._loop.run_until_complete(
                self._loop.create_connection(lambda: self, HOST, self.port)
            )
        self._response, self._done = Response(), self._loop.create_future()
        self._parser = httptools.HttpResponseParser(self)
        target = f"{call.path}?{call.query_string}" if call.query else call.path
        lines = [f"{call.method} {target} HTTP/1.1", f"content-length: {len(call.body)}"]
        lines += [f"{name}: {value}" for name, value in call.headers]
        self._transport.write("\r\n".join([*lines, "", ""]).encode() + call.body)
        self._loop.run_until_complete(self._done)
        if self._response.headers.get("connection") == "close":
            self.close()
        return self._response

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()
            self._loop.run_until_complete(self._closed)

    def connection_made(self, transport: Any) -> None:
        self._transport, self._closed = transport, self._loop.create_future()

    def connection_lost(self, _error: Exception | None) -> None:
        self._transport = None
        self._closed.set_result(None)
        self._finish(599)

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_header(self, name: bytes, value: bytes) -> None:
        self._response.headers[name.decode().lower()] = value.decode()

    def on_body(self, body: bytes) -> None:
        self._response.body += body

    def on_message_complete(self) -> None:
        self._finish(self._parser.get_status_code())

    def _finish(self, status: int) -> None:
        if not self._done.done():
            self._response.status = status
            self._done.set_result(None)


class Client:
    """Sends the requests of one actor to one node."""

    def __init__(
        self, actor: str, s3: Connection, console: Connection, secret: str = SECRET
    ) -> None:
        self.actor = actor
        self._s3, self._console = s3, console
        self._signer = RawClient(HOST, s3.port, actor, secret)
        self._cookie = ""

    def with_key(self, access_key: str, secret: str) -> Client:
        return Client(access_key, self._s3, self._console, secret)

    def s3(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str] = {},
        body: bytes = b"",
        **query: str,
    ) -> Response:
        call = _call(method, path, headers, body, query)
        return self._s3.send(self._signer.signed(call, at=as_datetime(now_ms())))

    def unsigned(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str] = {},
        body: bytes = b"",
        **query: str,
    ) -> Response:
        call = _call(method, path, headers, body, query)
        return self._s3.send(call.with_headers(("host", self._signer.netloc)))

    def console(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str] = {},
        body: bytes = b"",
        **query: str,
    ) -> Response:
        """Send an S3 request as the console's page does. Sign in first if the session has ended."""
        call = _call(method, f"/s3{path}", headers, body, query)
        response = self._from_page(call)
        if response.status == 401:
            keys = json.dumps({"access_key": self.actor, "secret_key": SECRET}).encode()
            session = self._from_page(RawCall("POST", "/session", body=keys))
            self._cookie = session.headers["set-cookie"].partition(";")[0]
            response = self._from_page(call)
        return response

    def admin(self, method: str, path: str, **values: Any) -> Response:
        if method == "GET":
            return self.s3(method, f"/_/api/v1/{path}", **values)
        return self.s3(method, f"/_/api/v1/{path}", body=json.dumps(values).encode())

    def _from_page(self, call: RawCall) -> Response:
        host = f"{HOST}:{self._console.port}"
        return self._console.send(
            call.with_headers(("host", host), (HEADER, "1"), ("cookie", self._cookie))
        )


def md5_text(data: bytes) -> str:
    return b64encode(md5(data).digest()).decode()


def _call(
    method: str, path: str, headers: Mapping[str, str], body: bytes, query: Mapping[str, str]
) -> RawCall:
    digest = [("content-md5", md5_text(body))] if method in {"PUT", "POST"} else []
    return RawCall(method, path, tuple(query.items()), (*headers.items(), *digest), body)
