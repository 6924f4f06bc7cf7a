"""Clients that write and read objects during server faults and record the responses.

All clients share a few small keys, and the history of each must be linearizable as one register. Large objects have their own
keys and are compared byte by byte.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from random import Random
from threading import Condition
from time import monotonic, sleep
from typing import Any, Final

from tests.kit.log_simulation.linearizability import Operation, is_linearizable

__all__ = ["KeyHistories"]

_NOTHING: Final = "nothing"
_SLOTS: Final = 4
_OPERATIONS_A_KEY: Final = 300
"""Then a new one: the search for an order grows with what is open at the same time."""
_LARGE_EVERY: Final = 12
_LARGE_LAST: Final = 40 * _LARGE_EVERY
"""So many calls later a large object is deleted."""
_SIZES: Final = (200_000, 700_000, 1_500_000)
_CALLS_PER_STEP: Final = 5
_PAUSES_MAX: Final = 6
_SETTLED: Final = 3
"""Calls in a row without an error, of each client, after which a fault is over."""


class KeyHistories:
    """What clients of one bucket did and were told."""

    def __init__(
        self,
        bucket: str,
        pattern: Callable[[int, int], bytes],
        chance: Random,
        *errors: type[Exception],
        pause_s: float = 0.0,
    ) -> None:
        """`pause_s` is the time that each client waits between two calls, after `begin` and `wait_for_all`.

        The pause grows while the test waits for something else, so that a long wait does not pile up data to be checked.
        """
        self.errors: list[str] = []
        """What clients heard who should hear nothing."""
        self.longest_s = 0.0
        """The longest time in which one of them waited."""
        self.troubled = 0
        """Calls of the others that failed since the present fault began."""
        self._bucket = bucket
        self._pattern = pattern
        self._chance = chance
        self._failures = errors
        self._histories: dict[str, list[Operation]] = defaultdict(list)
        self._large: dict[str, int] = {}
        """Size by key of what was acknowledged, but for what somebody tried to delete."""
        self._deleted: set[str] = set()
        """Large objects whose end was acknowledged."""
        self._moments = count()
        self._news = Condition()
        self._good: dict[str, int] = defaultdict(int)
        """Calls of each client since its last error."""
        self._what = "before any fault"
        self._spared: set[str] = set()
        self._is_over = False
        self._pause_s = pause_s
        self._calls: dict[str, int] = defaultdict(int)
        """Calls of each client since the last `begin` or `wait_for_all`."""
        self._is_paused = False
        self._in_flight = 0

    def run(self, client: Any, name: str) -> None:
        """Write and read until `end`; the name of a client begins with the number of its node."""
        for number in count():
            self._rest(name)
            with self._news:
                self._news.wait_for(lambda: not self._is_paused)
                if self._is_over:
                    return
                self._in_flight += 1
            try:
                self._call(client, name, number)
            finally:
                with self._news:
                    self._in_flight -= 1
                    self._news.notify_all()

    def _rest(self, name: str) -> None:
        for pauses in range(1, _PAUSES_MAX + 1):
            sleep(self._pause_s)
            if self._calls[name] < pauses * _CALLS_PER_STEP or self._is_over:
                break
        self._calls[name] += 1

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Let the calls in flight finish, and start no new ones during the block."""
        with self._news:
            self._is_paused = True
            self._news.wait_for(lambda: not self._in_flight)
        try:
            yield
        finally:
            with self._news:
                self._is_paused = False
                self._news.notify_all()

    def _call(self, client: Any, name: str, number: int) -> None:
        begun_s, what = monotonic(), self._what
        try:
            if number % _LARGE_EVERY:
                self._small(client, name, number)
            else:
                self._put_large(client, f"large-{name}-{number}", number)
                self._delete_large(client, f"large-{name}-{number - _LARGE_LAST}")
        except self._failures as error:
            self._note(name, what, f"{type(error).__name__}: {error}", monotonic() - begun_s)
        else:
            self._note(name, what, "", monotonic() - begun_s)

    def _note(self, name: str, what: str, error: str, took_s: float) -> None:
        with self._news:
            is_spared = name[0] in self._spared and what == self._what
            if is_spared:
                self.longest_s = max(self.longest_s, took_s)
            if error and not is_spared:
                self.troubled += 1
            if error and is_spared:
                self.errors.append(f"{what}: client {name} after {took_s:.1f} s: {error}")
            self._good[name] = 0 if error else self._good[name] + 1
            self._news.notify_all()

    def _small(self, client: Any, name: str, number: int) -> None:
        moment = next(self._moments)
        key = f"key-{moment // (_OPERATIONS_A_KEY * _SLOTS)}-{number % _SLOTS}"
        value = f"{name}-{number}" if number % 2 else None
        called, returned, answer = next(self._moments), None, None
        try:
            if value is None:
                answer = self._get(client, key)
            else:
                client.put_object(Bucket=self._bucket, Key=key, Body=value.encode())
            returned = next(self._moments)
        finally:
            if value is not None or returned is not None:
                operation = Operation(called, returned, value, answer)
                with self._news:
                    self._histories[key].append(operation)

    def _get(self, client: Any, key: str) -> str:
        try:
            body = client.get_object(Bucket=self._bucket, Key=key)["Body"].read()
        except client.exceptions.NoSuchKey:
            return _NOTHING
        return str(body, "ascii")

    def _put_large(self, client: Any, key: str, number: int) -> None:
        size = _SIZES[number // _LARGE_EVERY % len(_SIZES)] + number
        client.put_object(Bucket=self._bucket, Key=key, Body=self._pattern(size, number))
        with self._news:
            self._large[key] = size

    def _delete_large(self, client: Any, key: str) -> None:
        """Keep what clients have stored from growing for ever."""
        with self._news:
            if self._large.pop(key, None) is None:
                return
        client.delete_object(Bucket=self._bucket, Key=key)
        with self._news:
            self._deleted.add(key)

    def begin(self, what: str, spared: set[str]) -> None:
        """Say what happens from now on, and to clients of which nodes nothing may happen."""
        with self._news:
            self._what, self._spared = what, spared
            self.longest_s, self.troubled = 0.0, 0
            self._calls.clear()

    def wait_for_all(self, seconds: float, *, only_spared: bool = False) -> None:
        """Wait until every client, or every client of the spared nodes, has completed several more calls without an error."""

        def are_served() -> bool:
            names = [name for name in self._good if name[0] in self._spared or not only_spared]
            return bool(names) and all(self._good[name] >= _SETTLED for name in names)

        with self._news:
            self._calls.clear()
            self._good = defaultdict(int, dict.fromkeys(self._good, 0))
            assert self._news.wait_for(are_served, seconds), (self._what, dict(self._good))

    def told(self) -> str:
        """Return a line for the present fault."""
        return (
            f"{self._what}: {self.troubled} errors there; elsewhere the longest call took {self.longest_s:.1f} s, "
            f"{len(self.errors)} errors so far"
        )

    def end(self) -> None:
        """Let all clients end after their present call."""
        self._is_over = True

    def check(self, clients: Sequence[Any]) -> None:
        """Compare what is there, at every node, with what was told."""
        assert self._large
        for key, history in self._histories.items():
            assert is_linearizable(
                history, _register, _NOTHING, lambda action, _: action is None
            ), key
        seen = [self._listed(client) for client in clients]
        assert all(listed == seen[0] for listed in seen)
        assert self._large.items() <= seen[0].items()
        assert not self._deleted & seen[0].keys()
        for place, (key, size) in enumerate(self._large.items()):
            body = clients[place % len(clients)].get_object(Bucket=self._bucket, Key=key)["Body"]
            assert body.read() == self._pattern(size, int(key.rpartition("-")[2])), key

    def _listed(self, client: Any) -> dict[str, int]:
        pages = client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket)
        return {each["Key"]: each["Size"] for page in pages for each in page["Contents"]}


def _register(value: Any, action: Any) -> tuple[Any, Any]:
    """One key: a write changes it, a read tells it."""
    return (value, value) if action is None else (action, None)
