"""The worker group: the operations of the main process on all of its workers.

The server does not depend on its workers: the remaining processes serve in place of one that is missing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container
from contextlib import AsyncExitStack, suppress
from functools import partial
from types import TracebackType
from typing import Final, Self

import structlog

from objstore.drive_management.drive_list import PublishedDirectory
from objstore.model.errors import ObjstoreError
from objstore.rpc.framed_transport import FramedConnection
from objstore.runtime.tasks import TaskScope, until_tick, wait_for_event
from objstore.server.http.listener import Listener
from objstore.server.workers.balancer import Balancer
from objstore.server.workers.drive_updates import SET_DIRECTORIES
from objstore.server.workers.messages import COUNTS, DRAIN, RELOAD
from objstore.server.workers.supervisor import START_S, WorkerSetup, WorkerSupervisor

__all__ = ["WorkerGroup"]

UPDATE_EVERY_S: Final = 0.1
"""The interval of updates while a drive is offline, or a worker has not applied the last one."""
_VERDICTS_EVERY_S: Final = 1.0
"""Verdicts on the speed of drives have no notification."""
EXIT_S: Final = 5.0
"""How long a worker may take to exit before it is killed."""

_log = structlog.get_logger("objstore.workers")


class WorkerGroup:
    """All workers of a node. An async context manager, in which `start` launches them."""

    def __init__(self, setup: WorkerSetup) -> None:
        self.router, self.page = setup.router, setup.page
        self._setup = setup
        self._settings = setup.assignment.settings
        self._workers = [WorkerSupervisor(n, setup) for n in range(1, self._settings.workers)]
        self._balancer: Balancer | None = None
        self._tasks = TaskScope()
        self._stale_certificates: set[WorkerSupervisor] = set()
        self._drained: set[FramedConnection] = set()
        self._is_stopping = False
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._stack.enter_async_context(self._tasks)
        self._stack.push_async_callback(self._end)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stack.__aexit__(kind, error, trace)

    def start(self, listener: Listener, *, divides_limit: bool) -> None:
        """Launch the workers in the background, and share the listener's new connections with those that serve.

        With `divides_limit`, the connection limit applies to all processes together, and otherwise to each.
        """
        limit = self._settings.listen.connections_max
        self._balancer = balancer = Balancer(listener, limit, divides_limit=divides_limit)
        listener.dispatch = balancer.dispatch
        self._tasks.add(balancer.run).add(self._send_updates, may_return=True)
        self._tasks.add(*(partial(one.run, balancer) for one in self._workers), may_return=True)

    async def started(self) -> None:
        """Wait until each worker serves or has failed to start."""
        with suppress(TimeoutError):
            async with asyncio.timeout(START_S):
                for worker in self._workers:
                    await worker.first_start.wait()

    def serving(self) -> dict[FramedConnection, WorkerSupervisor]:
        """Return the workers that serve, by their connection."""
        return {worker.serving: worker for worker in self._workers if worker.serving is not None}

    def kill_outdated(self, connections: Container[FramedConnection]) -> None:
        """Kill the workers that did not confirm a change. Their supervisors restart them."""
        for connection, worker in self.serving().items():
            if connection in connections and connection not in self._drained:
                _log.warning("worker_does_not_follow", worker=worker.number)
                worker.kill()

    def down(self) -> int:
        """Return the number of workers that have exited and do not serve again yet."""
        return sum(worker.is_down for worker in self._workers)

    def replaced_by(self) -> str:
        """Return the installed program that keeps a worker from being started, or an empty string."""
        return next((worker.replaced_by for worker in self._workers if worker.replaced_by), "")

    def notice(self) -> str:
        """Return what the operator should know about the workers, or an empty string."""
        if found := self.replaced_by():
            return f"restart the server: {found} is installed"
        down = self.down()
        return f"{down} of {len(self._workers)} worker processes are down" if down else ""

    async def gather(self) -> None:
        """Copy the counts of all workers into the metrics. A worker that does not respond keeps its last ones."""
        await asyncio.gather(*(self._gather(*worker) for worker in self.serving().items()))

    async def _gather(self, connection: FramedConnection, worker: WorkerSupervisor) -> None:
        """Not a broadcast: counts that wait for a slow worker could overwrite those of a later scrape."""
        with suppress(ObjstoreError):
            counts = await COUNTS.call(connection, None)
            if worker.serving is connection:
                self._setup.metrics.take(str(worker.number), counts)

    def reload_certificates(self) -> None:
        """Make every worker reload. One that is starting may have read the old files, and reloads once it serves."""
        self._stale_certificates.update(self._workers)
        self._setup.changes.notify()

    async def drain(self, deadline_s: float) -> int:
        """Let all workers finish their requests and exit. Return how many requests were cut."""
        self._stop_starting()
        workers = self.serving()
        results = await DRAIN.broadcast(workers, deadline_s, timeout_s=deadline_s + DRAIN.timeout_s)
        self._drained.update(results.responses)
        for connection in results.errors:
            _log.warning("worker_not_drained", worker=workers[connection].number)
        return sum(results.responses.values())

    async def _send_updates(self) -> None:
        """Send reloads and drive changes to the workers. Kill a worker that does not apply a drive change."""
        applied: dict[FramedConnection, list[PublishedDirectory]] = {}
        while not self._is_stopping:
            changed = self._setup.changes.next
            current, workers = self._setup.directories(), self.serving()
            if stale := [one for one in workers if workers[one] in self._stale_certificates]:
                self._stale_certificates.difference_update(workers.values())
                self._tasks.add(partial(RELOAD.broadcast, stale, None), may_return=True)
            applied = {one: current for one in workers if applied.get(one) == current}
            if behind := workers.keys() - applied:
                responses, errors = await SET_DIRECTORIES.broadcast(behind, current)
                applied |= {one: current for one, is_complete in responses.items() if is_complete}
                self.kill_outdated(errors)
            is_open = behind or any(one.cause for one in current)
            await wait_for_event(
                changed, until_tick(UPDATE_EVERY_S if is_open else _VERDICTS_EVERY_S)
            )

    def _stop_starting(self) -> None:
        """Pass on no more connections, and start no more workers."""
        self._is_stopping = True
        if self._balancer is not None:
            self._balancer.close()
        for worker in self._workers:
            worker.stop_restarting()

    async def _end(self) -> None:
        """Wait for all workers to exit. A closed connection ends a worker at once, so a drained one keeps it to flush logs."""
        self._stop_starting()
        for connection in self.serving().keys() - self._drained:
            connection.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(EXIT_S):
                for worker in self._workers:
                    await worker.exited()
        for worker in self._workers:
            worker.kill()
