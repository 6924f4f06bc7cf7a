"""The ASGI application of the MinIO admin API: authenticate, decrypt, run the route, encrypt, and report errors as JSON."""

from __future__ import annotations

import asyncio
from collections.abc import MutableMapping
from dataclasses import replace
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qs, urljoin

import msgspec

from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.minio import (
    configuration,
    groups,
    kms,
    ldap,
    policies,
    remote_targets,
    service_accounts,
    trace,
    users,
)
from objstore.api.minio import quota_and_status as store
from objstore.api.minio.body_encryption import BodyKey, decrypt, derive_key, encrypt, salt_of
from objstore.api.minio.declined import (
    declined,
    fail_download,
    is_registration_check,
    needs_failed_download,
)
from objstore.api.minio.request import AdminError, AdminRequest, Backend, Route
from objstore.api.pipeline import Pipeline
from objstore.api.query_api import read_body
from objstore.api.respond import Send, send_reply
from objstore.iam.call import IamCall, Origin
from objstore.iam.errors import (
    ConcurrentModification,
    Denied,
    InvalidSecretKey,
    LdapNotConfigured,
    LdapUnavailable,
    MalformedPolicyDocument,
    NoLdapPolicy,
    NoSuchLdapEntry,
    QueryRefusal,
    ValidationError,
)
from objstore.iam.parameters import Parameters
from objstore.model.errors import AccessDenied, Draining, InvariantError, ObjstoreError
from objstore.observability import audit
from objstore.observability.live_trace import LiveTrace
from objstore.operating_system.machine import ThreadPool
from objstore.policy.caller import Caller
from objstore.policy.document import BUCKET_ARN
from objstore.s3.errors import error_code
from objstore.s3.reply import Reply
from objstore.s3.signature import (
    Authenticated,
    Authenticator,
    RegionPolicy,
    SignedParts,
    SigningKeyCache,
)

__all__ = ["ROUTES", "MinioAdminApi"]

_PREFIX: Final = "/minio/admin/v3/"
ROUTES: Final = {
    (route.method, urljoin(_PREFIX, route.path)): route
    for module in (
        users,
        groups,
        policies,
        service_accounts,
        ldap,
        store,
        kms,
        remote_targets,
        configuration,
        trace,
    )
    for route in module.ROUTES
}
_ATTEMPTS: Final = 8
_RETRY_S: Final = 0.05
_CODES: Final[dict[type[ObjstoreError], str]] = {
    InvalidSecretKey: "XMinioAdminInvalidSecretKey",
    LdapNotConfigured: "XMinioLDAPNotEnabled",
    NoLdapPolicy: "XMinioAdminNoSuchUser",
    NoSuchLdapEntry: "XMinioAdminNoSuchUser",
    MalformedPolicyDocument: "XMinioMalformedIAMPolicy",
    ValidationError: "XMinioAdminInvalidArgument",
}
_JSON: Final = (b"Content-Type", b"application/json")


class MinioAdminApi:
    """Serves the routes in `ROUTES`, and declines all others with their alternative."""

    def __init__(
        self, edge: Edge, pipeline: Pipeline, backend: Backend, live: LiveTrace, *, public_host: str
    ) -> None:
        self._edge = edge
        self._pipeline = pipeline
        self._backend = backend
        self._live = live
        # Admin clients sign for an empty region, so a strict region setting does not apply.
        self._authenticator = Authenticator(
            edge.identities, SigningKeyCache(), RegionPolicy(edge.region), public_host=public_host
        )
        self._deriving = ThreadPool(1, thread_name_prefix="argon2")
        """One Argon2id derivation at a time, because each takes 64 MiB."""
        self._last_key: dict[tuple[str, bytes | None], BodyKey] = {}
        """By secret and salt. The importer sends all its users under one salt."""

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        clock, observer = self._edge.clock, self._edge.observer
        started_s, request_id = clock.monotonic_s(), self._pipeline.next_request_id()
        route = ROUTES.get((scope["method"], scope["path"]))
        name, body = "Unknown" if route is None else f"Minio{route.action}", b""
        reason = ""
        try:
            body = await read_body(receive)
            reply = await self._respond(scope, route, body)
        except ObjstoreError as error:
            reply = self._error_reply(error, scope, request_id)
            observer.request_refused(name, request_id, reply.status, error, scope)
            if reply.status == 501 and needs_failed_download(scope):
                reason = error.message
        except Exception as error:  # noqa: BLE001 - becomes a response, as in the S3 pipeline
            observer.request_failed(name, request_id, error)
            reply = self._error_reply(InvariantError("internal error"), scope, request_id)
        envelope = self._pipeline.envelope(request_id)
        done = partial(observer.request_done, name, bytes_in=len(body), request_id=request_id)
        if reason:
            done(501, seconds=clock.monotonic_s() - started_s, bytes_out=0)
            audit.note_error("NotImplemented")
            await fail_download(send, envelope, reason)
        elif isinstance(reply, Reply):
            sent = await send_reply(send, reply, envelope, is_head=scope["method"] == "HEAD")
            done(reply.status, seconds=clock.monotonic_s() - started_s, bytes_out=sent)
        else:  # Counted at its start, because its length is no latency.
            done(200, seconds=clock.monotonic_s() - started_s, bytes_out=0)
            await reply.send(send, envelope)

    async def _respond(
        self, scope: MutableMapping[str, Any], route: Route | None, body: bytes
    ) -> Reply | trace.TraceStream:
        query = parse_qs(scope["query_string"].decode("latin-1"))
        if route is not None:
            bucket = query.get("bucket") if route.is_on_bucket else None
            audit.note_access(f"admin:{route.action}", BUCKET_ARN + bucket[0] if bucket else "*")
            audit.note_parameters({"Status": query.get("status", [""])[0]}.get)
        await self._pipeline.ensure_current()
        proof, caller, secret = self._authenticate(scope, body)
        audit.note_caller(caller)
        if caller.pin is not None:
            raise AccessDenied(
                "Credentials that are pinned to a snapshot cannot use the admin API."
            )
        if route is None or is_registration_check(scope):
            raise declined(scope)
        key = None
        if route.decrypts:
            key = await self._derive(secret, salt_of(body))
            await self._pipeline.ensure_current()
            _, caller, _ = self._authenticate(
                scope, body
            )  # the key may have been revoked during the wait
            body = decrypt(key, body)
        origin = Origin.of(scope, self._edge.region)
        request = AdminRequest(
            self._backend,
            IamCall(caller, Parameters({}), self._edge.clock.now(), origin),
            query,
            body,
            host=dict(scope["headers"]).get(b"host", b"").decode("latin-1"),
        )
        result = await _serve(route, request.named(route.action))
        if isinstance(result, trace.TraceRequest):
            renew = partial(self._renew, route, request, proof, secret)
            return trace.TraceStream(
                self._live, result, self._edge.clock, renew, lambda: self._pipeline.is_draining
            )
        if result is None:
            return Reply(route.status, [*route.headers])
        content = result if isinstance(result, bytes) else msgspec.json.encode(result)
        if route.encrypts:
            content = encrypt(key or await self._derive(secret, None), content)
        return Reply(route.status, [_JSON], content)

    async def _renew(
        self, route: Route, request: AdminRequest, proof: Authenticated, secret: str
    ) -> None:
        """Authorize a stream again, with the current keys and policies. Its signature may have expired by now."""
        await self._pipeline.ensure_current()
        if self._edge.identities.secret_of(proof.access_key) != secret:
            raise AccessDenied
        now = self._edge.clock.now()
        call = IamCall(
            self._pipeline.caller_of(proof, now), Parameters({}), now, request.call.origin
        )
        await route.serve(replace(request, call=call).named(route.action))

    def _authenticate(
        self, scope: MutableMapping[str, Any], body: bytes
    ) -> tuple[Authenticated, Caller, str]:
        """Return the verified signature, the caller and its secret key."""
        now, identities = self._edge.clock.now(), self._edge.identities
        parts = SignedParts(
            scope["method"], scope["raw_path"], scope["query_string"], scope["headers"]
        )
        proof = self._authenticator.authenticate_read(parts, body, now=now)
        secret = None if proof is None else identities.secret_of(proof.access_key)
        if proof is None or secret is None:
            raise AccessDenied
        if self._backend.directory.share_with(proof.access_key) is not None:
            raise AccessDenied
        if self._pipeline.is_draining:
            raise Draining
        return proof, self._pipeline.caller_of(proof, now), secret

    async def _derive(self, secret: str, salt: bytes | None) -> BodyKey:
        if cached := self._last_key.get((secret, salt)):
            return cached
        loop = asyncio.get_running_loop()
        key = await loop.run_in_executor(self._deriving, derive_key, secret, salt)
        if salt is not None:
            self._last_key = {(secret, salt): key}
        return key

    def _error_reply(
        self, error: ObjstoreError, scope: MutableMapping[str, Any], request_id: str
    ) -> Reply:
        if isinstance(error, Denied):
            # `mc admin accesskey ls` falls back to the caller's own keys only after exactly this message.
            status, code, message = 403, "AccessDenied", "Access Denied."
        elif isinstance(error, LdapUnavailable):
            # `mc` would retry a 503 for more than a minute before it shows the message.
            status, code, message = 500, error.code, error.message
        elif isinstance(error, AdminError | QueryRefusal):
            status, code, message = error.status, _CODES.get(type(error), error.code), error.message
        else:
            row = error_code(error)
            message = row.message if row.is_internal else error.message or row.message
            status, code = row.status, row.code
        document = {
            "Code": code,
            "Message": message,
            "Resource": scope["raw_path"].decode("latin-1"),
            "RequestId": request_id,
            "HostId": self._pipeline.host_id,
        }
        return Reply(status, [_JSON], msgspec.json.encode(document))


async def _serve(route: Route, request: AdminRequest) -> Any:
    """Run a route, and repeat it with fresh records after a concurrent change: init scripts often run in parallel."""
    for attempt in range(_ATTEMPTS - 1):
        try:
            return await route.serve(request)
        except ConcurrentModification:
            await asyncio.sleep(_RETRY_S * attempt)
            request = replace(request, call=msgspec.structs.replace(request.call, resolved={}))
    return await route.serve(request)
