"""Typed RPC methods. One declaration gives the caller and the handler the name, the body types and their encoding.

    USAGE: Final = Method[UsageRequest, Usage]("bucket.usage", 5.0)

    router.register(USAGE, handler)                         # on the node that responds
    usage = await USAGE.call(peer, UsageRequest(bucket))    # on the caller

A body of type `None` is empty, `bytes` is sent as it is, and every other type is MessagePack unless the declaration passes a
`Codec`. Names and encodings are wire formats: nodes of different releases call each other during a rolling upgrade.

A call raises only `ObjstoreError`, and none of these failures ends the connection:

    the handler raises an `ObjstoreError`       that error
    a malformed request, or a handler bug       `InvariantError`
    the node has not registered the method      `Unavailable`, with the detail `method`
    a malformed response, or no response        `Unavailable`: the outcome is unknown
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from types import NoneType
from typing import Any, Final, Generic, NamedTuple, TypeVar, get_args

import msgspec

from objstore.model.errors import ObjstoreError, Unavailable
from objstore.rpc.client import Buffer, BulkClient, Client, RemoteNode
from objstore.runtime import tracing

__all__ = ["CONTROL_METHODS", "TEXT", "BulkMethod", "Codec", "Method", "Results", "SizedMethod"]

T = TypeVar("T")
Request = TypeVar("Request")
Response = TypeVar("Response")
AnyClient = TypeVar("AnyClient", bound=Client)


@dataclass(frozen=True)
class Codec(Generic[T]):
    """The encoding of a request or response body."""

    encode: Callable[[T], bytes]
    decode: Callable[[Buffer], T]


TEXT: Final = Codec[str](str.encode, lambda data: str(data, "utf-8"))
"""Plain UTF-8."""

CONTROL_METHODS: Final[set[str]] = set()
"""The names of the methods that are declared with `is_control`. The transports do not queue them behind client work."""

_EMPTY: Final = Codec[None](lambda _: b"", lambda _: None)
_RAW: Final = Codec[bytes](bytes, bytes)
_ENCODER: Final = msgspec.msgpack.Encoder()


class Results(NamedTuple, Generic[AnyClient, Response]):
    """The outcome of a broadcast. Each client is in one of the two mappings, which keep the order of the clients."""

    responses: dict[AnyClient, Response]
    errors: dict[AnyClient, ObjstoreError]


class _Declaration(Generic[Request, Response]):
    __orig_class__: Any
    """`Method[X, Y]`. `typing` sets it after `__init__`, so default codecs are built on first use and then kept."""

    def __init__(
        self,
        name: str,
        timeout_s: float,
        *,
        request: Codec[Request] | None = None,
        response: Codec[Response] | None = None,
        is_control: bool = False,
    ) -> None:
        if is_control:
            CONTROL_METHODS.add(name)
        self.name = name
        self.timeout_s = timeout_s
        if request is not None:
            self.request = request
        if response is not None:
            self.response = response

    @cached_property
    def request(self) -> Codec[Request]:
        return _default_codec(get_args(self.__orig_class__)[0])

    @cached_property
    def response(self) -> Codec[Response]:
        return _default_codec(get_args(self.__orig_class__)[1])

    def decode_response(self, data: Buffer) -> Response:
        """Raises `Unavailable` for a malformed response, because the outcome is unknown."""
        try:
            return self.response.decode(data)
        except Exception as error:
            raise Unavailable(f"malformed response to {self.name}: {error}") from error


class Method(_Declaration[Request, Response]):
    """An RPC over a framed connection."""

    async def call(
        self, client: Client, request: Request, *, timeout_s: float | None = None
    ) -> Response:
        body = self.request.encode(request)
        deadline_s = self.timeout_s if timeout_s is None else timeout_s
        with tracing.span(self.name, "client"):
            return self.decode_response(await client.call(self.name, body, deadline_s=deadline_s))

    async def broadcast(
        self, clients: Iterable[AnyClient], request: Request, *, timeout_s: float | None = None
    ) -> Results[AnyClient, Response]:
        """Call all clients concurrently, and wait until each has responded or failed."""
        clients = list(clients)
        calls = (self.call(client, request, timeout_s=timeout_s) for client in clients)
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
        results: Results[AnyClient, Response] = Results({}, {})
        for client, outcome in zip(clients, outcomes, strict=True):
            if isinstance(outcome, ObjstoreError):
                results.errors[client] = outcome
            elif isinstance(outcome, BaseException):
                raise outcome
            else:
                results.responses[client] = outcome
        return results


class SizedMethod(_Declaration[Request, Response]):
    """An RPC that uses the framed connection for small messages. Large ones would delay heartbeats, so they are bulk payloads."""

    async def call(self, node: RemoteNode, request: Request, *, framed_bytes_max: int) -> Response:
        """Use the bulk transport for a request above the limit. A caller that expects a large response passes 0."""
        body = self.request.encode(request)
        with tracing.span(self.name, "client"):
            if len(body) > framed_bytes_max:
                _, payload = await node.exchange(self.name, b"", [body], deadline_s=self.timeout_s)
                return self.decode_response(payload)
            return self.decode_response(await node.call(self.name, body, deadline_s=self.timeout_s))


class BulkMethod(_Declaration[Request, Response]):
    """An RPC over the bulk transport. The request and the response can each be followed by a raw payload."""

    async def call(
        self, client: BulkClient, request: Request, payload: Sequence[Buffer] = ()
    ) -> tuple[Response, memoryview]:
        body = self.request.encode(request)
        with tracing.span(self.name, "client"):
            body, received = await client.exchange(
                self.name, body, payload, deadline_s=self.timeout_s
            )
        return self.decode_response(body), received


def _default_codec(kind: Any) -> Codec[Any]:
    if kind is NoneType:
        return _EMPTY
    if kind is bytes:
        return _RAW
    return Codec(_ENCODER.encode, msgspec.msgpack.Decoder(kind).decode)
