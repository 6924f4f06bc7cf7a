"""The memory for the shards that other nodes write to this node, or read from it, over bulk connections.

Each calling node has an equal share, which its worker processes use too, so a node that hangs cannot block the others.
A request that does not fit waits in the thread of its connection, with its payload unread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from threading import Condition, Lock

__all__ = ["PayloadBudget"]


class _Share:
    def __init__(self, limit_bytes: Callable[[], float]) -> None:
        self.connections_count = 0
        self._limit_bytes = limit_bytes
        self._used_bytes = 0
        self._released = Condition()
        self._head = Lock()
        """Held by the request that waits, so that smaller ones do not overtake it forever."""

    @contextmanager
    def reserve(self, size_bytes: int) -> Iterator[None]:
        """A request that is larger than the share runs alone."""
        if size_bytes <= 0:
            yield
            return
        with self._head, self._released:
            while self._used_bytes and self._used_bytes + size_bytes > self._limit_bytes():
                self._released.wait()
            self._used_bytes += size_bytes
        try:
            yield
        finally:
            with self._released:
                self._used_bytes -= size_bytes
                self._released.notify()


class PayloadBudget:
    """Thread-safe. `limit_bytes` can be set at any time."""

    def __init__(self, limit_bytes: float = inf) -> None:
        self.limit_bytes = limit_bytes
        self._shares: dict[str, _Share] = {}
        self._lock = Lock()

    @contextmanager
    def share(self, caller: str) -> Iterator[_Share]:
        """Yield the share of a node for the lifetime of one connection."""
        with self._lock:
            new = _Share(lambda: self.limit_bytes / len(self._shares))
            share = self._shares.setdefault(caller, new)
            share.connections_count += 1
        try:
            yield share
        finally:
            with self._lock:
                share.connections_count -= 1
                if not share.connections_count:
                    del self._shares[caller]
