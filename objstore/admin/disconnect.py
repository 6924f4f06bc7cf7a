"""Cancellation of long-running requests when the client disconnects."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import anyio
from starlette.types import Receive

from objstore.model.errors import ClientDisconnected

__all__ = ["until_disconnect"]

T = TypeVar("T")

_GONE: Final = "gone"
"""The `cause` that the HTTP server reports in `http.disconnect` for a closed connection."""


async def until_disconnect(receive: Receive, work: Callable[[], Awaitable[T]]) -> T:
    """Run `work` after the request body has been read. If the client disconnects, cancel it and raise `ClientDisconnected`."""
    results: list[T] = []
    errors: list[Exception] = []

    async def do() -> None:
        try:
            results.append(await work())
        except Exception as error:  # noqa: BLE001 - raised below, as it is and not in a group
            errors.append(error)
        group.cancel_scope.cancel()

    async with anyio.create_task_group() as group:
        group.start_soon(do)
        if (await receive()).get("cause") == _GONE:
            group.cancel_scope.cancel()
    if errors:
        raise errors[0]
    if not results:
        raise ClientDisconnected("the client disconnected before the response")
    return results[0]
