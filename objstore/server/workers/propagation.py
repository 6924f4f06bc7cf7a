"""Propagation of control store changes: the response to a change leaves after every serving process and node has applied it.

Most caches are emptied before a change becomes visible on their node (`ControlCache`). Only the IAM directory follows a watch, so
the main process waits for it in every local process. In a cluster, `ServingLeases` extends the wait to the other nodes.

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
from objstore.iam.records import PREFIX as IAM
from objstore.model.errors import Unavailable
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.server.request_path import RequestPath

if TYPE_CHECKING:
    from objstore.membership.serving_leases import ServingLeases
    from objstore.server.workers.group import WorkerGroup

__all__ = ["propagate_from_main", "propagate_through_main"]

_WAIT_S: Final = 5.0
AWAIT_WRITE: Final = Method[Write, None]("worker.await-iam-write", _WAIT_S + 2)
"""Returns when the worker has applied an IAM write, or has waited `_WAIT_S` for it."""
PROPAGATE: Final = Method[Write, None]("worker.propagate-iam-write", 30.0)
"""Returns when a write of any kind applies everywhere."""


def propagate_from_main(
    path: RequestPath, workers: WorkerGroup | None, leases: ServingLeases | None
) -> None:
    """In the main process: wait after its own writes, and on behalf of its workers."""

    async def apply_iam(write: Write) -> None:
        if not write.key.startswith(IAM):
            return
        serving = () if workers is None else workers.serving()
        _, results = await asyncio.gather(
            _wait_for(path.gateway.directory, write), AWAIT_WRITE.broadcast(serving, write)
        )
        if workers is not None:
            workers.kill_outdated(results.errors)

    propagate = apply_iam if leases is None else leases.propagate
    if leases is not None:
        leases.apply_iam = apply_iam
    if workers is not None:
        workers.router.register(PROPAGATE, propagate)
    if workers is not None or leases is not None:
        path.control.propagate = propagate


def propagate_through_main(router: Router, path: RequestPath, main: Client) -> None:
    """In a worker: let the main process do the waiting."""

    async def propagate(write: Write) -> None:
        with suppress(Unavailable):
            await PROPAGATE.call(main, write)

    path.control.propagate = propagate
    router.register(AWAIT_WRITE, partial(_wait_for, path.gateway.directory))


async def _wait_for(directory: Directory, write: Write) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            await directory.wait_for(write)
