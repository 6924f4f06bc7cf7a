"""The IAM and STS query API on the S3 port: forms or query strings sent to `/` that name an action (s3 rules 7.1.1 to 7.1.4).

The steps follow the same order as for S3: authenticate, authorize, run the action. The credential scope of the signature selects
the service.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, MutableMapping
from typing import Any, Final
from urllib.parse import parse_qsl

from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.pipeline import Pipeline
from objstore.api.respond import Send, send_reply
from objstore.iam.actions import UNSIGNED, UnknownAction
from objstore.iam.authorization.permission import require
from objstore.iam.call import Handler, IamCall, Origin
from objstore.iam.errors import QueryRefusal
from objstore.iam.parameters import Parameters
from objstore.iam.state.directory import Directory
from objstore.model.errors import (
    ClientDisconnected,
    Draining,
    InvariantError,
    MaxMessageLengthExceeded,
    ObjstoreError,
)
from objstore.observability import audit
from objstore.s3.cors import shared_headers
from objstore.s3.errors import error_code
from objstore.s3.minio_extensions import refuse_sts
from objstore.s3.reply import Reply
from objstore.s3.signature import Authenticator, RegionPolicy, SignedParts, SigningKeyCache
from objstore.s3.syntax.xml import escape_text

__all__ = ["QueryApi", "is_query_request", "read_body", "refusal", "result"]

_FORM: Final = b"application/x-www-form-urlencoded"
_SCOPE: Final = re.compile(rb"Credential=[^,&]*(?:/|%2F)(iam|sts)(?:/|%2F)aws4_request")
_ACTION: Final = re.compile(rb"(?:.*&)?Action=", re.DOTALL)
_METHODS: Final = frozenset({"GET", "POST"})
_BODY_BYTES_MAX: Final = 256 * 1024
"""Room for every policy that IAM takes, encoded as a form."""
_PARAMETERS_MAX: Final = 1000
NAMESPACES: Final = {
    "iam": "https://iam.amazonaws.com/doc/2010-05-08/",
    "sts": "https://sts.amazonaws.com/doc/2011-06-15/",
}
_TYPE: Final = (b"Content-Type", b"text/xml")
_CODES: Final = {
    "InvalidAccessKeyId": "InvalidClientTokenId",
    "AuthorizationHeaderMalformed": "IncompleteSignature",
}
"""The IAM error codes that replace those of S3."""
_SERVER_ERROR: Final = 500
_EMPTY_RESULTS: Final = frozenset({"UpdateRole"})
"""Actions that need a result element although it is empty, because boto3 fails without one."""


class _MissingToken(QueryRefusal):
    code = "MissingAuthenticationToken"
    status = 403


def is_query_request(scope: MutableMapping[str, Any]) -> bool:
    """Tell whether a request for `/` is one to IAM or STS; S3 has neither forms of that type nor actions (s3 rule 7.1.2)."""
    if scope["method"] not in _METHODS:
        return False
    if _ACTION.match(scope["query_string"]) is not None:
        return True
    return scope["method"] == "POST" and any(
        name == b"content-type" and value.startswith(_FORM) for name, value in scope["headers"]
    )


class QueryApi:
    """The application that answers them, as plain ASGI."""

    def __init__(
        self,
        edge: Edge,
        pipeline: Pipeline,
        actions: Mapping[str, Mapping[str, Handler]],
        directory: Directory,
    ) -> None:
        """Take the handlers of each service by the names of their actions."""
        self._directory = directory
        self._edge = edge
        self._pipeline = pipeline
        self._actions = actions
        self._authenticators = {
            service: Authenticator(
                edge.identities,
                SigningKeyCache(service=service),
                RegionPolicy(edge.region, service=service),
                is_lenient=edge.has_minio_dialect,
            )
            for service in actions
        }

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        started_s = self._edge.clock.monotonic_s()
        request_id = self._pipeline.next_request_id()
        headers = dict(scope["headers"])
        query = scope["query_string"]
        found = _SCOPE.search(headers.get(b"authorization", query))
        service = "sts" if found is None else found[1].decode("ascii")
        name = "Unknown"
        bytes_in = 0
        try:
            body = await read_body(receive)
            bytes_in = len(body)
            parameters = _parameters(body, query)
            action = parameters.get("Action") or ""
            name = action if action in self._actions[service] else name
            audit.note_operation(service, name)
            answer = await self._act(scope, service, body, parameters)
            reply = result(service, action, answer, request_id)
        except ObjstoreError as error:
            reply = refusal(service, error, request_id)
            self._edge.observer.request_refused(name, request_id, reply.status, error, scope)
        except Exception as error:  # noqa: BLE001 - turned into an answer, as the pipeline does
            self._edge.observer.request_failed(name, request_id, error)
            reply = refusal(service, InvariantError("internal error"), request_id)
        envelope = [(b"x-amzn-RequestId", request_id.encode("ascii"))]
        if service == "sts" and self._edge.has_minio_dialect and b"origin" in headers:
            origin = {"origin": headers[b"origin"].decode("latin-1")}
            envelope += shared_headers(self._edge.default_cors, scope["method"], origin)
        await send_reply(send, reply, envelope, is_head=False)
        self._edge.observer.request_done(
            name,
            reply.status,
            seconds=self._edge.clock.monotonic_s() - started_s,
            bytes_in=bytes_in,
            bytes_out=len(reply.body),
            request_id=request_id,
        )

    async def _act(
        self,
        scope: MutableMapping[str, Any],
        service: str,
        body: bytes,
        parameters: Parameters,
    ) -> Mapping[str, Any]:
        await self._pipeline.ensure_current()
        now = self._edge.clock.now()
        parts = SignedParts(scope["method"], b"/", scope["query_string"], scope["headers"])
        proof = self._authenticators[service].authenticate_read(parts, body, now=now)
        if proof is None and parameters.get("Action") not in UNSIGNED:
            raise _MissingToken("Request is missing Authentication Token")
        if self._pipeline.is_draining:
            raise Draining
        caller = self._pipeline.caller_of(proof, now)
        call = IamCall(caller, parameters, now, Origin.of(scope, self._edge.region))
        audit.note_caller(caller)
        action = parameters.text("Action")
        handler = self._actions[service].get(action)
        if handler is None:
            raise UnknownAction(f"Could not find operation {action} of {service} in this server.")
        await require(call, self._directory, f"{service}:{action}")
        return await handler(call)


async def read_body(receive: Receive, bytes_max: int = _BODY_BYTES_MAX) -> bytes:
    """Return the body. Raises `MaxMessageLengthExceeded`."""
    pieces, size, is_more = [], 0, True
    while is_more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise ClientDisconnected
        pieces.append(bytes(message.get("body", b"")))
        size += len(pieces[-1])
        if size > bytes_max:
            raise MaxMessageLengthExceeded(max_message_length_bytes=bytes_max)
        is_more = message.get("more_body", False)
    return b"".join(pieces)


def _parameters(body: bytes, query: bytes) -> Parameters:
    """Read the form and the query. Of a name that comes twice the first value counts."""
    try:
        pairs = [
            pair
            for text in (body, query)
            for pair in parse_qsl(
                text.decode("utf-8"), keep_blank_values=True, max_num_fields=_PARAMETERS_MAX
            )
        ]
    except ValueError as error:
        raise MaxMessageLengthExceeded(max_message_length_bytes=_BODY_BYTES_MAX) from error
    values = dict(reversed(pairs))
    refuse_sts(values)
    return Parameters(values)


def result(service: str, action: str, answer: Mapping[str, Any], request_id: str) -> Reply:
    """Render the result document of an action (s3 rule 7.1.3)."""
    inner = _elements(answer)
    shown = f"<{action}Result>{inner}</{action}Result>" if inner or action in _EMPTY_RESULTS else ""
    text = (
        f'<{action}Response xmlns="{NAMESPACES[service]}">{shown}'
        f"<ResponseMetadata><RequestId>{request_id}</RequestId></ResponseMetadata></{action}Response>"
    )
    return Reply(200, [_TYPE], text.encode())


def refusal(service: str, error: ObjstoreError, request_id: str) -> Reply:
    """Render the error document of an action (s3 rule 7.1.4)."""
    if isinstance(error, QueryRefusal):
        code, status, message = error.code, error.status, error.message
    else:
        row = error_code(error)
        code, status = _CODES.get(row.code, row.code), row.status
        message = row.message if row.is_internal else error.message or row.message
    side = "Sender" if status < _SERVER_ERROR else "Receiver"
    text = (
        f'<ErrorResponse xmlns="{NAMESPACES[service]}"><Error><Type>{side}</Type><Code>{code}</Code>'
        f"<Message>{escape_text(message)}</Message></Error><RequestId>{request_id}</RequestId></ErrorResponse>"
    )
    return Reply(status, [_TYPE], text.encode())


def _elements(members: Mapping[str, Any]) -> str:
    """Render XML elements. A tuple repeats the element, and a list becomes the members of one element."""
    return "".join(
        f"<{name}>{_content(one)}</{name}>"
        for name, value in members.items()
        for one in (value if isinstance(value, tuple) else (value,))
    )


def _content(value: Any) -> str:
    if isinstance(value, Mapping):
        return _elements(value)
    if isinstance(value, list):
        return "".join(f"<member>{_content(member)}</member>" for member in value)
    if isinstance(value, bool):
        return "true" if value else "false"
    return escape_text(str(value))
