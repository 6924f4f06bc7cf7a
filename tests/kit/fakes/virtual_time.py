"""An event loop on which a day passes at once: when nobody has anything to do but to wait, the clock jumps.

Work on threads takes no time: the clock stands still until it is done. Not for tests with sockets.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from typing import Any, TypeVar, TypeVarTuple

__all__ = ["run_in_virtual_time"]

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._skipped_s = 0.0
        self._on_threads = 0
        super().__init__(_Selector(self._skip))

    def time(self) -> float:
        return self._skipped_s

    def spend(self, seconds: float) -> None:
        """Let time pass while the loop is blocked."""
        self._skipped_s += seconds

    def run_in_executor(
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        self._on_threads += 1
        future = super().run_in_executor(executor, func, *args)
        future.add_done_callback(self._come_back)
        return future

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ASYNC109 - as there
        """Wait for threads as long as it takes: Python 3.12 and later give up after five minutes, which pass at once here."""
        await super().shutdown_default_executor()

    def _come_back(self, _future: asyncio.Future[Any]) -> None:
        self._on_threads -= 1

    def _skip(self, seconds: float) -> bool:
        if self._on_threads:
            return False
        self._skipped_s += seconds
        return True


class _Selector(selectors.SelectSelector):
    def __init__(self, skip: Callable[[float], bool]) -> None:
        super().__init__()
        self._skip = skip

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready = super().select(0)
        if ready or timeout == 0 or (timeout is not None and self._skip(timeout)):
            return list(ready)
        return list(super().select(None))


def run_in_virtual_time(main: Coroutine[Any, Any, T]) -> T:
    """Run as `asyncio.run` does."""
    with asyncio.Runner(loop_factory=_Loop) as runner:
        return runner.run(main)
