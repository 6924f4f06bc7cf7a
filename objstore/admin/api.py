"""The admin API: one Starlette route for each row of the operation table."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable
from functools import cached_property, partial
from typing import Final, TypeVar

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Mount
from starlette.types import ASGIApp, Receive, Scope, Send

from objstore.admin.body import read_json
from objstore.admin.errors import ConsoleError
from objstore.admin.openapi import describe
from objstore.admin.operation import Operation
from objstore.admin.permissions import require
from objstore.admin.principal import AdminPrincipal
from objstore.admin.responses import JsonResponse
from objstore.admin.routing import MethodRoute, strict_router
from objstore.iam.authorization.denials import DenialLog
from objstore.model.errors import ClientDisconnected, ObjstoreError
from objstore.runtime.tasks import cancel_and_wait

__all__ = ["AdminApi", "until_disconnect"]

T = TypeVar("T")

_GONE: Final = "gone"
"""The `cause` that the HTTP server reports in `http.disconnect` for a closed connection."""
_OUT_OF_RANGE: Final = re.compile(
    r"Expected `(?:int|float)` (>=|<=|that's a multiple of) (\S+) - at `\$\.(.+)`"
)
_BOUNDS: Final = {">=": "at least", "<=": "at most", "that's a multiple of": "a multiple of"}


class AdminApi:
    """The routes below `/v1/`, shared by the console port and the S3 port."""

    def __init__(self, operations: Iterable[Operation], denials: DenialLog) -> None:
        self._operations = tuple(operations)
        # The first match wins, so literal paths precede paths with parameters.
        rows = sorted(self._operations, key=lambda row: "{" in row.path)
        serve = partial(_serve_and_record, denials)
        routes = [
            MethodRoute("GET", "/openapi.json", self._openapi),
            *(MethodRoute(row.method, f"/{row.path}", partial(serve, row)) for row in rows),
        ]
        v1 = strict_router(routes, "No admin API operation has this path and method.")
        self._router = strict_router([Mount("/v1", v1)], "Admin API paths start with v1/.")

    def app(self, authenticate: Callable[[Request], Awaitable[AdminPrincipal]]) -> ASGIApp:
        """Return an application to mount. It authenticates each request before routing it."""

        async def app(scope: Scope, receive: Receive, send: Send) -> None:
            request = Request(scope, receive)
            request.state.principal = await authenticate(request)
            await self._router(scope, receive, send)

        return app

    @cached_property
    def _document(self) -> Response:
        return JsonResponse(describe(self._operations))

    async def _openapi(self, _: Request) -> Response:
        return self._document


async def _serve_and_record(denials: DenialLog, operation: Operation, request: Request) -> Response:
    try:
        return await _serve(operation, request)
    except (ConsoleError, ObjstoreError) as error:
        denials.note(error, operation.path, request_id="")
        raise


async def _serve(operation: Operation, request: Request) -> Response:
    principal: AdminPrincipal = request.state.principal
    if operation.action:
        require(principal, operation.action)
    uses_query = request.method in {"GET", "DELETE"}
    document = await read_json(request)
    values = {**(request.query_params if uses_query else document), **request.path_params}
    try:
        parameters = msgspec.convert(values, operation.request, strict=not uses_query)
    except msgspec.ValidationError as error:
        raise ConsoleError(400, "InvalidParameter", _explain(error)) from error
    work = partial(operation.serve, principal, parameters)
    return JsonResponse(
        await (until_disconnect(request.receive, work) if operation.is_long else work())
    )


def _explain(error: msgspec.ValidationError) -> str:
    """Return a number's violated bound in plain words, because the CLI and the console show the message to users."""
    found = _OUT_OF_RANGE.fullmatch(str(error))
    return f"{found[3]} must be {_BOUNDS[found[1]]} {found[2]}." if found else str(error)


async def until_disconnect(receive: Receive, work: Callable[[], Awaitable[T]]) -> T:
    """Run `work` after the request body has been read. If the client disconnects, cancel it and raise `ClientDisconnected`."""
    task = asyncio.ensure_future(work())  # noqa: TID251 - awaited below

    async def watch() -> None:
        if (await receive()).get("cause") == _GONE:
            task.cancel()

    watcher = asyncio.get_running_loop().create_task(watch())
    try:
        await asyncio.wait([task])
    finally:
        await cancel_and_wait([task, watcher])
    if task.cancelled():
        raise ClientDisconnected("the client disconnected before the response")
    return task.result()
