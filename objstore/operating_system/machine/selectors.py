"""The selector of asyncio's event loop. On Windows, `select` accepts only 512 sockets, and fails with more."""

from __future__ import annotations

import select
import selectors
import sys
from collections.abc import Collection
from time import monotonic
from typing import Final

__all__ = ["BatchSelector", "fork_safe_selector", "new_selector"]


_BATCH: Final = 500
_TURN_S: Final = 0.005
"""How long a wait for one batch may delay the others."""

_Ready = tuple[list[int], list[int], list[int]]


def new_selector() -> selectors.BaseSelector:
    return BatchSelector() if sys.platform == "win32" else selectors.DefaultSelector()


def fork_safe_selector() -> selectors.BaseSelector:
    """Return a selector that has no state in the kernel, which forks would share."""
    if sys.platform == "win32":
        return BatchSelector()
    return selectors.PollSelector()


class BatchSelector(selectors.SelectSelector):
    """Watches any number of sockets, by passing them to `select` in batches."""

    def _select(
        self,
        readers: Collection[int],
        writers: Collection[int],
        _: object,
        timeout_s: float | None = None,
    ) -> _Ready:
        reading, writing = list(readers), list(writers)
        starts = range(0, max(len(reading), len(writing)), _BATCH)
        batches = [
            (reading[start : start + _BATCH], writing[start : start + _BATCH]) for start in starts
        ]
        if len(batches) == 1:
            return _select_batch(*batches[0], timeout_s)
        until_s = None if timeout_s is None else monotonic() + timeout_s
        wait_s = 0.0
        while True:
            results = [
                _select_batch(*batch, 0.0 if number else wait_s)
                for number, batch in enumerate(batches)
            ]
            readable = [one for result in results for one in result[0]]
            writable = [one for result in results for one in result[1]]
            if readable or writable or (until_s is not None and monotonic() >= until_s):
                return readable, writable, []
            wait_s = _TURN_S


def _select_batch(readers: list[int], writers: list[int], timeout_s: float | None) -> _Ready:
    """Windows reports a failed `connect` as an exception, so that counts as writable."""
    readable, writable, failed = select.select(readers, writers, writers, timeout_s)
    return readable, writable + failed, []
