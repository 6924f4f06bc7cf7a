"""The admin API: finds the operation, judges who asks, reads the parameters, and answers in JSON."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final

import msgspec
import structlog

from objstore.console.admin.openapi import describe
from objstore.console.admin.operation import Operation
from objstore.console.answers import Refusal, json_reply
from objstore.console.disconnect import until_disconnect
from objstore.console.permissions import require
from objstore.console.principal import AdminPrincipal
from objstore.console.request import Request
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_code
from objstore.s3.reply import Reply
from objstore.service.iam.errors import QueryRefusal

__all__ = ["PREFIX", "AdminApi", "refusal_of", "told"]

PREFIX: Final = "v1/"
"""Of the paths behind `/api/`."""
_DOCUMENT: Final = "openapi.json"
_FAULT: Final = 500
_log = structlog.get_logger("objstore.console")


class AdminApi:
    """All operations; who asks is known already."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self._operations = tuple(operations)
        self._plain = {(row.method, row.path): row for row in self._operations}
        self._document: Reply | None = None

    async def answer(self, request: Request, path: str, asker: AdminPrincipal) -> Reply:
        """Answer a request for a path behind `/api/`. Raises `Refusal`, and what the store refuses."""
        name = path.removeprefix(PREFIX)
        if name == path:
            raise Refusal(404, "NoSuchPath", f"The API begins with {PREFIX}.")
        if (request.method, name) == ("GET", _DOCUMENT):
            self._document = self._document or json_reply(describe(self._operations))
            return self._document
        operation, named = self._find(request.method, name)
        if operation.action:
            require(asker, operation.action)
        is_read = request.method in {"GET", "DELETE"}
        document = await request.document()
        given = request.query if is_read else document
        try:
            typed = msgspec.convert({**given, **named}, operation.takes, strict=not is_read)
        except msgspec.ValidationError as error:
            raise Refusal(400, "InvalidParameter", str(error)) from error
        work = partial(operation.serve, asker, typed)
        return json_reply(
            await (until_disconnect(request.receive, work) if operation.is_long else work())
        )

    def _find(self, method: str, name: str) -> tuple[Operation, Mapping[str, str]]:
        """Return the operation for a path, and what its parts name."""
        plain = self._plain.get((method, name))
        if plain is not None:
            return plain, {}
        parts = name.split("/")
        for operation in self._operations:
            wanted = operation.path.split("/")
            if operation.method != method or len(wanted) != len(parts) or "{" not in operation.path:
                continue
            pairs = list(zip(wanted, parts, strict=True))
            if all(part[0] == "{" or part == sent for part, sent in pairs):
                return operation, {part[1:-1]: sent for part, sent in pairs if part[0] == "{"}
        raise Refusal(404, "NoSuchPath", "The API has no operation of this name and method.")


def refusal_of(error: ObjstoreError) -> Refusal:
    """Return an error of the store as this API tells it; what ails the server is not told."""
    if isinstance(error, QueryRefusal):
        return Refusal(error.status, error.code, error.message)
    row = error_code(error)
    return Refusal(
        row.status, row.code, row.message if row.is_internal else error.message or row.message
    )


def told(error: ObjstoreError) -> Reply:
    """Return the answer for what the store refuses; a fault of its own is in the log, under the id that the page shows."""
    refusal = refusal_of(error)
    if refusal.status < _FAULT:
        return refusal.reply()
    request_id = secrets.token_hex(8).upper()
    _log.warning("request_failed", request_id=request_id, status=refusal.status, reason=str(error))
    return refusal.reply(request_id)
