"""The ASGI application below `/_iceberg/`: route, authenticate, find the warehouse, run the handler, respond."""

from __future__ import annotations

from collections.abc import MutableMapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.pipeline import Pipeline
from objstore.api.query_api import read_body
from objstore.api.respond import Send, send_reply
from objstore.cluster.control.store import ControlStore
from objstore.iam.state.directory import Directory
from objstore.iam.sts.sessions import Sessions
from objstore.iceberg.authentication import Authentication, UnsupportedGrant, parse_form
from objstore.iceberg.cors import CatalogCors, is_granted, warehouse_in
from objstore.iceberg.documents import BODY_BYTES_MAX, Json
from objstore.iceberg.errors import (
    BadRequest,
    CatalogError,
    Forbidden,
    NoSuchWarehouse,
    NotAuthorized,
    translated,
)
from objstore.iceberg.files import BucketFiles, ObjectServices
from objstore.iceberg.handlers import Handlers, Request
from objstore.iceberg.routes import Target, resolve
from objstore.model.errors import Draining, MaxMessageLengthExceeded, ObjstoreError
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.s3.configurations.warehouse import WAREHOUSE
from objstore.s3.objects.copy_source import SNAPSHOT_VERSION
from objstore.s3.reply import Reply
from objstore.service.configurations.operations import ConfigurationService

__all__ = ["CatalogParts", "IcebergApi"]

_TOKEN_ROUTE: Final = "get_token"  # noqa: S105 - the name of a handler
_FORM_BYTES_MAX: Final = 32 * 1024
_HEADERS: Final = ((b"Content-Type", b"application/json"), (b"Cache-Control", b"no-store"))


@dataclass(frozen=True, slots=True, kw_only=True)
class CatalogParts:
    """The dependencies of the catalog."""

    edge: Edge
    pipeline: Pipeline
    control: ControlStore
    directory: Directory
    sessions: Sessions
    configurations: ConfigurationService
    objects: ObjectServices
    public_url: str


@dataclass(slots=True)
class _Exchange:
    scope: MutableMapping[str, Any]
    receive: Receive
    request_id: str
    target: Target | None = None
    body: bytes = b""

    def header(self, name: bytes) -> bytes:
        return next((value for key, value in self.scope["headers"] if key == name), b"")

    async def read_body(self, bytes_max: int) -> bytes:
        length = self.header(b"content-length")
        try:
            if not (length.isdigit() and int(length) > bytes_max):
                self.body = await read_body(self.receive, bytes_max)
                return self.body
        except MaxMessageLengthExceeded:
            pass
        raise BadRequest(f"The body is larger than {bytes_max:,} bytes.")


class IcebergApi:
    """The REST catalog of all warehouses."""

    def __init__(self, parts: CatalogParts) -> None:
        self._parts = parts
        public_host = urlsplit(parts.public_url).netloc
        self._authentication = Authentication(parts.edge, parts.directory, public_host)
        self._cors = CatalogCors(parts.edge, parts.control)
        self._handlers = Handlers(parts.sessions)

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        edge = self._parts.edge
        started_s, name = edge.clock.monotonic_s(), "Unknown"
        exchange = _Exchange(scope, receive, self._parts.pipeline.next_request_id())
        envelope = [(b"x-amz-request-id", exchange.request_id.encode())]
        try:
            envelope += await self._cors.headers(scope)
            if scope["method"] == "OPTIONS" and exchange.header(b"access-control-request-method"):
                name = "IcebergPreflight"
                denial = Forbidden("No CORS rule of the warehouse allows this request.")
                is_allowed = is_granted(envelope)
                reply = Reply(200, [], b"") if is_allowed else self._failure(exchange, name, denial)
            else:
                exchange.target = target = resolve(scope["method"], scope["raw_path"])
                name = target.route.name
                audit.note_operation("iceberg", name)
                document = await self._serve(exchange, target)
                reply = Reply(204, [], b"") if document is None else _reply(200, document)
        except Exception as error:  # noqa: BLE001 - turned into a response, as the pipeline does
            reply = self._failure(exchange, name, error)
        sent = await send_reply(send, reply, envelope, is_head=scope["method"] == "HEAD")
        edge.observer.request_done(
            name,
            reply.status,
            seconds=edge.clock.monotonic_s() - started_s,
            bytes_in=len(exchange.body),
            bytes_out=sent,
            request_id=exchange.request_id,
        )

    async def _serve(self, exchange: _Exchange, target: Target) -> Json | None:
        await self._parts.pipeline.ensure_current()
        if self._parts.pipeline.is_draining:
            raise Draining
        authorization = exchange.header(b"authorization")
        if target.route.handler == _TOKEN_ROUTE:
            form = parse_form(await exchange.read_body(_FORM_BYTES_MAX))
            return self._authentication.issue_token(form, authorization)
        caller = self._authentication.before_body(authorization)
        body = await exchange.read_body(BODY_BYTES_MAX)
        caller = caller or self._authentication.signer(exchange.scope, authorization, body)
        await self._parts.pipeline.require_snapshot(caller)
        request = await self._request(exchange, target, caller)
        document: Json | None = await getattr(self._handlers, target.route.handler)(request)
        return document

    async def _request(self, exchange: _Exchange, target: Target, caller: Caller) -> Request:
        parts, scope = self._parts, exchange.scope
        query = parse_form(scope["query_string"])
        name = target.bucket or warehouse_in(query)
        if not name:
            raise BadRequest("Set the client's property `warehouse` to the name of a bucket.")
        if exchange.header(SNAPSHOT_VERSION.encode()):
            raise BadRequest(
                "To read a snapshot of a warehouse, use credentials that are pinned to it."
            )
        bucket = await parts.edge.registry.find(name)
        warehouse = None
        if bucket is not None:
            warehouse = await parts.configurations.read(bucket, WAREHOUSE)
        if bucket is None or warehouse is None:
            raise NoSuchWarehouse(
                f"The bucket {name[:63]!r} is not a warehouse. `objstore-node warehouse add BUCKET` makes it one."
            )
        files = BucketFiles(parts.objects, bucket, caller, scope, exchange.request_id)
        reached = f"{scope['scheme']}://{exchange.header(b'host').decode('latin-1')}"
        endpoint = parts.public_url.rstrip("/") or reached
        return Request(target, query, exchange.body, files, warehouse, endpoint)

    def _failure(self, exchange: _Exchange, name: str, raised: Exception) -> Reply:
        observer = self._parts.edge.observer
        cause: BaseException = raised
        if isinstance(raised, ObjstoreError):
            error = translated(raised)
        elif isinstance(raised, CatalogError):
            error, cause = raised, raised.__cause__ or ObjstoreError(raised.message)
        else:
            error = CatalogError("Internal error. See the server's log.")
        if isinstance(cause, ObjstoreError):
            observer.request_refused(name, exchange.request_id, error.status, cause)
        elif error.status == CatalogError.status:
            observer.request_failed(name, exchange.request_id, cause)
        if (record := audit.CURRENT.get()) is not None:
            record.error = error.type
        is_oauth = exchange.target is not None and exchange.target.route.handler == _TOKEN_ROUTE
        return _reply(error.status, _oauth_error(error) if is_oauth else _error(error))


def _error(error: CatalogError) -> Json:
    return {"error": {"message": error.message, "type": error.type, "code": error.status}}


def _oauth_error(error: CatalogError) -> Json:
    codes = {NotAuthorized: "invalid_client", UnsupportedGrant: "unsupported_grant_type"}
    return {"error": codes.get(type(error), "invalid_request"), "error_description": error.message}


def _reply(status: int, document: Json) -> Reply:
    return Reply(status, list(_HEADERS), msgspec.json.encode(document))
