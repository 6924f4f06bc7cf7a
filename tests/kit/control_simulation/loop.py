"""An event loop on virtual time for several simulated processes. A process can be killed or paused between any two callbacks."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from contextvars import Context, ContextVar, copy_context
from functools import partial
from heapq import heappop, heappush
from itertools import count
from typing import Any, Final, TypeVar

__all__ = ["PROCESS", "SimulatedLoop", "SimulatedProcess"]

T = TypeVar("T")
_Call = Sequence[Any]
"""A callback, its arguments and its context. Empty if it was cancelled."""

_STEPS_PER_INSTANT_MAX: Final = 200_000


class SimulatedProcess:
    """The owner of callbacks. Those of a killed process never run, so it cannot clean up."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.is_alive = self.is_running = True
        self.disk_s = 0.001
        """How long each piece of work on a thread takes."""
        self.held: list[_Call] = []
        self.on_kill: list[Callable[[], object]] = []
        self.context = Context()
        self.context.run(PROCESS.set, self)

    def kill(self) -> None:
        self.is_alive = self.is_running = False
        while self.on_kill:
            Context().run(self.on_kill.pop())

    def pause(self) -> None:
        self.is_running = False

    def resume(self) -> None:
        if self.is_alive:
            self.is_running, held, self.held = True, self.held, []
            loop: Any = asyncio.get_running_loop()
            loop.ready.extend(held)


PROCESS: Final = ContextVar[SimulatedProcess]("process")


class _Handle(list[Any]):
    """A `_Call` that can be cancelled."""

    __slots__ = ()
    cancel = list.clear


class _Task(asyncio.Task[Any]):
    """Sets of tasks must have the same order in every run, so the hash is not the address."""

    def __init__(self, number: int, *args: Any, **options: Any) -> None:
        self._number = number
        super().__init__(*args, **options)

    def __hash__(self) -> int:
        return self._number


class SimulatedLoop:
    """The part of `asyncio.AbstractEventLoop` that code without sockets and threads needs."""

    def __init__(self) -> None:
        self.now_s = 1_000.0
        self.steps = 0
        self.ready = deque[_Call]()
        self.create_future: Callable[[], asyncio.Future[Any]] = partial(asyncio.Future, loop=self)  # type: ignore[arg-type]
        self._timers: dict[float, list[_Handle]] = {}
        self._instants: list[float] = []
        self._numbers = count()
        self._busy_until_s: dict[object, float] = {}
        self._alarm: tuple[int, Callable[[], object]] = (-1, bool)

    def run(self, main: Coroutine[Any, Any, T]) -> T:
        """An exception of a plain callback ends the run."""
        asyncio._set_running_loop(self)  # type: ignore[arg-type]
        try:
            task: asyncio.Task[T] = self.create_task(main)
            self._drain()
            while not task.done():
                at_s = heappop(self._instants)
                for timer in self._timers.pop(at_s):
                    if timer:
                        self.now_s = max(self.now_s, at_s)
                        self.ready.append(timer)
                        self._drain()
            return task.result()
        finally:
            asyncio._set_running_loop(None)

    def after_steps(self, steps: int, callback: Callable[[], object]) -> None:
        self._alarm = self.steps + steps, callback

    def _drain(self) -> None:
        ready, limit = self.ready, self.steps + _STEPS_PER_INSTANT_MAX
        while ready:
            if not (call := ready.popleft()):
                continue
            callback, args, context = call
            process = context.get(PROCESS)
            if process is not None and not process.is_running:
                process.held.append(call)
                continue
            context.run(callback, *args)
            self.steps += 1
            if self.steps == self._alarm[0]:
                self._alarm[1]()
            assert self.steps < limit, f"{callback} runs without ever waiting"

    def time(self) -> float:
        return self.now_s

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Any = None) -> Any:
        if context is not None:  # Only tasks and futures pass one, and they cancel nothing.
            return self.ready.append((callback, args, context))
        self.ready.append(handle := _Handle((callback, args, copy_context())))
        return handle

    call_soon_threadsafe = call_soon

    def call_at(
        self, at_s: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> _Handle:
        return self.schedule(at_s, callback, args, context)

    def call_later(
        self, delay_s: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> _Handle:
        return self.schedule(self.now_s + delay_s, callback, args, context)

    def schedule(
        self, at_s: float, callback: Callable[..., object], args: Any, context: Any
    ) -> _Handle:
        timer = _Handle((callback, args, copy_context() if context is None else context))
        if at_s in self._timers:
            self._timers[at_s].append(timer)
        else:
            self._timers[at_s] = [timer]
            heappush(self._instants, at_s)
        return timer

    def create_task(self, coroutine: Coroutine[Any, Any, Any], **options: Any) -> _Task:
        return _Task(next(self._numbers), coroutine, loop=self, **options)

    def run_in_executor(
        self, executor: object, work: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        """Do the work in one step. Each executor other than the default one has a single thread, and writes to a disk."""
        future = self.create_future()

        def finish() -> None:
            if not future.cancelled():
                try:
                    future.set_result(work(*args))
                except Exception as error:  # noqa: BLE001 - passed on
                    future.set_exception(error)

        at_s = self.now_s + 0.001
        if executor is not None:
            at_s = max(self.now_s + PROCESS.get().disk_s, self._busy_until_s.get(executor, 0.0))
            self._busy_until_s[executor] = at_s
        self.call_at(at_s, finish)
        return future

    async def getaddrinfo(self, host: str, port: int, **_options: object) -> list[tuple[Any, ...]]:
        return [(0, 0, 0, "", (host, port))]

    get_debug = is_closed = bool

    def call_exception_handler(self, _context: dict[str, Any]) -> None:
        """The tasks of killed processes end unfinished."""
