"""Hedged reads: query a second source if the first is slow."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from objstore.model.errors import ObjstoreError

__all__ = ["hedged_read"]

T = TypeVar("T")


async def hedged_read(
    first: Callable[[], Awaitable[T]],
    second: Callable[[], Awaitable[T]],
    *,
    retry_timeout_s: float,
    may_ask_again: Callable[[], bool],
) -> T:
    """Return the first successful result, or raise the first error if there is none.

    `second` is called after `retry_timeout_s`, unless `first` has failed by then; the caller handles that case.
    """
    answers: asyncio.Queue[T | ObjstoreError] = asyncio.Queue()

    async def ask(call: Callable[[], Awaitable[T]]) -> None:
        try:
            answers.put_nowait(await call())
        except ObjstoreError as error:
            answers.put_nowait(error)

    async with asyncio.TaskGroup() as group:
        asked = [group.create_task(ask(first))]
        try:
            async with asyncio.timeout(retry_timeout_s):
                answer = await answers.get()
        except TimeoutError:
            if may_ask_again():
                asked.append(group.create_task(ask(second)))
            answer = await answers.get()
            if isinstance(answer, ObjstoreError) and len(asked) > 1:
                other = await answers.get()
                answer = answer if isinstance(other, ObjstoreError) else other
        for task in asked:
            task.cancel()
    if isinstance(answer, ObjstoreError):
        raise answer
    return answer
