"""JSON error responses of the console and the admin API."""

from __future__ import annotations

import secrets
from typing import Any, Final

import structlog
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from objstore.admin.responses import JsonResponse
from objstore.iam.errors import QueryRefusal
from objstore.iam.request import AdminError
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_code

__all__ = ["EXCEPTION_HANDLERS", "ConsoleError"]

_log = structlog.get_logger("objstore.console")


class ConsoleError(Exception):
    """A failed request: an HTTP status, a code for programs and a message for people."""

    def __init__(self, status: int, code: str, message: str, **details: str) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.body = {"code": code, "message": message, **details}


async def _console_error(_: Request, error: ConsoleError) -> Response:
    return JsonResponse(error.body, error.status)


async def _static_file_error(_: Request, error: HTTPException) -> Response:
    if error.status_code == 405:
        body = {"code": "MethodNotAllowed", "message": "Only GET and HEAD are allowed."}
    else:
        body = {"code": "NoSuchPath", "message": "The console has no such page."}
    return JsonResponse(body, error.status_code)


async def _store_error(_: Request, error: ObjstoreError) -> Response:
    """Log the cause of a server fault and return only its request ID: causes name directories and addresses."""
    if isinstance(error, QueryRefusal | AdminError):
        status, body = error.status, {"code": error.code, "message": error.message}
    else:
        row = error_code(error)
        message = row.message if row.is_internal else error.message or row.message
        status, body = row.status, {"code": row.code, "message": message}
    if status >= 500:
        request_id = body["request_id"] = secrets.token_hex(8).upper()
        _log.warning("request_failed", request_id=request_id, status=status, reason=str(error))
    return JsonResponse(body, status)


EXCEPTION_HANDLERS: Final[dict[type[Exception], Any]] = {
    ConsoleError: _console_error,
    HTTPException: _static_file_error,
    ObjstoreError: _store_error,
}
"""Any other exception, and any exception after the response has started, reaches the HTTP server."""
