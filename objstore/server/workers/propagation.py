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

from objstore.cluster.control.keys import IAM
from objstore.cluster.control.lease import LEASE_WORD
from objstore.cluster.control.problems import UNCONFIRMED
from objstore.cluster.control.view import Write
from objstore.iam.state.directory import Directory
from objstore.model.errors import Unavailable, check
from objstore.model.instant import MS_PER_SECOND
from objstore.observability.readiness import NodeState, Readiness
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.server.request_path import Process, RequestPath

if TYPE_CHECKING:
    from objstore.etcd.propagation.serving_leases import ServingLeases
    from objstore.server.workers.group import WorkerGroup

__all__ = ["propagate_from_main", "propagate_through_main", "register_iam_wait", "skip_at_startup"]

_WAIT_S: Final = 5.0
AWAIT_WRITE: Final = Method[Write, None]("worker.await-iam-write", _WAIT_S + 2)
"""Returns when the worker has applied an IAM write, or has waited `_WAIT_S` for it."""
PROPAGATE: Final = Method[Write, None]("worker.propagate-iam-write", 30.0)
"""Returns when a write of any kind applies everywhere."""


async def skip_at_startup(readiness: Readiness, _write: Write) -> None:
    """The main process's callback until `propagate_from_main` replaces it, which needs the open gateway and the workers."""
    check(readiness.state is not NodeState.READY, "a serving node must propagate its changes")


async def propagate_from_main(
    process: Process, path: RequestPath, workers: WorkerGroup | None, leases: ServingLeases | None
) -> None:
    """In the main process: wait after its own writes, and on behalf of its workers. In a cluster, also keep the lease."""

    async def apply_iam(write: Write) -> None:
        if not write.key.startswith(IAM):
            return
        serving = () if workers is None else workers.serving()
        _, results = await asyncio.gather(
            _wait_for(path.gateway.directory, write), AWAIT_WRITE.broadcast(serving, write)
        )
        if workers is not None:
            workers.kill_outdated(results.errors)

    def publish(end_s: float) -> None:
        if workers is not None:
            workers.page[LEASE_WORD] = int(end_s * MS_PER_SECOND)

    propagate = apply_iam if leases is None else leases.propagate
    path.control.propagate = None if workers is None and leases is None else propagate
    if workers is not None:
        workers.router.register(PROPAGATE, propagate)
    if leases is not None:
        process.stack.push_async_callback(leases.release)
        await process.start(partial(leases.renew, apply_iam, publish))
        process.readiness.add_check("lease", leases.problem)


async def propagate_through_main(main: Client, write: Write) -> None:
    """In a worker: let the main process do the waiting."""
    try:
        await PROPAGATE.call(main, write)
    except Unavailable as error:
        if error.message == UNCONFIRMED:
            raise


def register_iam_wait(router: Router, directory: Directory) -> None:
    router.register(AWAIT_WRITE, partial(_wait_for, directory))


async def _wait_for(directory: Directory, write: Write) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            await directory.wait_for(write)
