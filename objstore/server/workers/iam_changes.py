"""IAM changes across the processes of a node: the response to a change leaves after every process has applied it.

The change is already committed, so a process that does not respond in time delays the response but does not fail it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from objstore.cluster.control.view import Write
from objstore.model.errors import Unavailable
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.service.iam.directory import Directory

__all__ = ["propagate_through_main", "propagate_to_workers"]

AWAIT_WRITE: Final = Method[Write, None]("worker.await-iam-write", 5.0)
"""Returns when the worker has applied a write."""
PROPAGATE: Final = Method[Write, None]("worker.propagate-iam-write", 10.0)
"""Returns when the main process and all workers have applied a write."""


def propagate_to_workers(
    router: Router, directory: Directory, workers: Callable[[], Iterable[Client]]
) -> None:
    """In the main process: wait for all processes after its own writes, and on behalf of workers."""

    async def propagate(write: Write) -> None:
        await asyncio.gather(_wait_for(directory, write), AWAIT_WRITE.broadcast(workers(), write))

    directory.propagate = propagate
    router.register(PROPAGATE, propagate)


def propagate_through_main(router: Router, directory: Directory, main: Client) -> None:
    """In a worker: let the main process wait for all processes."""

    async def propagate(write: Write) -> None:
        with suppress(Unavailable):
            await PROPAGATE.call(main, write)

    directory.propagate = propagate
    router.register(AWAIT_WRITE, partial(_wait_for, directory))


async def _wait_for(directory: Directory, write: Write) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(AWAIT_WRITE.timeout_s):
            await directory.wait_for(write)
