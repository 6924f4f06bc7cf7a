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

from objstore.api.access_recorder import AccessRecorder, Served, is_logged
from objstore.api.accessible_buckets import is_filtered_listing, list_accessible
from objstore.api.audited_permits import AuditedPermits, unauthorized_access
from objstore.api.body import Receive, RequestBody
from objstore.api.customer_keys import check_customer_key_transport
from objstore.api.edge import Edge
from objstore.api.event_stream import send_events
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
from objstore.s3.operation import Access, BodyKind, Encoder, Operation, Scope
from objstore.s3.reply import HeaderPairs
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
from objstore.service.notifications import EventStream
from objstore.service.objects import ObjectStream
from objstore.service.permits import FindUpload, FindVersion, Permits
from objstore.service.ports import Call

__all__ = ["CALLER", "RECORD", "Exchange", "Handler", "Pipeline"]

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

_UNSIGNED: Final = Anonymous(Payload(PayloadMode.UNSIGNED))
_NOT_SIGNED: Final = Signed()
# On Python 3.11, looking up a member of an enum costs as much as a function call.
_PUBLIC: Final = Access.PUBLIC
_SERVICE: Final = Scope.SERVICE
_NO_BODY: Final = BodyKind.NONE
_STREAM: Final = BodyKind.STREAM
_SIGNED_HEX: Final = PayloadMode.SIGNED_HEX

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
        self.recorder: AccessRecorder | None = None
        self.require_current: Callable[[], None] = lambda: None
        """Raises `Unavailable` while this node's copy of keys and policies is known to be outdated."""
        self.extra_headers: ExtraHeaders = _no_headers
        """Returns response headers that depend on the bucket's configurations."""

    async def __call__(
        self,
        scope: MutableMapping[str, Any],
        receive: Receive,
        send: Send,
        new_exchange: Callable[..., Exchange] | None = None,
    ) -> None:
        started_s = self._clock.monotonic_s()
        exchange = (new_exchange or Exchange)(self, scope, receive, send)
        try:
            await exchange.serve()
        except StreamAborted as error:
            self._observer.request_failed(exchange.operation_name, exchange.request_id, error)
            raise
        except Exception as error:  # noqa: BLE001 - the one place that turns a bug into InternalError
            await exchange.refuse(error)
        finally:  # Aborted responses count too.
            if exchange.record is not None:
                exchange.describe(exchange.record)
            self._observer.request_done(
                exchange.operation_name,
                exchange.status,
                seconds=self._clock.monotonic_s() - started_s,
                bytes_in=0 if exchange.body is None else exchange.body.wire_bytes,
                bytes_out=exchange.bytes_out,
                request_id=exchange.request_id,
            )
            if self.recorder is not None and exchange.may_be_logged:
                await exchange.log(self.recorder, self._clock.monotonic_s() - started_s)

    def drain(self) -> None:
        """Refuse new requests from now on; the ones in flight finish."""
        self.is_draining = True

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


class Exchange:
    """The state of one request in the pipeline."""

    __slots__ = (
        "_app",
        "_audited",
        "_authorization",
        "_code",
        "_cors_headers",
        "_error",
        "_operation",
        "_output",
        "_receive",
        "_region",
        "_request",
        "_scope",
        "_send",
        "body",
        "bytes_out",
        "may_be_logged",
        "operation_name",
        "record",
        "request_id",
        "status",
    )  # fmt: skip

    def __init__(
        self, app: Pipeline, scope: MutableMapping[str, Any], receive: Receive, send: Send
    ) -> None:
        self._app = app
        self._scope = scope
        self._receive = receive
        self._send = send
        self._request: S3Request | None = None
        self._operation: Operation | None = None
        self._audited: AuditedPermits | None = None
        self._error: ObjstoreError | None = None
        """Kept only for the record: its traceback refers to this object, and only the garbage collector frees such a cycle."""
        self._region: str | None = None
        """The region that the response names."""
        self._cors_headers: HeaderPairs | None = None
        self.record: audit.RequestRecord | None = scope.get(RECORD)
        self.body: RequestBody | None = None
        self.request_id = app.next_request_id()
        self.operation_name = "Unknown"
        self.status = 500
        self.bytes_out = 0
        self.may_be_logged = True
        """False once it is known that no bucket with an access log is involved."""
        self._authorization: AuthorizationContext | None = None
        self._output: Any = None
        self._code = ""

    async def log(self, recorder: AccessRecorder, seconds: float) -> None:
        """Pass the finished request to the server access log."""
        if self._request is None or not self._request.bucket:
            return
        client = self._scope.get("client")
        served = Served(
            request=self._request,
            request_id=self.request_id,
            host_id=self._app.host_id,
            peer=client[0] if client else "",
            operation=self.operation_name,
            context=self._authorization,
            output=self._output,
            status=self.status,
            error=self._code,
            bytes_sent=self.bytes_out,
            seconds=seconds,
        )
        await recorder.request(served)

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

    async def serve(self) -> None:
        """Run all steps and send the response. Raises the error of the first step that fails."""
        app = self._app
        request, operation = self._resolve()
        app.require_current()
        now = app._clock.now()
        known: Caller | None = self._scope.get(CALLER)
        proof: Authenticated | Anonymous = _UNSIGNED
        if operation.access is not _PUBLIC and known is None:
            # A preflight carries the query of the request that it asks about, signature and all.
            proof = app._authenticator.authenticate(_signed_parts(request, request.raw), now=now)
        if operation.is_signed_in_form:
            request, proof = await self._open_form(request, proof, now)
        caller = known or self._caller(proof, now)
        audit.note_caller(caller)
        if app.is_draining:
            raise Draining
        bucket = await self._bucket(request, operation)
        if app._ignores_canned_acls:
            request = without_canned_acl(request, operation.name, bucket)
        context = self._context(request, operation, caller, bucket, proof, now)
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
        typed = await self._input(request, operation, proof)
        await permits.to_go_on(typed)
        call = Call(
            identity=caller.identity,
            now=now,
            request_id=self.request_id,
            bucket=bucket,  # type: ignore[arg-type]  # None only for operations that take no bucket
            body=self.body,  # type: ignore[arg-type]  # None only for operations without a stream
            permission=permits,
            bucket_url=_bucket_url(request, app._public_url) if request.method == "POST" else "",
            has_content_md5="content-md5" in request.headers,
            is_from_console=known is not None,
            operation=operation.name,
            source_ip=(self._scope.get("client") or ("",))[0],
            clock=app._clock,
        )
        try:
            output = await handler(call, typed)
        except (NoSuchKey, NoSuchVersion) as error:
            _deny_unless_listable(permits, error)
            raise
        extra = await app.extra_headers(operation.name, call, typed, output)
        if isinstance(output, EventStream):
            self.status, headers = 200, operation.encode(output, request).headers + self._envelope()
            authorize = partial(self._authorize_again, context, proof)
            self.bytes_out = await send_events(self._send, headers, output, authorize)
        else:
            self.bytes_out = await self._respond(request, operation.encode, output, extra)

    async def _authorize_again(
        self, context: AuthorizationContext, proof: Authenticated | Anonymous
    ) -> BucketRecord:
        """Return the current bucket record if a long request may go on. A console session cannot be checked again."""
        app = self._app
        app.require_current()
        now, bucket = app._clock.now(), await app._registry.find(context.request.bucket or "")
        is_revoked = isinstance(proof, Authenticated) and not app._identities.secret_of(
            proof.access_key
        )
        if app.is_draining or is_revoked or bucket is None:
            raise AccessDenied
        caller = self._caller(proof, now)
        context = msgspec.structs.replace(context, caller=caller, bucket=bucket, now=now)
        await Permits(context, app._find_version).to_begin()
        return bucket

    def _resolve(self) -> tuple[S3Request, Operation]:
        scope = self._scope
        raw = RawRequest(
            scope["method"],
            scope["raw_path"],
            scope["query_string"],
            scope["headers"],
            scope["scheme"],
            scope.get("tls_version", ""),
        )
        self._request = request = parse_target(raw, self._app._names)
        if raw.raw_query:
            # Before resolving: a presigned `x-amz-copy-source` makes a PUT a copy (s3 rule 2.3.8).
            self._request = request = _with_hoisted(request, raw.raw_query)
        self._operation = operation = resolve(request)
        self.operation_name = operation.name
        if operation.names_region:
            # Also for a missing bucket, whose absence an unsigned request must not reveal.
            self._region = self._app._region
        return request, operation

    def _permits(self, context: AuthorizationContext) -> Permits:
        app = self._app
        self._authorization, bucket = context, context.bucket
        if bucket is not None and not context.operation.of_source:
            self.may_be_logged = bool(bucket.configurations) and is_logged(bucket)
        if self.record is None:
            return Permits(context, app._find_version, app._find_upload)
        self._audited = AuditedPermits(context, app._find_version, app._find_upload, self.record)
        return self._audited

    async def _open_form(
        self, request: S3Request, proof: Authenticated | Anonymous, now: Instant
    ) -> tuple[S3Request, Authenticated | Anonymous]:
        """Read the fields of a browser's upload; return what they ask for, and who signed them."""
        if isinstance(proof, Authenticated):
            raise BadRequestError("A form is signed in its fields, not in a header or a query.")
        form = FormUpload(request, self._receive, self._app._hash_pool)
        self.body = form.body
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
        if operation.scope is _SERVICE or operation.name in _WITHOUT_BUCKET_LOOKUP:
            if operation.access is not _PUBLIC:
                self._allow_origin(request, None)
            return None
        bucket = await self._app._registry.find(request.bucket or "")
        if bucket is None:
            raise missing_bucket(request, self._app._names)
        if bucket.cors or self._app._default_cors:
            self._allow_origin(request, bucket)
        return bucket

    def _allow_origin(self, request: S3Request, bucket: BucketRecord | None) -> None:
        if rules := (b"" if bucket is None else bucket.cors) or self._app._default_cors:
            self._cors_headers = shared_headers(rules, request.method, request.headers)

    def _context(
        self,
        request: S3Request,
        operation: Operation,
        caller: Caller,
        bucket: BucketRecord | None,
        proof: Authenticated | Anonymous,
        now: Instant,
    ) -> AuthorizationContext:
        client = self._scope.get("client")
        signed = _NOT_SIGNED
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
            version_id=request.query.first.get("versionId"),
            region=self._app._region,
        )

    async def _input(
        self, request: S3Request, operation: Operation, proof: Authenticated | Anonymous
    ) -> Any:
        """Open or read the body, as the operation requires, and return the typed input of the handler."""
        if not self._app._allows_sse_c_over_http:
            check_customer_key_transport(request, self._scope.get("client"))
        if operation.body is _NO_BODY:
            if request.method in {"PUT", "POST"}:
                await self._expect_no_body(request)
        elif operation.body is _STREAM:
            if not operation.is_signed_in_form:
                self.body = self._open_body(request, proof, is_length_required=True)
        else:
            content = await self._document(request, operation, proof)
            if len(content) <= _DOCUMENT_ON_LOOP_BYTES_MAX:
                return _decoded(operation, request, content)
            return await asyncio.get_running_loop().run_in_executor(
                self._app._hash_pool, _decoded, operation, request, content
            )
        return operation.decode(request, None)  # type: ignore[misc]  # checked by the caller

    async def _document(
        self, request: S3Request, operation: Operation, proof: Authenticated | Anonymous
    ) -> bytes:
        if operation.needs_checksum and operation.name == "DeleteObjects":
            require_digest(request.headers)
        limit = operation.body_bytes_max
        body = self._open_body(request, proof, is_length_required=False)
        self.body = body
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
            payload_sha256=(payload.sha256 if payload.mode is _SIGNED_HEX else None),
            decoder=decoder,
            size_bytes_max=PART_BYTES_MAX,
        )

    async def _expect_no_body(self, request: S3Request) -> None:
        """Refuse a body where a write takes none (s3 rule 1.6.7); GET, HEAD and DELETE ignore theirs."""
        length = request.headers.get("content-length", "0")
        if length.strip("0"):
            raise UnexpectedContent("This request does not support content")
        if "transfer-encoding" in request.headers:
            message = await self._receive()
            if message.get("body"):
                raise UnexpectedContent("This request does not support content")

    def _respond(
        self, request: S3Request, encode: Encoder, output: Any, extra: HeaderPairs
    ) -> Awaitable[int]:
        """Encode the output of a handler. The result sends it and returns the number of body bytes."""
        envelope, self._output = self._envelope() + extra, output
        if isinstance(output, ObjectStream):
            reply = encode(output.head, request)
            self.status = reply.status
            if output.chunks is None:
                return send_reply(self._send, reply, envelope, output.inline, is_head=False)
            return send_stream(self._send, reply, envelope, output.chunks)
        if request.method == "GET":
            names = self._app._identities.display_name
            request = msgspec.structs.replace(request, display_name=names)
        reply = encode(output, request)
        self.status = reply.status
        return send_reply(self._send, reply, envelope, is_head=request.method == "HEAD")

    async def refuse(self, error: Exception) -> None:
        """Send the S3 error document for an exception. Anything but an `ObjstoreError` is a bug."""
        app, request = self._app, self._request
        if isinstance(error, InvariantError) or not isinstance(error, ObjstoreError):
            app._observer.request_failed(self.operation_name, self.request_id, error)
            error = error if isinstance(error, InvariantError) else InvariantError("internal error")
        self._code = error_code(error).code
        if self.record is not None:
            self._error = error
        if request is not None:
            error = for_browser(
                explained(error, request, self._operation), request, app._console_url
            )
        is_head = self._scope["method"] == "HEAD"
        reply = error_reply(
            error,
            resource=self._scope["raw_path"].decode("latin-1"),
            request_id=self.request_id,
            host_id=app.host_id,
            is_head=is_head,
        )
        if request is not None and is_control(request):
            reply = wrapped(reply)
        self.status = reply.status
        app._observer.request_refused(self.operation_name, self.request_id, reply.status, error)
        if isinstance(error, NoSuchBucket):
            self._region = None
        if request is not None and "origin" in request.headers and not self._cors_headers:
            await self._allow_origin_of_error(request)
        self.bytes_out = await send_reply(self._send, reply, self._envelope(), is_head=is_head)

    async def _allow_origin_of_error(self, request: S3Request) -> None:
        """Add CORS headers to an error that occurred before the bucket was looked up (s3 rule 6.5.5)."""
        is_preflight = self._operation is not None and self._operation.access is _PUBLIC
        if request.bucket is not None and not is_preflight:
            with suppress(ObjstoreError):
                self._allow_origin(request, await self._app._registry.find(request.bucket))

    def _envelope(self) -> HeaderPairs:
        headers = self._app.envelope(self.request_id)
        if self._cors_headers:
            headers += self._cors_headers
        if self._region is not None:
            headers.append((b"x-amz-bucket-region", self._region.encode("ascii")))
        return headers


async def _no_headers(*_: object) -> HeaderPairs:
    return []


def _deny_unless_listable(permits: Permits, missing: ObjstoreError) -> None:
    """Raise `AccessDenied` unless the caller may list the bucket, and so may learn that a key is missing (s3 rule 6.3.11)."""
    if not permits.may_know_what_is_missing():
        raise AccessDenied from missing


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
