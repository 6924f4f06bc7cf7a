"""The website endpoint: serves buckets to browsers on the hosts of the website domains.

A website request is one exchange of the S3 pipeline, so it is counted and logged once. It reads up to three objects: the page,
the index of a folder with that name, and the error document. Each read takes all steps of the pipeline as an anonymous GetObject
or HeadObject, so a website shows nothing that the S3 API would deny.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import aclosing, suppress
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.pipeline import Exchange, Pipeline
from objstore.api.respond import Send, send_reply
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
from objstore.model.website import WebsiteConfiguration
from objstore.s3.errors import error_code
from objstore.s3.operation import Encoder, Operation
from objstore.s3.operations import OPERATIONS_BY_NAME
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.request import RawRequest, S3Request
from objstore.s3.target import parse_target
from objstore.s3.website import (
    error_page,
    folder_redirect,
    object_redirect,
    rule_redirect,
    website_bucket,
)
from objstore.service.objects import ObjectStream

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
    """The ASGI application for website hosts."""

    def __init__(
        self, pipeline: Pipeline, edge: Edge, read: ReadWebsite, domains: tuple[str, ...]
    ) -> None:
        self._pipeline = pipeline
        self._exchange = partial(_WebsiteExchange, self)
        self._domains = domains
        self.edge = edge
        self.read = read

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        return self._pipeline(scope, receive, send, self._exchange)

    def bucket_of(self, scope: Scope) -> str | None:
        """Return the bucket that the host of a request names, or None if it is not a website host."""
        return website_bucket(_host(scope), self._domains, self.edge.names)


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


class _WebsiteExchange(Exchange):
    """The state of one website request."""

    __slots__ = ("_next", "_result", "_websites")
    _next: tuple[S3Request, Operation]
    _result: _Result

    def __init__(
        self, websites: Websites, app: Pipeline, scope: Scope, receive: Receive, send: Send
    ) -> None:
        super().__init__(app, scope, receive, send)
        self._websites = websites
        self.operation_name = _NAMES.get(scope["method"], "WebsiteOther")

    async def serve(self) -> None:
        self._request = request = self._parse()
        self._app.require_current()
        website = await self._configuration(request)
        operation = _OPERATIONS.get(request.method)
        if operation is None:
            raise MethodNotAllowed(method=request.method, header_allow=", ".join(_OPERATIONS))
        if request.method == "OPTIONS":
            self._cors_headers = None  # The response to a preflight has its own.
            await self._send_result(await self._run(request, operation))
        elif redirect := rule_redirect(website, request):
            await self._send_reply(redirect)
        else:
            await self._serve_page(website, request, operation)

    def _parse(self) -> S3Request:
        """Return the request without its query. The whole path is the key."""
        scope = self._scope
        path = scope["raw_path"]
        if not path.startswith(b"/"):
            raise InvalidUri
        headers = [header for header in scope["headers"] if header[0] in _HEADERS]
        tls_version = scope.get("tls_version", "")
        raw = RawRequest(scope["method"], b"/_" + path, b"", headers, scope["scheme"], tls_version)
        return replace(
            parse_target(raw),
            raw=replace(raw, raw_path=path),
            bucket=self._websites.bucket_of(scope),
            is_virtual_host=True,
            host=_host(scope),
        )

    async def _configuration(self, request: S3Request) -> WebsiteConfiguration:
        name = request.bucket or ""
        bucket = await self._websites.edge.registry.find(name)
        if bucket is None:
            raise NoSuchBucket(bucket_name=name)
        self._allow_origin(request, bucket)
        website = await self._websites.read(bucket)
        if website is None:
            raise NoSuchWebsiteConfiguration(bucket_name=name)
        return website

    async def _serve_page(
        self, website: WebsiteConfiguration, request: S3Request, operation: Operation
    ) -> None:
        key, suffix = request.key or b"", website.index_suffix.encode()
        is_folder = not key or key.endswith(b"/")
        page = replace(request, key=ObjectKey(key + suffix if is_folder else key))
        try:
            result = await self._run(page, operation)
        except (NoSuchKey, AccessDenied) as error:
            if not is_folder and await self._probe(request, key + b"/" + suffix):
                await self._send_reply(folder_redirect(key))
            else:
                await self._serve_error(website, request, error)
        except (InvalidRange, PreconditionFailed) as error:
            found = await self._probe(request, page.key or b"")
            if found and found.redirect_location:
                await self._send_object(found)
            else:
                await self._serve_error(website, request, error)
        except ObjstoreError as error:
            await self._serve_error(website, request, error)
        else:
            await self._send_object(result)

    async def _serve_error(
        self, website: WebsiteConfiguration, request: S3Request, error: ObjstoreError
    ) -> None:
        """Respond to a failed read with a routing rule, the error document or the built-in page."""
        error = self._note(error)
        status = error_code(error).status
        if redirect := rule_redirect(website, request, status):
            await self._send_reply(redirect)
        elif website.error_key is None or not isinstance(error, NoSuchKey | AccessDenied):
            await self._send_reply(error_page(error, self.request_id))
        else:
            key, operation = website.error_key.encode(), _OPERATIONS[request.method]
            try:
                document = await self._read_other(request, key, operation)
            except ObjstoreError as failure:
                await self._send_reply(error_page(error, self.request_id, failure))
            else:
                await self._send_object(document, status)

    async def refuse(self, error: Exception) -> None:
        await self._send_reply(error_page(self._note(error), self.request_id))

    def _note(self, error: Exception) -> ObjstoreError:
        """Report an error to the logs, and return it in the form that a client may see."""
        observer = self._websites.edge.observer
        if isinstance(error, InvariantError) or not isinstance(error, ObjstoreError):
            observer.request_failed(self.operation_name, self.request_id, error)
            error = InvariantError("internal error")
        if self.record is not None:
            self._error = error
        status, self._code = error_code(error).status, error_code(error).code
        observer.request_refused(self.operation_name, self.request_id, status, error)
        return error

    # --- reads through the pipeline

    async def _run(self, request: S3Request, operation: Operation) -> _Result:
        self._next = request, operation
        await super().serve()
        return self._result

    def _resolve(self) -> tuple[S3Request, Operation]:
        self._request, self._operation = self._next
        return self._next

    async def _respond(
        self, request: S3Request, encode: Encoder, output: Any, extra: HeaderPairs
    ) -> int:
        self._result = _Result(request, encode, output, extra)
        return 0

    async def _read_other(self, request: S3Request, key: bytes, operation: Operation) -> _Result:
        """Read an object without the request's range and conditions. The logs still describe the requested page."""
        headers = {name: text for name, text in request.headers.items() if name not in _CONDITIONS}
        logged = self._request, self._operation, self._audited
        try:
            return await self._run(replace(request, key=ObjectKey(key), headers=headers), operation)
        finally:
            self._request, self._operation, self._audited = logged

    async def _probe(self, request: S3Request, key: bytes) -> _Result | None:
        """Return the metadata of an object, or None if it is missing or not public."""
        with suppress(NoSuchKey, AccessDenied):
            return await self._read_other(request, key, _HEAD)
        return None

    # --- responses

    async def _send_object(self, result: _Result, status: int | None = None) -> None:
        if location := result.redirect_location:
            await result.discard()
            await self._send_reply(object_redirect(location))
        else:
            await self._send_result(result, status)

    async def _send_result(self, result: _Result, status: int | None = None) -> None:
        def encode(output: Any, request: S3Request) -> Reply:
            reply = result.encode(output, request)
            return reply if status is None else replace(reply, status=status)

        self.bytes_out = await super()._respond(result.request, encode, result.output, result.extra)

    async def _send_reply(self, reply: Reply) -> None:
        self.status = reply.status
        is_head = self._scope["method"] == "HEAD"
        self.bytes_out = await send_reply(self._send, reply, self._envelope(), is_head=is_head)
