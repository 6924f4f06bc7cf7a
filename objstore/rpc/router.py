"""The RPC router: decodes a request, runs the handler that is registered for its method, and encodes the response."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator, Sequence
from contextlib import suppress
from typing import Any, Final, Generic, TypeAlias, TypeVar

from msgspec import Struct

from objstore.model.errors import InvariantError, ObjstoreError, Unavailable
from objstore.rpc.client import Buffer
from objstore.rpc.method import BulkMethod, Codec, Method, SizedMethod

__all__ = ["Deferred", "Immediate", "Router", "is_unknown_method"]

Request = TypeVar("Request")
Response = TypeVar("Response")

_UNKNOWN_METHOD: Final = "the node does not offer this, or not yet"
"""Older nodes send the same text."""
_Route: TypeAlias = tuple[Codec[Any], Callable[..., Awaitable[Any]], Codec[Any]]


class Deferred(Struct, Generic[Response], frozen=True):
    """A response body that depends only on a future. A transport can use a callback instead of awaiting it in a task."""

    future: asyncio.Future[Response]
    encode: Callable[[Response], bytes]

    def __await__(self) -> Generator[Any, None, bytes]:
        return self.encode((yield from self.future.__await__()))


class Immediate(Struct, frozen=True):
    """A response body that is already known. A transport can send it without awaiting it."""

    body: bytes

    def __await__(self) -> Generator[Any, None, bytes]:
        yield from ()
        return self.body


class Router:
    """The methods that one process serves. Methods can be registered while it serves."""

    def __init__(self) -> None:
        self._framed: dict[str, _Route] = {}
        self._bulk: dict[str, _Route] = {}
        self._sized: set[str] = set()
        self._weights: dict[str, Callable[[Buffer], int]] = {}
        self._taskless: dict[str, Callable[[Buffer], Deferred[Any] | Immediate]] = {}

    def register(
        self,
        method: Method[Request, Response] | SizedMethod[Request, Response],
        handler: Callable[[Request], Awaitable[Response]],
    ) -> None:
        """Raises `InvariantError` if the name is taken."""
        self._require_free(method.name)
        self._framed[method.name] = method.request, handler, method.response
        if isinstance(method, SizedMethod):
            self._sized.add(method.name)

    def register_deferred(
        self,
        method: Method[Request, Response],
        handler: Callable[[Request], asyncio.Future[Response]],
    ) -> None:
        """Like `register`, for a handler that only queues work and returns its future. It runs without a task."""
        self.register(method, handler)
        decode, encode = method.request.decode, method.response.encode
        self._taskless[method.name] = lambda body: Deferred(handler(decode(body)), encode)

    def register_immediate(
        self,
        method: Method[Request, Response] | SizedMethod[Request, Response],
        handler: Callable[[Request], Response],
    ) -> None:
        """Like `register`, for a handler that never waits. It runs as soon as its request is read."""

        async def handle(request: Request) -> Response:
            return handler(request)

        self.register(method, handle)
        decode, encode = method.request.decode, method.response.encode
        self._taskless[method.name] = lambda body: Immediate(encode(handler(decode(body))))

    def register_bulk(
        self,
        method: BulkMethod[Request, Response],
        handler: Callable[[Request, memoryview], Awaitable[tuple[Response, Sequence[Buffer]]]],
        weigh: Callable[[Request], int] | None = None,
    ) -> None:
        """Like `register`. The handler also receives and returns a payload.

        With `weigh`, a request waits until that many bytes are reserved. Its handler must then not call another node.
        """
        self._require_free(method.name)
        self._bulk[method.name] = method.request, handler, method.response
        if weigh is not None:
            self._weights[method.name] = lambda body: weigh(method.request.decode(body))

    def bytes_to_reserve(self, name: str, body: Buffer) -> int:
        """Return the memory for the payloads of a bulk request. Any thread may call this."""
        with suppress(ValueError):  # `handle_bulk` reports a malformed request.
            return self._weights[name](body) if name in self._weights else 0
        return 0

    def copy(self) -> Router:
        """Return a router with the same handlers, to which those of a single connection can be added."""
        copy = Router()
        copy._framed, copy._bulk = self._framed.copy(), self._bulk.copy()
        copy._sized, copy._taskless = self._sized.copy(), self._taskless.copy()
        copy._weights = self._weights.copy()
        return copy

    def handle(self, name: str, body: Buffer) -> Awaitable[bytes]:
        """Serve a request of a framed connection. The transport turns any exception into an error response."""
        start = self._taskless.get(name)
        return self._run(name, body) if start is None else start(body)

    async def _run(self, name: str, body: Buffer) -> bytes:
        request, handler, response = self._framed.get(name) or _unknown(name)
        return response.encode(await handler(request.decode(body)))

    async def handle_bulk(
        self, name: str, body: bytes, payload: memoryview
    ) -> tuple[bytes, Sequence[Buffer]]:
        if name in self._sized:
            return b"", [await self.handle(name, payload)]
        request, handler, response = self._bulk.get(name) or _unknown(name)
        value, parts = await handler(request.decode(body), payload)
        return response.encode(value), parts

    def _require_free(self, name: str) -> None:
        if name in self._framed or name in self._bulk:
            raise InvariantError(f"the RPC method {name} is registered twice")


def _unknown(name: str) -> _Route:
    """Raise the error of an older node, or of one that is still starting."""
    raise Unavailable(_UNKNOWN_METHOD, method=name)


def is_unknown_method(error: ObjstoreError) -> bool:
    """Return whether the node rejected a call without running a handler."""
    return isinstance(error, Unavailable) and error.message == _UNKNOWN_METHOD
