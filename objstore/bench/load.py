"""The load generator: runs clients against a target and returns their counts and latencies.

Each client owns one connection and runs one operation at a time, driven by callbacks. A run ends at its limit of time, operations
or bytes; in-flight operations are finished and counted. Every wait is bounded: a response that makes no progress for 30 seconds
is an error, and a client stops after five consecutive failures to connect.
"""

from __future__ import annotations

import asyncio
from array import array
from collections import Counter
from collections.abc import Callable
from time import perf_counter
from typing import Final

import msgspec

from objstore.bench.connection import Connection, open_connection
from objstore.bench.request import Answer, OperationFailed, Script
from objstore.bench.signer import Signer
from objstore.bench.target import Target
from objstore.model.instant import Clock

__all__ = ["Limits", "LoadResult", "run_load"]

_STALL_S: Final = 30.0
"""A request fails if no byte moves for this long, so that a hung server cannot stop the run."""
_TICK_S: Final = 0.2
"""The interval between two progress reports, and between two checks for stalled requests."""
_CONNECT_ATTEMPTS_MAX: Final = 5
_BACK_OFF_S: Final = 0.05
"""The base of the pause before a reconnect, which doubles with each attempt."""
_ERROR_KINDS_MAX: Final = 100
"""Bounds the memory for error messages, which can all differ."""


class Limits(msgspec.Struct, frozen=True):
    """Limits of a run, which stops at the first one that it reaches."""

    duration_s: float
    operations_max: int | None = None
    bytes_max: int | None = None
    """Bytes of object data that may be moved, counted when an operation ends."""


class LoadResult(msgspec.Struct):
    """The measurements of a run. Results from several processes can be merged."""

    latencies_s: array[float]
    """Latencies of the successful operations, in order of completion."""
    moved_bytes: int = 0
    elapsed_s: float = 0.0
    errors: Counter[str] = msgspec.field(default_factory=Counter)
    reconnects: int = 0

    def add(self, other: LoadResult) -> None:
        """Merge the concurrent measurements of another process."""
        self.latencies_s.extend(other.latencies_s)
        self.moved_bytes += other.moved_bytes
        self.elapsed_s = max(self.elapsed_s, other.elapsed_s)
        self.errors.update(other.errors)
        self.reconnects += other.reconnects


Progress = Callable[[float, int, int], None]
"""Called a few times a second with elapsed seconds, operations done, errors."""


async def run_load(  # noqa: PLR0913 - all but two by name, two of them optional
    target: Target,
    make_script: Callable[[], Script | None],
    *,
    clients_count: int,
    limits: Limits,
    clock: Clock,
    progress: Progress | None = None,
    start_at_s: float = 0.0,
) -> LoadResult:
    """Run the clients; `make_script` gives the next operation, or nothing when there is no more to do.

    Clients connect first and begin together, not before `start_at_s` (a reading of `perf_counter`, the same in all processes).
    """
    run = _Run(target, make_script, limits, clock)
    async with asyncio.TaskGroup() as group:
        run.group = group
        clients = [_Client(run) for _ in range(clients_count)]
        await asyncio.gather(*(client.connect() for client in clients))
        await asyncio.sleep(max(0.0, start_at_s - perf_counter()))
        run.begin(clients)
        await run.watch(clients, progress)
    for client in clients:
        client.close()
    if run.fault is not None:
        raise run.fault
    return run.result


class _Run:
    """State shared by the clients of a run."""

    def __init__(
        self,
        target: Target,
        make_script: Callable[[], Script | None],
        limits: Limits,
        clock: Clock,
    ) -> None:
        self.target = target
        self.signer = Signer(target.credentials, target.host_header, clock)
        self.result = LoadResult(array("d"))
        self.group: asyncio.TaskGroup
        self.fault: Exception | None = None
        """An unexpected exception from a script. It ends the run, and `run_load` raises it."""
        self._make_script = make_script
        self._limits = limits
        self._started_operations = 0
        self._active_clients = 0
        self._began_s = 0.0
        self.deadline_s = 0.0
        self._ended = asyncio.Event()

    def begin(self, clients: list[_Client]) -> None:
        """Start the clock and every client."""
        self._began_s = perf_counter()
        self.deadline_s = self._began_s + self._limits.duration_s
        self._active_clients = len(clients)
        for client in clients:
            client.begin(self._began_s)

    def next_script(self, now_s: float) -> Script | None:
        """Return the next operation, or nothing when the run is over."""
        limits = self._limits
        if now_s >= self.deadline_s or self.fault is not None:
            return None
        if limits.operations_max is not None and self._started_operations >= limits.operations_max:
            return None
        if limits.bytes_max is not None and self.result.moved_bytes >= limits.bytes_max:
            return None
        self._started_operations += 1
        return self._make_script()

    def count_error(self, text: str) -> None:
        """Count a failed operation by its message. After 100 distinct messages, the rest share one counter."""
        errors = self.result.errors
        if text not in errors and len(errors) >= _ERROR_KINDS_MAX:
            text = "others"
        errors[text] += 1

    def client_ended(self) -> None:
        """Record that a client has finished. The last one ends the run."""
        self._active_clients -= 1
        if not self._active_clients:
            self.result.elapsed_s = perf_counter() - self._began_s
            self._ended.set()

    async def watch(self, clients: list[_Client], progress: Progress | None) -> None:
        """Wait for the run to end, reporting progress and aborting stalled requests."""
        while not self._ended.is_set():
            try:
                async with asyncio.timeout(_TICK_S):
                    await self._ended.wait()
            except TimeoutError:
                now_s = perf_counter()
                for client in clients:
                    client.end_stalled(now_s)
            if progress is not None:
                done = len(self.result.latencies_s)
                progress(perf_counter() - self._began_s, done, self.result.errors.total())


class _Client:
    """One connection, one operation at a time."""

    __slots__ = ("_began_s", "_connection", "_run", "_script", "_silent_connections")

    def __init__(self, run: _Run) -> None:
        self._run = run
        self._connection: Connection | None = None
        self._script: Script | None = None
        self._began_s = 0.0
        self._silent_connections = 0
        """Consecutive connections that got no response."""

    async def connect(self) -> bool:
        """Connect with backoff, and return whether it succeeded. Failures count as errors."""
        run = self._run
        for attempt in range(_CONNECT_ATTEMPTS_MAX):
            if attempt:
                await asyncio.sleep(_BACK_OFF_S * 2**attempt)
            try:
                self._connection = await open_connection(
                    run.target, run.signer, on_answer=self._on_answer, on_lost=self._on_lost
                )
            except OSError as error:
                run.count_error(f"cannot connect: {str(error) or type(error).__name__}")
            else:
                return True
        return False

    def begin(self, now_s: float) -> None:
        """Start the next operation, or finish if there is none or the client never connected."""
        connection = self._connection
        if connection is None:
            self._run.client_ended()
            return
        if not connection.is_usable:
            self._run.group.create_task(self._reconnect())
            return
        script = self._run.next_script(now_s)
        if script is None:
            self._run.client_ended()
            return
        self._script = script
        self._began_s = now_s
        self._step(None)

    def end_stalled(self, now_s: float) -> None:
        """Abort a request whose response has stalled."""
        connection = self._connection
        if connection is None or not connection.is_waiting:
            return
        if now_s - connection.moved_s > _STALL_S:
            connection.close(f"no progress for {_STALL_S:.0f} s")

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    async def _reconnect(self) -> None:
        """Replace a closed connection and go on. End the client if time is up, or if too many connections got no response."""
        run = self._run
        run.result.reconnects += 1
        self._silent_connections += 1
        if self._silent_connections > _CONNECT_ATTEMPTS_MAX:
            run.client_ended()
            return
        if self._silent_connections > 1:
            await asyncio.sleep(_BACK_OFF_S * 2**self._silent_connections)
        if perf_counter() < run.deadline_s and await self.connect():
            self.begin(perf_counter())
        else:
            run.client_ended()

    def _on_answer(self, answer: Answer) -> None:
        self._silent_connections = 0
        self._step(answer)

    def _step(self, answer: Answer | None) -> None:
        """Pass a response to the script, or None to start it, and send its next request. At its end, record the operation."""
        script = self._script
        connection = self._connection
        if script is None or connection is None:
            return
        try:
            request = next(script) if answer is None else script.send(answer)
        except StopIteration as end:
            now_s = perf_counter()
            result = self._run.result
            result.latencies_s.append(now_s - self._began_s)
            result.moved_bytes += end.value
            self.begin(now_s)
        except OperationFailed as failure:
            self._run.count_error(str(failure))
            self.begin(perf_counter())
        except Exception as error:  # noqa: BLE001 - a bug in the script, which `run_load` raises
            self._run.fault = error
            self._run.client_ended()
        else:
            if connection.is_usable:
                connection.send(request)
            else:
                self._on_lost("connection closed during an operation")

    def _on_lost(self, reason: str) -> None:
        """Count the operation on a lost connection as failed, and go on to the next one."""
        self._script = None
        self._run.count_error(reason)
        self.begin(perf_counter())
