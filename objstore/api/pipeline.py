"""The S3 request pipeline: the same steps in the same order for every request, from the ASGI scope to the response.

    request id -> parse target -> resolve operation -> authenticate -> find bucket and authorize -> read and decode -> service
    -> encode -> send

The operation is resolved before authentication, because its row in the operations table says how to read the body, and so that
denied requests are counted under their operation. Authorization is a pipeline step driven by a mandatory column of that table, so
a handler cannot forget it. The body is not read until every check that does not need it has passed (s3 rule 1.6.1).

Errors become responses here and nowhere else. Once the response head is sent, a failure can only close the connection.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Awaitable, Callable, MutableMapping
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from objstore.api.accessible_buckets import is_filtered_listing, list_accessible
from objstore.api.audited_permits import AuditedPermits, unauthorized_access
from objstore.api.body import Receive, RequestBody
from objstore.api.customer_keys import check_customer_key_transport
from objstore.api.edge import Edge
from objstore.api.form import FormUpload
from objstore.api.respond import Send, StreamAborted, send_reply, send_stream
from objstore.model.errors import (
    AccessDenied,
    BadRequestError,
    Draining,
    InvariantError,
    MaxMessageLengthExceeded,
    MissingRequestBody,
    NoSuchBucket,
    NoSuchKey,
    NoSuchVersion,
    NotImplementedByStore,
    ObjstoreError,
    UnexpectedContent,
)
from objstore.model.instant import Instant
from objstore.model.limits import PART_BYTES_MAX
from objstore.model.objects import BucketRecord
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.s3 import xml
from objstore.s3.acl import without_canned_acl
from objstore.s3.auth_context import AuthorizationContext, Signed
from objstore.s3.bodies.aws_chunked import AwsChunkedDecoder
from objstore.s3.checksums import expected_checksums, require_digest
from objstore.s3.control import is_control, wrapped
from objstore.s3.cors import shared_headers
from objstore.s3.errors import error_code, error_reply
from objstore.s3.misdirected import (
    buckets_in_doubt,
    explained,
    for_browser,
    in_doubt,
    missing_bucket,
)
from objstore.s3.operation import Access, BodyKind, Operation, Scope
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.request import RawRequest, S3Request
from objstore.s3.resolve import resolve
from objstore.s3.signature import (
    Anonymous,
    Authenticated,
    Payload,
    PayloadMode,
    SignedParts,
    hoisted_headers,
    is_presigned,
)
from objstore.s3.target import parse_target
from objstore.service.identities import NOBODY
from objstore.service.objects import ObjectStream
from objstore.service.permits import FindUpload, FindVersion, Permits
from objstore.service.ports import Call

__all__ = ["CALLER", "RECORD", "Handler", "Pipeline"]

Handler = Callable[[Call, Any], Awaitable[Any]]
ExtraHeaders = Callable[[str, Call, Any, Any], Awaitable[HeaderPairs]]
"""Takes the name, call, input and output of a successful operation."""

_WITHOUT_BUCKET_LOOKUP = frozenset({"CreateBucket", "PreflightRequest"})
_TAKES_NO_DOCUMENT = frozenset(
    {"CompleteMultipartUpload", "CreateBucket", "PutBucketAcl", "PutObjectAcl"}
)
"""Operations whose document may be left out, or whose handler has something else to judge first."""
_DOCUMENT_ON_LOOP_BYTES_MAX = 64 * 1024
"""A longer document is read in a thread: the longest takes a quarter of a second, in which nobody else would be answered."""


CALLER: Final = "objstore.caller"
"""In the scope of a request whose sender another part of the server has recognised; no client writes there."""
RECORD: Final = "objstore.record"
"""Scope key of the `RequestRecord`, present if the audit log or traces are enabled."""


class Pipeline:
    """The S3 application, as plain ASGI."""

    def __init__(  # noqa: PLR0913 - its collaborators
        self,
        edge: Edge,
        *,
        handlers: dict[str, Handler],
        find_version: FindVersion,
        find_upload: FindUpload,
        hash_pool: Executor,
        host_id: bytes,
        public_url: str = "",
    ) -> None:
        self._handlers = handlers
        self._find_version = find_version
        self._find_upload = find_upload
        self._registry = edge.registry
        self._identities = edge.identities
        self._authenticator = edge.authenticator
        self._clock = edge.clock
        self._observer = edge.observer
        self._region = edge.region
        self._names = edge.names
        self._hash_pool = hash_pool
        self._public_url = public_url.rstrip("/")
        self._console_url = edge.console_url
        self._default_cors = edge.default_cors
        self._ignores_canned_acls = edge.ignores_canned_acls
        self._lists_accessible_buckets = edge.lists_accessible_buckets
        self._allows_sse_c_over_http = edge.allows_sse_c_over_http
        self._host_id = base64.b64encode(host_id)
        self.host_id = self._host_id.decode("ascii")
        self._request_prefix = host_id[:4].hex().upper()
        self._requests_count = 0
        self.is_draining = False
        self.require_current: Callable[[], None] = lambda: None
        """Raises `Unavailable` while this node's copy of keys and policies is known to be outdated."""
        self.extra_headers: ExtraHeaders = _no_headers
        """Returns response headers that depend on the bucket's configurations."""

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        exchange = _Exchange(self, scope, receive, send)
        started = self._clock.monotonic_s()
        try:
            await exchange.run()
        finally:  # Aborted responses count too.
            if RECORD in scope:
                exchange.describe(scope[RECORD])
            self._observer.request_done(
                exchange.operation_name,
                exchange.status,
                seconds=self._clock.monotonic_s() - started,
                bytes_in=exchange.bytes_in,
                bytes_out=exchange.bytes_out,
                request_id=exchange.request_id,
            )

    def drain(self) -> None:
        """Refuse new requests from now on; the ones in flight finish."""
        self.is_draining = True

    def effective_request(
        self, request: S3Request, operation: Operation, bucket: BucketRecord | None
    ) -> S3Request:
        """Return the authenticated request without the headers that the settings ignore."""
        if self._ignores_canned_acls:
            return without_canned_acl(request, operation.name, bucket)
        return request

    def next_request_id(self) -> str:
        """Return the ID of the request that is being recorded, or else a new one."""
        record = audit.CURRENT.get()
        return self.new_request_id() if record is None else record.request_id

    def new_request_id(self) -> str:
        """Return 16 upper-case hex digits, unique in this process and practically everywhere."""
        self._requests_count += 1
        return f"{self._request_prefix}{self._requests_count:08X}"

    def envelope(self, request_id: str) -> HeaderPairs:
        """Return what every answer carries (s3 rule 1.7.1), but `Date` and `Server`: those are the server's to add."""
        return [
            (b"x-amz-request-id", request_id.encode("ascii")),
            (b"x-amz-id-2", self._host_id),
        ]


class _Exchange:
    """The state of one request on its way."""

    def __init__(
        self, app: Pipeline, scope: MutableMapping[str, Any], receive: Receive, send: Send
    ) -> None:
        self._app = app
        self._scope = scope
        self._receive = receive
        self._send = send
        self._request: S3Request | None = None
        self._operation: Operation | None = None
        self._body: RequestBody | None = None
        self._audited: AuditedPermits | None = None
        self._error: ObjstoreError | None = None
        self._is_head = scope["method"] == "HEAD"
        self.request_id = app.next_request_id()
        self.operation_name = "Unknown"
        self._region: str | None = None
        """What the answer has to name."""
        self._for_pages: HeaderPairs = []
        """What lets pages of other origins read the answer."""
        self.status = 500
        self.bytes_out = 0

    @property
    def bytes_in(self) -> int:
        """Body bytes received."""
        return 0 if self._body is None else self._body.wire_bytes

    def describe(self, record: audit.RequestRecord) -> None:
        """Add the target and the decision to the record of the finished request."""
        if record.access is None:
            record.operation = self.operation_name
            record.bucket = (self._request and self._request.bucket) or ""
            record.error = "" if self._error is None else error_code(self._error).code
        if self._audited is None:
            record.add(unauthorized_access(self._request, self._operation))
        else:
            record.add(self._audited.access(self._error))

    async def run(self) -> None:
        """Answer the request; raises only `StreamAborted`."""
        try:
            await self._answer()
        except ObjstoreError as error:
            if isinstance(error, InvariantError):
                self._app._observer.request_failed(self.operation_name, self.request_id, error)
            await self._refuse(error)
        except StreamAborted as error:
            self._app._observer.request_failed(self.operation_name, self.request_id, error)
            raise
        except Exception as error:  # noqa: BLE001 - the one place that turns a bug into InternalError
            self._app._observer.request_failed(self.operation_name, self.request_id, error)
            await self._refuse(InvariantError("internal error"))

    async def _answer(self) -> None:
        app = self._app
        scope = self._scope
        raw = RawRequest(
            method=scope["method"],
            raw_path=scope["raw_path"],
            raw_query=scope["query_string"],
            headers=scope["headers"],
            scheme=scope["scheme"],
            tls_version=scope.get("tls_version", ""),
        )
        self._request = request = parse_target(raw, app._names)
        if raw.raw_query:
            # Before resolving: a presigned `x-amz-copy-source` makes a PUT a copy (s3 rule 2.3.8).
            self._request = request = _with_hoisted(request, raw.raw_query)
        operation = resolve(request)
        self._operation = operation
        self.operation_name = operation.name
        if operation.names_region:
            # Also for a bucket that is not there: nobody learns that without a signature.
            self._region = app._region
        app.require_current()
        now = app._clock.now()
        proof: Authenticated | Anonymous = Anonymous(Payload(PayloadMode.UNSIGNED))
        known: Caller | None = scope.get(CALLER)
        if operation.access is not Access.PUBLIC and known is None:
            # A preflight carries the query of the request that it asks about, signature and all.
            proof = app._authenticator.authenticate(_signed_parts(request, raw), now=now)
        if operation.is_signed_in_form:
            request, proof = await self._open_form(request, proof, now)
        caller = known or self._caller(proof, now)
        audit.note_caller(caller)
        if app.is_draining:
            raise Draining
        bucket = await self._bucket(request, operation)
        request = app.effective_request(request, operation, bucket)
        context = self._asked(request, operation, caller, bucket, proof, now)
        permits = self._permits(context)
        handler = app._handlers.get(operation.handler or "")
        if app._lists_accessible_buckets and handler is not None and is_filtered_listing(context):
            handler = partial(list_accessible, handler, context)  # authorizes each bucket
        else:
            await permits.to_begin()
        if operation.names_region and bucket is not None:
            self._region = bucket.region
        if handler is None or operation.decode is None or operation.encode is None:
            raise _not_built(operation)
        content = await self._content(request, operation, proof)
        if len(content) <= _DOCUMENT_ON_LOOP_BYTES_MAX:
            typed = _decoded(operation, request, content)
        else:
            typed = await asyncio.get_running_loop().run_in_executor(
                app._hash_pool, _decoded, operation, request, content
            )
        await permits.to_go_on(typed)
        call = Call(
            identity=caller.identity,
            now=now,
            request_id=self.request_id,
            bucket=bucket,  # type: ignore[arg-type]  # None only for operations that take no bucket
            body=self._body,  # type: ignore[arg-type]  # None only for operations without a stream
            permission=permits,
            bucket_url=_bucket_url(request, app._public_url),
            has_content_md5="content-md5" in request.headers,
            is_from_console=known is not None,
        )
        output = await _served(handler, call, typed, permits)
        extra = await app.extra_headers(operation.name, call, typed, output)
        await self._deliver(request, operation, output, extra)

    def _permits(self, context: AuthorizationContext) -> Permits:
        app = self._app
        if RECORD not in self._scope:
            return Permits(context, app._find_version, app._find_upload)
        self._audited = AuditedPermits(
            context, app._find_version, app._find_upload, self._scope[RECORD]
        )
        return self._audited

    async def _open_form(
        self, request: S3Request, proof: Authenticated | Anonymous, now: Instant
    ) -> tuple[S3Request, Authenticated | Anonymous]:
        """Read the fields of a browser's upload; return what they ask for, and who signed them."""
        if isinstance(proof, Authenticated):
            raise BadRequestError("A form is signed in its fields, not in a header or a query.")
        form = FormUpload(request, self._receive, self._app._hash_pool)
        self._body = form.body
        self._request, proof = await form.open(self._app._authenticator, now=now)
        return self._request, proof

    def _caller(self, proof: Authenticated | Anonymous, now: Instant) -> Caller:
        if isinstance(proof, Authenticated):
            identities = self._app._identities
            if proof.session_token is not None:
                return identities.session_of(proof.access_key, proof.session_token, now)
            return identities.caller_of(proof.access_key)
        return NOBODY

    async def _bucket(self, request: S3Request, operation: Operation) -> BucketRecord | None:
        if request.is_host_open:
            for name in buckets_in_doubt(request, operation):
                if await self._app._registry.find(name) is not None:
                    raise in_doubt(request, operation, f"the bucket {name}")
        if operation.scope is Scope.SERVICE or operation.name in _WITHOUT_BUCKET_LOOKUP:
            if operation.access is not Access.PUBLIC:
                self._allow_origin(request, None)
            return None
        bucket = await self._app._registry.find(request.bucket or "")
        if bucket is None:
            raise missing_bucket(request, self._app._names)
        self._allow_origin(request, bucket)
        return bucket

    def _allow_origin(self, request: S3Request, bucket: BucketRecord | None) -> None:
        if rules := (b"" if bucket is None else bucket.cors) or self._app._default_cors:
            self._for_pages = shared_headers(rules, request.method, request.headers)

    def _asked(
        self,
        request: S3Request,
        operation: Operation,
        caller: Caller,
        bucket: BucketRecord | None,
        proof: Authenticated | Anonymous,
        now: Instant,
    ) -> AuthorizationContext:
        """Say what the rules judge."""
        client = self._scope.get("client")
        signed = Signed()
        if isinstance(proof, Authenticated):
            signed = Signed(proof.mechanism, proof.timestamp)
        return AuthorizationContext(
            caller,
            operation,
            bucket,
            request.key,
            request,
            now,
            signed,
            peer=client[0] if client else "",
            version_id=request.query.get("versionId"),
            region=self._app._region,
        )

    async def _content(
        self, request: S3Request, operation: Operation, proof: Authenticated | Anonymous
    ) -> bytes:
        """Open the body as the row says; return the bytes of the document where the operation takes one."""
        if not self._app._allows_sse_c_over_http:
            check_customer_key_transport(request, self._scope.get("client"))
        if operation.body is BodyKind.NONE:
            await self._expect_no_body(request)
            return b""
        if operation.is_signed_in_form:
            return b""
        if operation.body is BodyKind.STREAM:
            self._body = self._open_body(request, proof, is_length_required=True)
            return b""
        if operation.needs_checksum and operation.name == "DeleteObjects":
            require_digest(request.headers)
        limit = operation.body_bytes_max
        body = self._open_body(request, proof, is_length_required=False)
        self._body = body
        if body.size is not None and body.size > limit:
            raise MaxMessageLengthExceeded(max_message_length_bytes=limit)
        content = bytes(await body.read(limit + 1))
        if len(content) > limit:
            raise MaxMessageLengthExceeded(max_message_length_bytes=limit)
        await body.finish()
        if not content and operation.name not in _TAKES_NO_DOCUMENT:
            raise MissingRequestBody
        return content

    def _open_body(
        self, request: S3Request, proof: Authenticated | Anonymous, *, is_length_required: bool
    ) -> RequestBody:
        payload = proof.payload
        expectations = expected_checksums(
            request, size_bytes_max=PART_BYTES_MAX, is_length_required=is_length_required
        )
        decoder = None
        if payload.mode.is_chunked:
            decoder = AwsChunkedDecoder.for_request(
                proof, trailer_algorithm=expectations.trailer_algorithm
            )
        return RequestBody(
            self._receive,
            expectations,
            pool=self._app._hash_pool,
            payload_sha256=(payload.sha256 if payload.mode is PayloadMode.SIGNED_HEX else None),
            decoder=decoder,
            size_bytes_max=PART_BYTES_MAX,
        )

    async def _expect_no_body(self, request: S3Request) -> None:
        """Refuse a body where a write takes none (s3 rule 1.6.7); GET, HEAD and DELETE ignore theirs."""
        if request.method not in ("PUT", "POST"):
            return
        length = request.headers.get("content-length", "0")
        if length.strip("0"):
            raise UnexpectedContent("This request does not support content")
        if "transfer-encoding" in request.headers:
            message = await self._receive()
            if message.get("body"):
                raise UnexpectedContent("This request does not support content")

    async def _deliver(
        self, request: S3Request, operation: Operation, output: Any, extra: HeaderPairs
    ) -> None:
        encode = operation.encode
        if encode is None:
            raise InvariantError("an operation with a handler has no encoder")
        envelope = self._envelope() + extra
        if not isinstance(output, ObjectStream):
            if request.method == "GET":
                names = self._app._identities.display_name
                request = msgspec.structs.replace(request, display_name=names)
            reply: Reply = encode(output, request)
            self.status = reply.status
            self.bytes_out = await send_reply(self._send, reply, envelope, is_head=self._is_head)
            return
        reply = encode(output.head, request)
        self.status = reply.status
        if output.chunks is None:
            self.bytes_out = await send_reply(
                self._send, reply, envelope, output.inline, is_head=self._is_head
            )
            return
        self.bytes_out = await send_stream(self._send, reply, envelope, output.chunks)

    async def _refuse(self, error: ObjstoreError) -> None:
        self._error = error
        if self._request is not None:
            error = explained(error, self._request, self._operation)
            error = for_browser(error, self._request, self._app._console_url)
        reply = error_reply(
            error,
            resource=self._scope["raw_path"].decode("latin-1"),
            request_id=self.request_id,
            host_id=self._app.host_id,
            is_head=self._is_head,
        )
        if self._request is not None and is_control(self._request):
            reply = wrapped(reply)
        self.status = reply.status
        self._app._observer.request_refused(
            self.operation_name, self.request_id, reply.status, error
        )
        if isinstance(error, NoSuchBucket):
            self._region = None
        if not self._for_pages:
            await self._tell_page()
        envelope = self._envelope()
        self.bytes_out = await send_reply(self._send, reply, envelope, is_head=self._is_head)

    async def _tell_page(self) -> None:
        """Let a page read why it was refused, also where that came before its bucket was looked up (s3 rule 6.5.5)."""
        request = self._request
        if request is None or request.bucket is None or "origin" not in request.headers:
            return
        if self._operation is not None and self._operation.access is Access.PUBLIC:
            return  # a preflight: its refusal is the answer
        with suppress(ObjstoreError):
            self._allow_origin(request, await self._app._registry.find(request.bucket))

    def _envelope(self) -> HeaderPairs:
        headers = self._app.envelope(self.request_id) + self._for_pages
        if self._region is not None:
            headers.append((b"x-amz-bucket-region", self._region.encode("ascii")))
        return headers


async def _no_headers(*_: object) -> HeaderPairs:
    return []


async def _served(handler: Handler, call: Call, typed: Any, permits: Permits) -> Any:
    """Let the handler answer; only who may list names learns that one is missing (s3 rule 6.3.11)."""
    try:
        return await handler(call, typed)
    except (NoSuchKey, NoSuchVersion) as error:
        if permits.may_know_what_is_missing():
            raise
        raise AccessDenied from error


def _not_built(operation: Operation) -> NotImplementedByStore:
    return NotImplementedByStore(
        f"The operation {operation.name} is not implemented by this server.",
        operation=operation.name,
    )


def _decoded(operation: Operation, request: S3Request, content: bytes) -> Any:
    """Read the document, if there is one, and the request."""
    document: Any = content or None
    if document is not None and operation.body is BodyKind.XML:
        document = xml.decode(content, bytes_max=operation.body_bytes_max)
    return operation.decode(request, document)  # type: ignore[misc]  # judged by the caller


def _bucket_url(request: S3Request, public_url: str) -> str:
    """Return where the client reaches the bucket."""
    reached = public_url or f"{request.raw.scheme}://{request.host}"
    if request.is_virtual_host and not public_url:
        return reached
    return f"{reached}/{request.bucket}"


def _with_hoisted(request: S3Request, raw_query: bytes) -> S3Request:
    """Let signed `x-amz-*` query parameters stand for headers; a real header wins (s3 rule 2.3.8)."""
    if not is_presigned(request.query.first):
        return request
    headers: dict[str, str] = {}
    for raw_name, raw_value in hoisted_headers(raw_query):
        name, value = raw_name.decode("ascii"), raw_value.decode("utf-8", "replace")
        headers[name] = f"{headers[name]},{value}" if name in headers else value
    headers.update(request.headers)
    return msgspec.structs.replace(request, headers=headers)


def _signed_parts(request: S3Request, raw: RawRequest) -> SignedParts:
    bucket = (request.bucket or "").encode() if request.is_virtual_host else b""
    return SignedParts(raw.method, raw.raw_path, raw.raw_query, raw.headers, bucket)
