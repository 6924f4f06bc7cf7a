"""The website endpoint: serves buckets to browsers on the hosts of the website domains.

A website request is one exchange of the S3 pipeline, so it is counted and logged once. It reads up to three objects: the page,
the index of a folder with that name, and the error document. Each read takes all steps of the pipeline as an anonymous GetObject
or HeadObject, so a website shows nothing that the S3 API would deny.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import aclosing, suppress
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.exchange import Exchange
from objstore.api.pipeline import Pipeline
from objstore.api.respond import Send
from objstore.model.buckets.website import WebsiteConfiguration
from objstore.model.errors import (
    AccessDenied,
    InvalidRange,
    InvalidUri,
    InvariantError,
    MethodNotAllowed,
    NoSuchBucket,
    NoSuchKey,
    NoSuchWebsiteConfiguration,
    ObjstoreError,
    PreconditionFailed,
)
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord
from objstore.s3.errors import error_code
from objstore.s3.operation import Encoder, Operation
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.request import RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.s3.routing.target import parse_target
from objstore.s3.website import (
    error_page,
    folder_redirect,
    object_redirect,
    rule_redirect,
    website_bucket,
)
from objstore.service.objects.operations import ObjectStream

__all__ = ["Websites"]

Scope = MutableMapping[str, Any]
ReadWebsite = Callable[[BucketRecord], Awaitable[WebsiteConfiguration | None]]

_HEAD: Final = OPERATIONS_BY_NAME["HeadObject"]
_OPERATIONS: Final = {
    "GET": OPERATIONS_BY_NAME["GetObject"],
    "HEAD": _HEAD,
    "OPTIONS": OPERATIONS_BY_NAME["PreflightRequest"],
}
_NAMES: Final = {"GET": "WebsiteGetObject", "HEAD": "WebsiteHeadObject"}
_CONDITIONS: Final = frozenset(
    {"range", "if-range", "if-match", "if-none-match", "if-modified-since", "if-unmodified-since"}
)
_HEADERS: Final = frozenset(
    name.encode()
    for name in (
        *(*_CONDITIONS, "referer", "user-agent", "origin"),
        *("access-control-request-method", "access-control-request-headers"),
    )
)
"""The request headers that the pipeline sees. Credentials and `x-amz-*` headers have no meaning on a website."""


class Websites:
    """The ASGI application for website hosts, and its `Endpoint` of the pipeline."""

    def __init__(
        self, pipeline: Pipeline, edge: Edge, read: ReadWebsite, domains: tuple[str, ...]
    ) -> None:
        self._pipeline = pipeline
        self._responder = pipeline.responder
        self._edge = edge
        self._read_website = read
        self._domains = domains

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        return self._pipeline(scope, receive, send, self)

    def bucket_of(self, scope: Scope) -> str | None:
        """Return the bucket that the host of a request names, or None if it is not a website host."""
        return website_bucket(_host(scope), self._domains, self._edge.names)

    async def serve(self, exchange: Exchange) -> int:
        exchange.operation_name = _NAMES.get(exchange.scope["method"], "WebsiteOther")
        exchange.request = request = self._parse(exchange.scope)
        await self._pipeline.ensure_current()
        website = await self._configuration(exchange, request)
        operation = _OPERATIONS.get(request.method)
        if operation is None:
            raise MethodNotAllowed(method=request.method, header_allow=", ".join(_OPERATIONS))
        if request.method == "OPTIONS":
            exchange.cors_headers = None  # The response to a preflight has its own.
            return await self._send_result(exchange, await self._run(exchange, request, operation))
        if redirect := rule_redirect(website, request):
            return await self._responder.send_reply(exchange, redirect)
        return await self._serve_page(exchange, website, request)

    def send_error(self, exchange: Exchange, failure: Exception) -> Awaitable[int]:
        page = error_page(self._note(exchange, failure), exchange.request_id)
        return self._responder.send_reply(exchange, page)

    def _parse(self, scope: Scope) -> S3Request:
        """Return the request without its query. The whole path is the key."""
        path = scope["raw_path"]
        if not path.startswith(b"/"):
            raise InvalidUri
        headers = [header for header in scope["headers"] if header[0] in _HEADERS]
        tls_version = scope.get("tls_version", "")
        raw = RawRequest(scope["method"], b"/_" + path, b"", headers, scope["scheme"], tls_version)
        return replace(
            parse_target(raw),
            raw=replace(raw, raw_path=path),
            bucket=self.bucket_of(scope),
            is_virtual_host=True,
            host=_host(scope),
        )

    async def _configuration(self, exchange: Exchange, request: S3Request) -> WebsiteConfiguration:
        name = request.bucket or ""
        bucket = await self._edge.registry.find(name)
        if bucket is None:
            raise NoSuchBucket(bucket_name=name)
        self._responder.allow_origin(exchange, request, bucket)
        website = await self._read_website(bucket)
        if website is None:
            raise NoSuchWebsiteConfiguration(bucket_name=name)
        return website

    async def _serve_page(
        self, exchange: Exchange, website: WebsiteConfiguration, request: S3Request
    ) -> int:
        key, suffix = request.key or b"", website.index_suffix.encode()
        is_folder = not key or key.endswith(b"/")
        page = replace(request, key=ObjectKey(key + suffix if is_folder else key))
        try:
            result = await self._run(exchange, page, _OPERATIONS[request.method])
        except (NoSuchKey, AccessDenied) as error:
            if not is_folder and await self._probe(exchange, request, key + b"/" + suffix):
                return await self._responder.send_reply(exchange, folder_redirect(key))
            return await self._serve_error(exchange, website, request, error)
        except (InvalidRange, PreconditionFailed) as error:
            found = await self._probe(exchange, request, page.key or b"")
            if found and found.redirect_location:
                return await self._send_object(exchange, found)
            return await self._serve_error(exchange, website, request, error)
        except ObjstoreError as error:
            return await self._serve_error(exchange, website, request, error)
        return await self._send_object(exchange, result)

    async def _serve_error(
        self,
        exchange: Exchange,
        website: WebsiteConfiguration,
        request: S3Request,
        error: ObjstoreError,
    ) -> int:
        """Respond to a failed read with a routing rule, the error document or the built-in page."""
        error = self._note(exchange, error)
        status = error_code(error).status
        if redirect := rule_redirect(website, request, status):
            return await self._responder.send_reply(exchange, redirect)
        if website.error_key is not None and isinstance(error, NoSuchKey | AccessDenied):
            key, operation = website.error_key.encode(), _OPERATIONS[request.method]
            try:
                document = await self._read_other(exchange, request, key, operation)
            except ObjstoreError as failure:
                page = error_page(error, exchange.request_id, failure)
                return await self._responder.send_reply(exchange, page)
            return await self._send_object(exchange, document, status)
        return await self._responder.send_reply(exchange, error_page(error, exchange.request_id))

    def _note(self, exchange: Exchange, failure: Exception) -> ObjstoreError:
        """Report an error to the logs, and return it in the form that a client may see."""
        error = self._responder.note_error(exchange, failure)
        if isinstance(error, InvariantError):
            error = InvariantError("internal error")
        name, status = exchange.operation_name, error_code(error).status
        self._edge.observer.request_refused(name, exchange.request_id, status, error)
        return error

    # --- reads through the pipeline

    async def _run(self, exchange: Exchange, request: S3Request, operation: Operation) -> _Result:
        exchange.request, exchange.operation = request, operation
        extra = await self._pipeline.execute(exchange, request, operation)
        return _Result(request, cast("Encoder", operation.encode), exchange.output, extra)

    def _read_other(
        self, exchange: Exchange, request: S3Request, key: bytes, operation: Operation
    ) -> Awaitable[_Result]:
        """Read an object without the request's range and conditions.

        The read has its own exchange, so that the logs describe the requested page.
        """
        headers = {name: text for name, text in request.headers.items() if name not in _CONDITIONS}
        other = Exchange(exchange.scope, exchange.receive, exchange.send, exchange.request_id)
        other.ticket = exchange.ticket
        return self._run(other, replace(request, key=ObjectKey(key), headers=headers), operation)

    async def _probe(self, exchange: Exchange, request: S3Request, key: bytes) -> _Result | None:
        """Return the metadata of an object, or None if it is missing or not public."""
        with suppress(NoSuchKey, AccessDenied):
            return await self._read_other(exchange, request, key, _HEAD)
        return None

    # --- responses

    async def _send_object(
        self, exchange: Exchange, result: _Result, status: int | None = None
    ) -> int:
        if location := result.redirect_location:
            await result.discard()
            return await self._responder.send_reply(exchange, object_redirect(location))
        return await self._send_result(exchange, result, status)

    def _send_result(
        self, exchange: Exchange, result: _Result, status: int | None = None
    ) -> Awaitable[int]:
        def encode(output: Any, _: S3Request) -> Reply:
            reply = result.encode(output, result.request)
            return reply if status is None else replace(reply, status=status)

        exchange.output = result.output
        return self._responder.send_output(exchange, encode, result.extra)


def _host(scope: Scope) -> str:
    host: bytes = next((value for name, value in scope["headers"] if name == b"host"), b"")
    return host.decode("latin-1")


class _Result(NamedTuple):
    """The outcome of a successful pass through the pipeline, before it is sent."""

    request: S3Request
    encode: Encoder
    output: Any
    extra: HeaderPairs

    @property
    def redirect_location(self) -> str | None:
        head = self.output.head if isinstance(self.output, ObjectStream) else self.output
        location: str | None = head.version.system.website_redirect_location
        return location

    async def discard(self) -> None:
        if isinstance(self.output, ObjectStream) and self.output.chunks is not None:
            async with aclosing(self.output.chunks) as chunks:
                await anext(chunks, None)  # Only a started generator closes its source.
