"""The simulation's event loop: runs events in order of (time, tie-breaker) and is the only thing that advances time.

The seed orders events that are due in the same millisecond, so nothing can depend on queue order by accident. A tie-breaker has
53 random bits. If two in one millisecond are ever equal, the schedule ends with a `TypeError`, because actions are not
comparable. Time is virtual: ten simulated seconds take only as long as their events.

Pending events are a sorted list with the next one last. About a dozen are pending at a time, and at that size sorted insertion is
cheaper than a heap.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable
from random import Random

from tests.kit.log_simulation.checkers import Violation

__all__ = ["EventLoop"]

EVENTS_MAX = 20_000
"""Ten times what the longest schedules take: more is a storm."""


_BEFORE_ALL, _AFTER_ALL = 1.0, -2.0
"""Tie-breakers that no event has: they are negated, from -1 to 0."""


class _RunEnded(Exception):
    """The time of a run is over, or it was stopped."""


def _end_run() -> None:
    raise _RunEnded


class EventLoop:
    """Virtual milliseconds and what happens when.

    An action takes one argument or none: calling it with a tuple of them takes twice as long, and there are hundreds in a
    schedule.
    """

    __slots__ = ("_tie", "_waiting", "events", "now")

    def __init__(self, random: Random) -> None:
        self.now = 0
        self.events = 0
        """How many events have happened."""
        self._tie = random.random
        self._waiting: list[tuple[int, float, Callable[..., None], object]] = []
        """With time and tie-breaker negated, so that what happens next is last."""

    def at(self, time_ms: int, action: Callable[..., None], argument: object = None) -> None:
        """Have the action happen at that time, with that argument if there is one."""
        tie = self._tie
        insort(self._waiting, (-time_ms, -tie(), action, argument))

    def after(self, delay_ms: int, action: Callable[..., None], argument: object = None) -> None:
        """Have the action happen after a while, with that argument if there is one."""
        tie = self._tie
        insort(self._waiting, (-self.now - delay_ms, -tie(), action, argument))

    @property
    def is_idle(self) -> bool:
        """Tell whether nothing will ever happen again."""
        return not self._waiting

    def run(self, until_ms: int) -> None:
        """Let everything happen that is due up to that time, or until somebody calls `stop`.

        What ends the run is an event like all others, so that nothing has to be compared after each of them.
        """
        waiting, happened = self._waiting, self.events
        end = (-until_ms, _AFTER_ALL, _end_run, None)
        insort(waiting, end)
        try:
            for self.events in range(happened, EVENTS_MAX):
                negated_ms, _, action, argument = waiting.pop()
                self.now = -negated_ms
                if argument is None:
                    action()
                else:
                    action(argument)
        except _RunEnded:
            if end in waiting:
                waiting.remove(end)
            return
        raise Violation("liveness", f"not at rest after {EVENTS_MAX} events")

    def stop(self) -> None:
        """Have `run` return when the present event is over."""
        self._waiting.append((-self.now, _BEFORE_ALL, _end_run, None))

    def step(self) -> None:
        """Let the next event happen, and nothing else."""
        negated_ms, _, action, argument = self._waiting.pop()
        self.now = -negated_ms
        self.events += 1
        if argument is None:
            action()
        else:
            action(argument)
