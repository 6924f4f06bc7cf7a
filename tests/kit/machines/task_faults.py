"""Fault injection into every long-lived task of a server process, which calls `install` from its `sitecustomize.py`.

The tasks are found in the event loop, not in the supervisor, so that an unsupervised one is found too. The test creates the file
`PID.order`, and the process responds with `PID.report`.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections import Counter
from collections.abc import Coroutine, Generator
from functools import partial
from pathlib import Path
from typing import Any, Final, cast

from tests.kit.waiting import until

__all__ = ["install"]

_LONG_LIVED_S: Final = 0.5
_STEP_MAX_S: Final = 8.0
"""Longer than the timeouts of a task that does one step for another task, such as a call to a seed."""
_TURN_S: Final = 0.025
_RECOVERY_S: Final = 60.0
_returned: set[str] = set()
"""The coroutines that have been seen to end by themselves."""


class InjectedError(Exception):
    """An error that no product code expects."""


class _Faulty(Coroutine[Any, Any, Any]):
    """A coroutine that can receive an error in place of a cancellation."""

    def __init__(self, inner: Any) -> None:
        self.inner = inner
        self.error: Exception | None = None
        self.has_begun = False

    def send(self, value: Any) -> Any:
        self.has_begun = True
        try:
            return self.inner.send(value)
        except StopIteration:
            _returned.add(self.inner.__qualname__)
            raise

    def throw(self, error: Any, *_: Any) -> Any:
        injected, self.error = self.error, None
        if injected is not None and (task := asyncio.current_task()):
            task.uncancel()
        return self.inner.throw(injected or error)

    def close(self) -> None:
        self.inner.close()

    def __await__(self) -> Generator[Any, None, Any]:
        raise NotImplementedError


def install(folder: Path) -> None:
    """Make the event loop of this process wait for an order in `folder`."""
    run = asyncio.Runner.run

    def run_with_faults(runner: asyncio.Runner, main: Any) -> Any:
        async def outer() -> Any:
            loop = asyncio.get_running_loop()
            obeying = loop.create_task(_obey(folder / str(os.getpid())))
            loop.set_task_factory(
                lambda loop, work, **options: asyncio.Task(_Faulty(work), loop=loop, **options)
            )
            try:
                return await main
            finally:
                obeying.cancel()

        return run(runner, outer())

    asyncio.Runner.run = run_with_faults  # type: ignore[method-assign, assignment]  # the hook


def _tasks() -> dict[asyncio.Task[Any], str]:
    """Return the tasks with their names. A task that has only a number is named after its coroutine."""
    return {
        task: work.inner.__qualname__ if task.get_name().startswith("Task-") else task.get_name()
        for task in asyncio.all_tasks()
        if isinstance(work := task.get_coro(), _Faulty)
    }


async def _obey(path: Path) -> None:
    await until(path.with_suffix(".order").exists, every_s=0.05)
    log, spared = json.loads(path.with_suffix(".order").read_text())
    names = await _long_lived(spared)
    report = {"tasks": sorted(names), "problem": ""}
    try:
        for name in sorted(names):
            await _raise_in(name, names[name], Path(log))
            await _cancel(name, names[name])
    except TimeoutError as error:
        report["problem"] = str(error)
    path.with_suffix(".new").write_text(json.dumps(report))
    path.with_suffix(".new").rename(path.with_suffix(".report"))


async def _long_lived(spared: list[str]) -> Counter[str]:
    """Count the tasks that outlast a short wait. A kind of task that also ends by itself must outlast a long one."""
    tasks = {task: name for task, name in _tasks().items() if name not in spared}
    waited_s = 0.0
    while waited_s < (_STEP_MAX_S if _returned & {*tasks.values()} else _LONG_LIVED_S):
        # One long sleep would end as early in a process that is starved of CPU time.
        await asyncio.sleep(_TURN_S)
        waited_s += _TURN_S
        tasks = {task: name for task, name in tasks.items() if not task.done()}
    return Counter(tasks.values())


async def _running(name: str, count: int) -> list[asyncio.Task[Any]]:
    """Wait until at least `count` tasks of this name have begun, and return them."""

    def find() -> list[asyncio.Task[Any]]:
        return [task for task, its in _tasks().items() if its == name and _faulty(task).has_begun]

    await until(lambda: len(find()) >= count, f"{name} does not run again", _RECOVERY_S)
    return find()


async def _raise_in(name: str, count: int, log: Path) -> None:
    message = f"fault in {name} of process {os.getpid()}"
    for task in await _running(name, count):
        _faulty(task).error = InjectedError(message)
        task.cancel()
    is_logged = partial(_contains, log, message)
    await until(is_logged, f"the error of {name} is not logged", _RECOVERY_S)


async def _cancel(name: str, count: int) -> None:
    """End tasks without an error, which a task group would not notice."""
    tasks = await _running(name, count)
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    await _running(name, count)


def _faulty(task: asyncio.Task[Any]) -> _Faulty:
    return cast("_Faulty", task.get_coro())


def _contains(log: Path, text: str) -> bool:
    return text.encode() in log.read_bytes()
