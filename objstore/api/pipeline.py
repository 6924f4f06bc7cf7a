"""The S3 request pipeline: the same steps in the same order for every request, from the ASGI scope to the response.

    request id -> parse target -> resolve operation -> authenticate -> find bucket -> wait for a turn -> authorize
    -> wait for rate limits and memory -> read and decode -> service -> encode -> send

The operation is resolved before authentication, because its row in the operations table says how to read the body, and so that
denied requests are counted under their operation. Authorization is a pipeline step driven by a mandatory column of that table, so
a handler cannot forget it. The body is not read until every check that does not need it has passed (s3 rule 1.6.1).
A request has one `Permits`. After a long wait, it gets the current keys and policies, and decides again.

`Pipeline.__call__` catches every error. Once the response head is sent, a failure can only close the connection.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

import msgspec

from objstore.api.access_recorder import AccessRecorder, is_logged
from objstore.api.accessible_buckets import is_filtered_listing, list_accessible, only_pinned
from objstore.api.admission import Admission
from objstore.api.audited_permits import AuditedPermits
from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.exchange import Exchange
from objstore.api.form import FormUpload
from objstore.api.request_input import InputReader
from objstore.api.respond import Send, StreamAborted
from objstore.api.responder import AuthorizedEvents, Responder
from objstore.model.buckets.warehouse import is_warehouse
from objstore.model.errors import (
    AccessDenied,
    BadRequestError,
    Draining,
    InvalidArgument,
    NoSuchBucket,
    NoSuchKey,
    NoSuchSnapshot,
    NoSuchVersion,
    NotFound,
    NotImplementedByStore,
    SnapshotGone,
)
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.policy.source_ip import peer_of
from objstore.policy.tenants import tenant_of
from objstore.s3.authorization.acl import without_canned_acl
from objstore.s3.authorization.auth_context import AuthorizationContext, Signed
from objstore.s3.extensions.snapshots import (
    SNAPSHOT_HEADERS,
    snapshot_to_read,
    with_snapshot_headers,
)
from objstore.s3.minio_dialect import Dialect
from objstore.s3.minio_extensions import refuse_headers
from objstore.s3.objects.copy_source import SNAPSHOT_VERSION
from objstore.s3.objects.leading_slashes import without_leading_slashes
from objstore.s3.operation import Access, BodyKind, Encoder, Operation, Scope
from objstore.s3.reply import HeaderPairs
from objstore.s3.request import RawRequest, S3Request
from objstore.s3.routing.misdirected import buckets_in_doubt, in_doubt, missing_bucket
from objstore.s3.routing.resolve import resolve
from objstore.s3.routing.target import parse_target
from objstore.s3.signature import (
    Anonymous,
    Authenticated,
    Mechanism,
    Payload,
    PayloadMode,
    SignedParts,
    is_presigned,
    with_signed_headers,
)
from objstore.scheduling.ticket import Scheduler
from objstore.service.access.permits import FindEncryption, FindVersion, Permits
from objstore.service.events.listeners import EventStream
from objstore.service.ports import Call

__all__ = ["CALLER", "Endpoint", "Handler", "Pipeline"]

Handler = Callable[[Call, Any], Awaitable[Any]]
ExtraHeaders = Callable[[str, Call, Any, Any], Awaitable[HeaderPairs]]
"""Returns the response headers that depend on a bucket's configurations, given an operation's name, call, input and output."""

_WITHOUT_BUCKET_LOOKUP = frozenset({"CreateBucket", "PreflightRequest"})
_OBJECT_READS: Final = ("GetObject", "HeadObject")
"""They notice a deleted snapshot without a lookup of their own."""
_NO_KEY: Final = ObjectKey(b"")
_UNSIGNED: Final = Anonymous(Payload(PayloadMode.UNSIGNED))
_NOT_SIGNED: Final = Signed()
# On Python 3.11, looking up a member of an enum costs as much as a function call.
_PUBLIC: Final = Access.PUBLIC
_SERVICE: Final = Scope.SERVICE
_STREAM: Final = BodyKind.STREAM
_VERSION_2: Final = (Mechanism.V2_HEADER, Mechanism.V2_PRESIGNED)

CALLER: Final = "objstore.caller"
"""Scope key of a caller that another part of the server has authenticated. Clients cannot set it."""


class Endpoint(Protocol):
    """A front end with its own URLs and error pages, which runs S3 operations with `Pipeline.execute`.

    Both methods send a response and return the number of body bytes.
    """

    def serve(self, exchange: Exchange) -> Awaitable[int]: ...

    def send_error(self, exchange: Exchange, failure: Exception) -> Awaitable[int]: ...


class Pipeline:
    """The S3 application, as plain ASGI."""

    def __init__(  # noqa: PLR0913 - its collaborators
        self,
        edge: Edge,
        *,
        ensure_current: Callable[[], Awaitable[None]],
        handlers: dict[str, Handler],
        extra_headers: ExtraHeaders,
        find_version: FindVersion,
        find_encryption: FindEncryption,
        hash_pool: Executor,
        host_id: bytes,
        scheduler: Scheduler,
        public_url: str = "",
        recorder: AccessRecorder | None = None,
    ) -> None:
        self.ensure_current = ensure_current
        """The node's `serving_check`. Every front end awaits it before it trusts a key or a policy."""
        self._handlers = handlers
        self._extra_headers = extra_headers
        self.scheduler = scheduler
        self._admission = Admission(scheduler)
        self._find_version = find_version
        self._find_encryption = find_encryption
        self._registry = edge.registry
        self._identities = edge.identities
        self._authenticator = edge.authenticator
        self._clock = edge.clock
        self._observer = edge.observer
        self._region = edge.region
        self._names = edge.names
        self._hash_pool = hash_pool
        self._public_url = public_url.rstrip("/")
        self._default_cors = edge.default_cors
        self._ignores_canned_acls = edge.ignores_canned_acls
        self._lists_accessible_buckets = edge.lists_accessible_buckets
        self._dialect = Dialect(is_enabled=edge.has_minio_dialect)
        self._read_strips_slashes = edge.read_strips_slashes
        self._strips_slashes: bool | None = None
        """None until the first request has read it."""
        self._input = InputReader(hash_pool, allows_sse_c_over_http=edge.allows_sse_c_over_http)
        self.responder = Responder(edge, host_id)
        self.host_id = self.responder.host_id
        self.envelope = self.responder.envelope
        self._request_prefix = host_id[:4].hex().upper()
        self._requests_count = 0
        self.is_draining = False
        self.recorder = recorder

    async def __call__(
        self,
        scope: MutableMapping[str, Any],
        receive: Receive,
        send: Send,
        endpoint: Endpoint | None = None,
    ) -> None:
        """Serve, count and log one request of the S3 API or of another endpoint."""
        started_s = self._clock.monotonic_s()
        exchange = Exchange(scope, receive, send, self.next_request_id())
        try:
            if endpoint is None:
                request, operation = self._resolve(exchange)
                extra = await self.execute(exchange, request, operation)
                encode: Encoder = exchange.operation.encode  # type: ignore[assignment, union-attr]  # checked by execute
                exchange.bytes_out = await self.responder.send_output(exchange, encode, extra)
            else:
                exchange.bytes_out = await endpoint.serve(exchange)
        except StreamAborted as error:
            self._observer.request_failed(exchange.operation_name, exchange.request_id, error)
            raise
        except Exception as error:  # noqa: BLE001 - the one place that turns a bug into InternalError
            exchange.bytes_out = await (endpoint or self.responder).send_error(exchange, error)
        finally:  # Aborted responses count too.
            if exchange.ticket is not None:
                self._admission.end(exchange, exchange.ticket)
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
            if exchange.may_be_logged and self.recorder is not None:
                seconds = self._clock.monotonic_s() - started_s
                await self.recorder.request(exchange, self.host_id, seconds)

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

    async def execute(
        self, exchange: Exchange, request: S3Request, operation: Operation
    ) -> HeaderPairs:
        """Run the steps from authentication to the handler. Raises the error of the first step that fails.

        The handler's output is left in the exchange. The result is the extra response headers.
        """
        await self.ensure_current()
        now = self._clock.now()
        known: Caller | None = exchange.scope.get(CALLER)
        proof: Authenticated | Anonymous = _UNSIGNED
        if operation.access is not _PUBLIC and known is None:
            # A preflight carries the query of the request that it asks about, including the signature.
            proof = self._authenticator.authenticate(_signed_parts(request, request.raw), now=now)
        if operation.is_signed_in_form:
            request, proof = await self._open_form(exchange, request, proof, now)
        caller = known or self.caller_of(proof, now)
        audit.note_caller(caller)
        if self.is_draining:
            raise Draining
        # The console names keys as they are listed.
        if known is None and await self._is_stripping_slashes():
            request, operation = without_leading_slashes(request, operation)
            exchange.operation = operation
        if caller.pin is None and not exchange.names_snapshot:
            return await self._run(exchange, request, operation, caller, proof, now)
        if operation.name not in _OBJECT_READS:
            await self.require_snapshot(caller)
        try:
            return await self._run(exchange, request, operation, caller, proof, now)
        except NotFound as error:
            await self.require_snapshot(caller)
            if caller.pin is not None and isinstance(error, NoSuchBucket | NoSuchSnapshot):
                raise AccessDenied from error
            if request.method == "HEAD" and isinstance(error, NoSuchSnapshot):
                raise SnapshotGone from error
            raise

    async def _is_stripping_slashes(self) -> bool:
        if self._strips_slashes is None:
            self._strips_slashes = await self._read_strips_slashes()
        return self._strips_slashes

    async def require_snapshot(self, caller: Caller) -> None:
        """Raise `AccessDenied` if the caller is pinned to a deleted snapshot. Clients would take a 404 for a missing key."""
        if caller.pin is None:
            return
        if bucket := await self._registry.find(caller.pin.bucket):
            view = msgspec.structs.replace(bucket, snapshot=caller.pin.snapshot)
            with suppress(NoSuchBucket, NoSuchSnapshot):
                await self._find_version(view, _NO_KEY, None)
                return
        raise AccessDenied("These credentials have ended, because their snapshot was deleted.")

    async def _run(
        self,
        exchange: Exchange,
        request: S3Request,
        operation: Operation,
        caller: Caller,
        proof: Authenticated | Anonymous,
        now: Instant,
    ) -> HeaderPairs:
        """Run the steps after authentication."""
        bucket = await self._bucket(exchange, request, operation)
        name = "" if bucket is None else bucket.name
        tenant = tenant_of(caller, name)
        handler = self._handlers.get(operation.handler or "")
        if exchange.names_snapshot or caller.pin is not None:
            bucket = bucket and _as_seen(exchange, request, bucket, caller, proof)
            handler = handler and only_pinned(handler, operation, caller)
        exchange.request = request = self._in_bucket(request, operation, bucket)
        context = self._context(exchange, request, operation, caller, bucket, proof, now)
        permits = self._permits(exchange, context, proof)
        if (wait := self._admission.begin(exchange, tenant, name)) and await wait:
            await permits.refresh()
        is_filtered = await self._authorize(permits)
        exchange.region = bucket.region if operation.names_region and bucket else exchange.region
        if handler is None or operation.decode is None or operation.encode is None:
            raise _not_built(operation)
        refuse_headers(request)
        if (wait := self._admission.admit(exchange, tenant, name)) and await wait:
            await permits.refresh()
            is_filtered = await self._authorize(permits)
        if is_filtered:
            handler = partial(list_accessible, handler, permits.context)
        typed = await self._input.read(exchange, request, operation, proof)
        await permits.to_go_on(typed)
        call = self._call(exchange, request, permits)
        try:
            exchange.output = output = await handler(call, typed)
        except (NoSuchKey, NoSuchVersion):
            if not operation.reveals_missing_keys and (denial := permits.listing_denial()):
                raise AccessDenied from denial
            raise
        if operation.of_source is not None:  # The logs name the source that was found.
            exchange.context, exchange.request = permits.context, permits.context.request
        if type(output) is EventStream:
            exchange.output = AuthorizedEvents(output, partial(self._renew_events, call))
        is_plain_upload = operation.body is _STREAM and not call.bucket.configurations
        return (
            []
            if is_plain_upload
            else await self._extra_headers(operation.name, call, typed, output)
        )

    async def _authorize(self, permits: Permits) -> bool:
        """Raise the reason for a denial. Return True for a ListBuckets that must authorize each bucket instead."""
        if is_filtered_listing(permits.context, is_enabled=self._lists_accessible_buckets):
            return True
        await permits.to_begin()
        return False

    def _call(self, exchange: Exchange, request: S3Request, permits: Permits) -> Call:
        """Describe an authorized request to its handler."""
        context = permits.context
        operation, bucket = context.operation, context.bucket
        return Call(
            identity=context.caller.identity,
            now=context.now,
            request_id=exchange.request_id,
            bucket=bucket,  # type: ignore[arg-type]  # None only for operations that take no bucket
            body=exchange.body,  # type: ignore[arg-type]  # None only for operations without a stream
            permission=permits,
            bucket_url=_bucket_url(request, self._public_url) if request.method == "POST" else "",
            has_content_md5="content-md5" in request.headers
            or _is_signed_table_file(exchange, bucket),
            is_from_console=exchange.scope.get(CALLER) is not None,
            operation=operation.name,
            source_ip=context.peer,
            clock=self._clock,
            report_entry=partial(
                self._observer.request_refused, operation.name, exchange.request_id, 200
            ),
        )

    def _in_bucket(
        self, request: S3Request, operation: Operation, bucket: BucketRecord | None
    ) -> S3Request:
        """Drop the headers that the settings ignore in this bucket."""
        if self._ignores_canned_acls:
            request = without_canned_acl(request, operation.name, bucket)
        return self._dialect.in_bucket(request, operation, bucket)

    async def _refreshed(
        self, proof: Authenticated | Anonymous, known: Caller | None, context: AuthorizationContext
    ) -> AuthorizationContext:
        await self.ensure_current()
        now, bucket = self._clock.now(), context.bucket
        if bucket is not None:
            current = await self._registry.find(bucket.name)
            if current is None or current.bucket_id != bucket.bucket_id:
                raise NoSuchBucket(bucket_name=bucket.name)
            bucket = msgspec.structs.replace(current, snapshot=bucket.snapshot)
        if isinstance(proof, Authenticated) and not self._identities.secret_of(proof.access_key):
            raise AccessDenied
        caller = known or self.caller_of(proof, now)
        return msgspec.structs.replace(
            context, caller=caller, bucket=bucket, now=now, encryption=None
        )

    async def _renew_events(self, call: Call) -> AuthorizationContext:
        """Return the current context if an event stream may go on. A console session cannot be checked again."""
        await call.permission.renew()
        if self.is_draining or call.is_from_console:
            raise AccessDenied
        return call.permission.context

    def _resolve(self, exchange: Exchange) -> tuple[S3Request, Operation]:
        scope = exchange.scope
        raw = RawRequest(
            scope["method"],
            scope["raw_path"],
            scope["query_string"],
            scope["headers"],
            scope["scheme"],
            scope.get("tls_version", ""),
        )
        exchange.request = request = parse_target(raw, self._names)
        if raw.raw_query:
            # Before resolving: a presigned `x-amz-copy-source` makes a PUT a copy (s3 rule 2.3.8).
            exchange.request = request = _with_hoisted(request, raw.raw_query)
        request = self._dialect.before_routing(request)
        try:
            operation = resolve(request)
        except InvalidArgument:
            refuse_headers(request)  # MinIO's replication adds a version ID to its uploads.
            raise
        exchange.request, exchange.operation = request, operation = self._dialect.apply(
            request, operation
        )
        if (
            not SNAPSHOT_HEADERS.isdisjoint(request.headers)
            or SNAPSHOT_VERSION in request.query.first
        ):
            exchange.names_snapshot = True
            exchange.request, exchange.operation = request, operation = with_snapshot_headers(
                request, operation
            )
        exchange.operation_name = operation.name
        if operation.names_region:
            # Also for a missing bucket, whose absence an unsigned request must not reveal.
            exchange.region = self._region
        return request, operation

    def _permits(
        self, exchange: Exchange, context: AuthorizationContext, proof: Authenticated | Anonymous
    ) -> Permits:
        exchange.context, bucket = context, context.bucket
        if bucket is not None and context.operation.of_source is None:
            exchange.may_be_logged = is_logged(bucket) if bucket.configurations else False
        refresh = partial(self._refreshed, proof, exchange.scope.get(CALLER))
        if exchange.record is None:
            return Permits(context, self._find_version, self._find_encryption, refresh)
        exchange.audited = AuditedPermits(
            context, self._find_version, self._find_encryption, exchange.record, refresh
        )
        return exchange.audited

    async def _open_form(
        self, exchange: Exchange, request: S3Request, proof: Authenticated | Anonymous, now: Instant
    ) -> tuple[S3Request, Authenticated | Anonymous]:
        """Read the fields of a form upload. Return the request that they describe, and their signature."""
        if isinstance(proof, Authenticated):
            raise BadRequestError("A form is signed in its fields, not in a header or a query.")
        form = FormUpload(request, exchange.receive, self._hash_pool)
        exchange.body = form.body
        exchange.request, proof = await form.open(
            self._authenticator, now=now, is_lenient=self._dialect.is_enabled
        )
        return self._dialect.before_routing(exchange.request), proof

    def caller_of(self, proof: Authenticated | Anonymous | None, now: Instant) -> Caller:
        """Return the signer of a request, or the anonymous caller if it is unsigned."""
        if isinstance(proof, Authenticated):
            identities, token = self._identities, proof.session_token
            if token is not None and (token or not self._dialect.is_enabled):
                return identities.session_of(proof.access_key, token, now)
            return identities.caller_of(proof.access_key)
        return self._identities.anonymous

    async def _bucket(
        self, exchange: Exchange, request: S3Request, operation: Operation
    ) -> BucketRecord | None:
        if request.is_host_open:
            for name in buckets_in_doubt(request, operation):
                if await self._registry.find(name) is not None:
                    raise in_doubt(request, operation, f"the bucket {name}")
        if operation.scope is _SERVICE or operation.name in _WITHOUT_BUCKET_LOOKUP:
            if operation.access is not _PUBLIC:
                self.responder.allow_origin(exchange, request, None)
            return None
        bucket = await self._registry.find(request.bucket or "")
        if bucket is None:
            raise missing_bucket(request, self._names)
        if bucket.cors or self._default_cors:
            self.responder.allow_origin(exchange, request, bucket)
        return bucket

    def _context(  # noqa: PLR0913, PLR0917 - the results of the earlier steps
        self,
        exchange: Exchange,
        request: S3Request,
        operation: Operation,
        caller: Caller,
        bucket: BucketRecord | None,
        proof: Authenticated | Anonymous,
        now: Instant,
    ) -> AuthorizationContext:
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
            peer=peer_of(exchange.scope),
            version_id=request.query.first.get("versionId"),
            region=self._region,
            encryption=None,
        )


def _as_seen(
    exchange: Exchange,
    request: S3Request,
    bucket: BucketRecord,
    caller: Caller,
    proof: Authenticated | Anonymous,
) -> BucketRecord:
    """Return the record with which a request reads the snapshot that it names, or that its credentials are pinned to."""
    if (
        exchange.names_snapshot
        and isinstance(proof, Authenticated)
        and proof.mechanism in _VERSION_2
    ):
        raise BadRequestError(
            "Signature Version 2 does not cover the snapshot of a request. Use Signature Version 4."
        )
    return msgspec.structs.replace(
        bucket, snapshot=snapshot_to_read(request, bucket.name, caller.pin)
    )


def _not_built(operation: Operation) -> NotImplementedByStore:
    return NotImplementedByStore(
        f"The operation {operation.name} is not implemented by this server.",
        operation=operation.name,
    )


def _is_signed_table_file(exchange: Exchange, bucket: BucketRecord | None) -> bool:
    """DuckDB can send no checksum, which Object Lock requires. The SHA-256 in its signature protects the body as well."""
    body = exchange.body
    return body is not None and body.has_signed_hash and bucket is not None and is_warehouse(bucket)


def _bucket_url(request: S3Request, public_url: str) -> str:
    """Return where the client reaches the bucket."""
    reached = public_url or f"{request.raw.scheme}://{request.host}"
    if request.is_virtual_host and not public_url:
        return reached
    return f"{reached}/{request.bucket}"


def _with_hoisted(request: S3Request, raw_query: bytes) -> S3Request:
    """Let signed query parameters stand for headers (s3 rule 2.3.8)."""
    if not is_presigned(request.query.first):
        return request
    headers = with_signed_headers(request.headers, request.query.first, raw_query)
    return msgspec.structs.replace(request, headers=headers)


def _signed_parts(request: S3Request, raw: RawRequest) -> SignedParts:
    bucket = (request.bucket or "").encode() if request.is_virtual_host else b""
    return SignedParts(raw.method, raw.raw_path, raw.raw_query, raw.headers, bucket)
