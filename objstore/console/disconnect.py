"""Ends long work whose client has gone: whoever leaves a page must not have it counted to the end."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import anyio

from objstore.console.answers import Receive
from objstore.model.errors import ClientDisconnected

__all__ = ["until_disconnect"]

T = TypeVar("T")

_GONE: Final = "gone"
"""What our server says of a client that closed its connection."""


async def until_disconnect(receive: Receive, work: Callable[[], Awaitable[T]]) -> T:
    """Return what the work returns, for a request whose body is read. Raises `ClientDisconnected` when nobody waits any more."""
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
        raise ClientDisconnected("the client went away before the answer")
    return results[0]
