"""A boto3 client whose requests go to a node in this process, without sockets."""

from __future__ import annotations

import io
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import unquote, urlsplit

import boto3
from anyio.from_thread import BlockingPortal, start_blocking_portal
from botocore.awsrequest import AWSResponse
from botocore.config import Config
from urllib3 import HTTPResponse

__all__ = ["InProcess", "in_process"]

_PIECE_BYTES = 100_003


class InProcess:
    """`s3` is root's client. It uses HTTPS, so its uploads are aws-chunked with a trailing checksum."""

    def __init__(self, portal: BlockingPortal, web: Any) -> None:
        self.portal = portal
        self.web = web
        self.scope: dict[str, Any] = {}
        """Replaces values of each request's ASGI scope."""
        self.body_reads = 0
        self.s3 = boto3.client(
            "s3",
            endpoint_url="https://store.example",
            region_name="us-east-1",
            aws_access_key_id=web.client.access_key,
            aws_secret_access_key=web.client.secret_key,
            config=Config(signature_version="s3v4", retries={"total_max_attempts": 1}),
        )
        self.s3.meta.events.register("before-send", self._send)

    def send(self, method: str, url: str, headers: Any = (), body: bytes = b"") -> AWSResponse:
        """Send a request as it is."""
        return self.portal.call(self._exchange, method, url, dict(headers), body)

    def _send(self, request: Any, **_: Any) -> AWSResponse:
        body = request.body or b""
        if hasattr(body, "read"):
            body = b"".join(iter(lambda: request.body.read(2**20), b""))
        return self.send(request.method, request.url, request.headers, _bytes(body))

    async def _exchange(self, method: str, url: str, headers: Any, body: bytes) -> AWSResponse:
        parts = urlsplit(url)
        pairs = {"host": parts.netloc} | {name.lower(): value for name, value in headers.items()}
        scope = {
            "type": "http",
            "http_version": "1.1",
            "method": method,
            "scheme": "https",
            "path": unquote(parts.path),
            "raw_path": parts.path.encode(),
            "query_string": parts.query.encode(),
            "root_path": "",
            "headers": [(name.encode(), _bytes(value)) for name, value in pairs.items()],
        }
        offsets = iter(range(0, len(body), _PIECE_BYTES))
        sent: list[Any] = []

        async def receive() -> dict[str, Any]:
            self.body_reads += 1
            start = next(offsets, len(body))
            piece = body[start : start + _PIECE_BYTES]
            return {"type": "http.request", "body": piece, "more_body": bool(piece)}

        async def keep(message: Any) -> None:
            sent.append(message)

        await self.web.node.app(scope | self.scope, receive, keep)
        shown = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
        content = io.BytesIO(b"".join(message.get("body", b"") for message in sent[1:]))
        raw = HTTPResponse(content, shown, preload_content=False, request_method=method)
        return AWSResponse(url, sent[0]["status"], shown, raw)


@contextmanager
def in_process(opening: Any) -> Iterator[InProcess]:
    """Run a node in a thread. `opening` is the result of the `opener` fixture, with a clock that shows the real time."""
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(opening) as web:
        yield InProcess(portal, web)


def _bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(value)
