"""Task supervision: long-lived loops, concurrent calls and cleanup that survives cancellation.

Every loop runs in a `TaskScope`, which restarts it after a failure or raises that failure in its owner. The `TaskSupervisor` of
the process collects the failures for readiness and metrics. No task outlives the scope or call that started it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from functools import partial
from threading import Thread
from typing import Any, Final, Self, TypeAlias, TypeVar

import structlog

__all__ = [
    "FEW_RESTARTS",
    "QUIET_S",
    "SUPERVISOR",
    "Changes",
    "Loop",
    "Pacer",
    "TaskScope",
    "TaskSupervisor",
    "TimedEvent",
    "background",
    "cancel_and_wait",
    "gather",
    "shielded",
    "supervise",
    "supervised",
    "supervised_thread",
    "until_tick",
    "wait_for_event",
]

T = TypeVar("T")

Loop: TypeAlias = Callable[[], Coroutine[Any, Any, object]]
"""A function that runs until it is cancelled."""

FEW_RESTARTS: Final = 2
"""A loop that fails again after this many restarts in a row counts as failing."""
QUIET_S: Final = 10.0
"""The period of a loop that only waits for a change. It bounds the delay if a notification is missing."""
_BACKOFF_S: Final = 0.1
_BACKOFF_S_MAX: Final = 10.0
_RECOVERED_S: Final = 10.0
"""A failing loop has recovered when it has run this long, and twice as long as it did before its last failure."""
_FORGOTTEN_S: Final = 300.0
"""A failure after a run of this length begins a new series."""
_CANCEL_AGAIN_S: Final = 0.5
"""A task can mistake a cancellation for a timeout that expires at the same moment."""
_TIMER_ERROR_S: Final = 0.002
"""A timer can fire this much too early, because uvloop counts whole milliseconds."""

_log = structlog.get_logger("objstore.tasks")


def until_tick(period_s: float) -> float:
    """Return the seconds until the event loop's clock reaches the next multiple of `period_s`.

    Periodic loops wait for this time instead of a whole period, so that they all run in the same wakeup of the process. In an
    idle process, a wakeup costs several times as much CPU time as the check for which it happens.
    """
    now_s = asyncio.get_running_loop().time()
    return period_s - (now_s + _TIMER_ERROR_S) % period_s + _TIMER_ERROR_S if period_s else 0.0


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> bool:
    """Wait until `event` is set, for at most `timeout_s` unless that is None. Return False after a timeout."""
    if timeout_s is None or event.is_set():
        return await event.wait()
    if isinstance(event, TimedEvent):
        return await event.wait_at_most(timeout_s)
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


class TimedEvent(asyncio.Event):
    """For waits that usually time out. `asyncio.timeout` cancels the task, which costs more than most periodic checks."""

    def __init__(self) -> None:
        super().__init__()
        self._timed: list[asyncio.Future[bool]] = []

    def set(self) -> None:
        super().set()
        for woken in self._timed:
            if not woken.done():
                woken.set_result(True)

    async def wait_at_most(self, timeout_s: float) -> bool:
        loop = asyncio.get_running_loop()
        self._timed.append(woken := loop.create_future())
        timer = loop.call_later(
            timeout_s, lambda: None if woken.done() else woken.set_result(False)
        )
        try:
            return self.is_set() or await woken
        finally:
            timer.cancel()
            self._timed.remove(woken)


class Changes:
    """Announces that some state has changed. Take `next` before reading that state, so that no later change is missed."""

    def __init__(self) -> None:
        self.next = TimedEvent()

    def notify(self) -> None:
        self.next.set()
        self.next = TimedEvent()


class Pacer:
    """Paces one polling loop, and skips the rounds that would find nothing new. Create it before the first round."""

    def __init__(self, changes: Changes) -> None:
        self._changes, self._changed = changes, changes.next

    async def pause(self, period_s: float, *, is_quiet: bool) -> None:
        """Wait for the next tick. With `is_quiet`, also wait for a change, unless there was one since the last pause."""
        now_s = asyncio.get_running_loop().time
        tick_s = now_s() + until_tick(period_s)
        if is_quiet:
            await wait_for_event(self._changed, until_tick(QUIET_S))
        await asyncio.sleep(tick_s - now_s())
        self._changed = self._changes.next


@dataclass(eq=False)
class _Entry:
    """One loop across its restarts."""

    loop: Loop
    name: str
    may_return: bool
    task: asyncio.Task[object] | None = None
    started_s: float = 0.0
    failures: int = 0
    timer: asyncio.TimerHandle | None = None
    """Schedules the restart, and then the recovery."""


class TaskSupervisor:
    """The restart policy and the task failures of one process. A `fatal` error is never followed by a restart."""

    def __init__(self, *fatal: type[Exception]) -> None:
        self.fatal = fatal
        self.restarts_max: float = 0
        """The default of the scopes. It is 0 until the process serves, so that a start or a command fails instead of hanging."""
        self.failures: Counter[str] = Counter()
        self.failing: dict[object, str] = {}
        """The names of the loops that keep failing, and of the threads that have died."""

    def problem(self) -> str:
        """Return why the node is not ready, or an empty string. The text is public, so it has no error messages."""
        names = ", ".join(sorted(set(self.failing.copy().values())))
        return names and f"background tasks are failing: {names}; see the log, and restart the node"


SUPERVISOR: Final[ContextVar[TaskSupervisor]] = ContextVar("supervisor")


class TaskScope:
    """The owner of loops, as an async context manager. They run for the length of the block, or between `begin` and `end`.

    A loop fails if it raises, returns, or is cancelled by anything but its scope. The scope logs `event` and restarts the loop
    with exponential backoff. After `restarts_max` restarts in a row, it instead cancels the block and raises an `ExceptionGroup`.
    An exception of the block itself is not wrapped, so callers can catch it by type.
    """

    def __init__(
        self,
        event: str = "task_failed",
        *,
        restarts_max: float | None = None,
        cancel_again_s: float | None = None,
    ) -> None:
        self._event = event
        self._restarts_max = restarts_max
        self._cancel_again_s = cancel_again_s
        self._supervisor = SUPERVISOR.get(TaskSupervisor())
        self._context = copy_context()
        self._entries: dict[_Entry, None] = {}
        self._errors: list[BaseException] = []
        self._owner: asyncio.Task[Any] | None = None
        self._is_running = self._is_closed = self._has_cancelled = False

    async def __aenter__(self) -> Self:
        self._owner = asyncio.current_task()
        self.begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_closed = True
        try:
            await self.end()
        finally:
            if self._has_cancelled and self._owner is not None:
                self._owner.uncancel()
            if self._errors:
                raise BaseExceptionGroup("a background task failed", self._errors) from None

    def add(self, *loops: Loop, name: str = "", may_return: bool = False) -> Self:
        """Add loops, also while the scope runs. Each is named after its function by default."""
        for loop in loops:
            function = loop.func if isinstance(loop, partial) else loop
            entry = _Entry(loop, name or getattr(function, "__qualname__", "task"), may_return)
            self._entries[entry] = None
            if self._is_running:
                self._start(entry)
        return self

    def begin(self) -> None:
        """Start the loops, unless they run or the block has ended."""
        if not self._is_running and not self._is_closed:
            self._is_running = True
            for entry in self._entries:
                self._start(entry)

    async def end(self) -> None:
        """Cancel the loops and wait for them."""
        self._is_running = False
        for entry in self._entries:
            self._reset(entry)
        running = {entry.task: entry for entry in self._entries if entry.task is not None}
        for task in running:
            task.cancel()
        try:
            again_s = self._cancel_again_s
            await _wait_for_all(running, cancel=again_s is not None, again_s=again_s)
        finally:
            for task, entry in running.items():
                self._on_done(entry, task)  # The callback of one that had just ended is still due.

    def _start(self, entry: _Entry) -> None:
        loop = asyncio.get_running_loop()
        entry.started_s = loop.time()
        entry.task = loop.create_task(entry.loop(), name=entry.name, context=self._context.copy())
        entry.task.add_done_callback(partial(self._on_done, entry))

    def _restart(self, entry: _Entry, recovered_s: float) -> None:
        self._start(entry)
        entry.timer = asyncio.get_running_loop().call_later(recovered_s, self._reset, entry)

    def _reset(self, entry: _Entry) -> None:
        self._supervisor.failing.pop(entry, None)
        if entry.timer is not None:
            entry.timer.cancel()

    def _on_done(self, entry: _Entry, task: asyncio.Task[object]) -> None:
        if task is not entry.task or not task.done():
            return
        entry.task = None
        self._reset(entry)
        if task.cancelled():
            # When the event loop ends, it cancels the owner and its tasks at once.
            is_ending = self._owner is not None and self._owner.cancelling()
            if self._is_running and (self._supervisor.restarts_max or not is_ending):
                self._on_failure(entry, RuntimeError("the task was cancelled"))
        elif (error := task.exception()) is not None:
            self._on_failure(entry, error)
        elif entry.may_return:
            del self._entries[entry]
        elif self._is_running:
            self._on_failure(entry, RuntimeError("the task returned"))

    def _on_failure(self, entry: _Entry, error: BaseException) -> None:
        supervisor, loop, limit = self._supervisor, asyncio.get_running_loop(), self._restarts_max
        ran_s = loop.time() - entry.started_s
        entry.failures = entry.failures + 1 if ran_s < _FORGOTTEN_S else 1
        if limit is None:
            limit = 0 if isinstance(error, supervisor.fatal) else supervisor.restarts_max
        if self._owner is not None and entry.failures > limit:
            error.add_note(f"in the task {entry.name}")
            self._errors.append(error)
            if not (self._is_closed or self._has_cancelled):
                self._has_cancelled = self._owner.cancel()
            return
        supervisor.failures[entry.name] += 1
        _log.error(self._event, task=entry.name, failures=entry.failures, exc_info=error)
        if self._is_running:
            if entry.failures > FEW_RESTARTS:
                supervisor.failing[entry] = entry.name
            pause_s = min(_BACKOFF_S_MAX, _BACKOFF_S * 2 ** min(entry.failures - 1, 20))
            recovered_s = max(_RECOVERED_S, min(2 * ran_s, _FORGOTTEN_S))
            entry.timer = loop.call_later(pause_s, self._restart, entry, recovered_s)


def background(*helpers: Loop) -> TaskScope:
    """Run the helpers of one operation for the length of the block. They may return, and their failure is that of the block."""
    return TaskScope(restarts_max=0, cancel_again_s=_CANCEL_AGAIN_S).add(*helpers, may_return=True)


def supervised(*loops: Loop, restarts_max: float | None = None) -> TaskScope:
    """Run long-lived loops for the length of the block."""
    return TaskScope(restarts_max=restarts_max, cancel_again_s=_CANCEL_AGAIN_S).add(*loops)


async def supervise(*loops: Loop) -> None:
    """Run long-lived loops until cancelled. Each is restarted on its own."""
    async with TaskScope().add(*loops):
        await asyncio.Event().wait()


def supervised_thread(target: Callable[[], None], name: str) -> Thread:
    """Return a daemon thread that cannot be restarted, so that its failure makes the node unready for good."""
    supervisor = SUPERVISOR.get(TaskSupervisor())

    def run() -> None:
        try:
            target()
        except Exception:  # noqa: BLE001 - reported
            supervisor.failing[run] = kind = name.partition(" ")[0]  # The rest names a directory.
            supervisor.failures[kind] += 1
            _log.exception("task_failed", task=name)

    return Thread(target=run, name=name, daemon=True)


async def gather(calls: Iterable[Awaitable[T]], *, cancel_on_error: bool = True) -> list[T]:
    """Run calls concurrently and return their results in order, or raise the first error without an `ExceptionGroup`.

    An error cancels the other calls, unless `cancel_on_error` is false. Unlike `asyncio.gather`, this always waits until every
    call has ended. It avoids `asyncio.TaskGroup`, where before Python 3.13 a failed child can hide the caller's cancellation
    or leave the caller marked as cancelled.
    """
    tasks = [asyncio.ensure_future(call) for call in calls]  # noqa: TID251 - awaited below
    if not tasks:
        return []
    until = asyncio.FIRST_EXCEPTION if cancel_on_error else asyncio.ALL_COMPLETED
    try:
        done, _ = await asyncio.wait(tasks, return_when=until)
    finally:
        await cancel_and_wait(tasks)
    return [task.result() for task in tasks if task in done]


async def shielded(work: Coroutine[Any, Any, object], *, timeout_s: float | None = None) -> None:
    """Run `work` to its end even if the caller is cancelled, once or repeatedly, and raise that cancellation afterwards.

    After `timeout_s`, the work is cancelled without an error. Unlike `asyncio.shield`, this keeps the caller waiting.
    """
    loop = asyncio.get_running_loop()
    task = loop.create_task(work)
    timer = None if timeout_s is None else loop.call_later(timeout_s, task.cancel)
    try:
        await _wait_for_all([task], cancel=False)
    finally:
        if timer is not None:
            timer.cancel()
    if not task.cancelled():
        task.result()


async def cancel_and_wait(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancel tasks, including those that join the collection meanwhile, and wait for them. Their errors are not raised.

    A cancellation of the caller is passed on to the tasks, and raised after they have ended.
    """
    await _wait_for_all(tasks, cancel=True)


async def _wait_for_all(
    tasks: Collection[asyncio.Future[Any]], *, cancel: bool, again_s: float | None = None
) -> None:
    cancellation = None
    while pending := [task for task in tasks if not task.done()]:
        if cancel:
            for task in pending:
                task.cancel()
        try:
            await asyncio.wait(pending, timeout=again_s)
        except asyncio.CancelledError as raised:
            cancellation = raised
    for task in tasks:
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs it as never retrieved.
    if cancellation is not None:
        raise cancellation
