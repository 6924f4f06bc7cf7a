"""IAM changes across the processes of a node: the response to a change leaves after every process has applied it.

The change is already committed, so a process that does not respond in time delays the response but does not fail it.
A worker that does not respond at all is killed, because it would accept a deleted key when it resumes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from objstore.cluster.control.view import Write
from objstore.iam.directory import Directory
from objstore.model.errors import Unavailable
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup

__all__ = ["propagate_through_main", "propagate_to_workers"]

_WAIT_S: Final = 5.0
AWAIT_WRITE: Final = Method[Write, None]("worker.await-iam-write", _WAIT_S + 2)
"""Returns when the worker has applied a write, or has waited `_WAIT_S` for it."""
PROPAGATE: Final = Method[Write, None]("worker.propagate-iam-write", 10.0)
"""Returns when the main process and all workers have applied a write."""


def propagate_to_workers(router: Router, directory: Directory, workers: WorkerGroup) -> None:
    """In the main process: wait for all processes after its own writes, and on behalf of workers."""

    async def propagate(write: Write) -> None:
        _, results = await asyncio.gather(
            _wait_for(directory, write), AWAIT_WRITE.broadcast(workers.serving(), write)
        )
        workers.kill_outdated(results.errors)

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
        async with asyncio.timeout(_WAIT_S):
            await directory.wait_for(write)
