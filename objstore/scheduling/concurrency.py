"""The adaptive concurrency limit of the heaviest lanes, for the whole store.

Threads, drives and nodes serve their work in order of arrival. A lane with few connections waits there, not in the fair queue,
so only a lower concurrency of the other lanes helps it. That can cost throughput, because commits become smaller or the network
is slow. So a *baseline* is first measured without a limit. The limit then starts low, and rises until most of it is back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from math import inf
from typing import Final, NamedTuple, TypeAlias

__all__ = ["TICK_S", "ConcurrencyLimit", "Limits", "Sample", "Samples"]

TICK_S: Final = 0.25
_THROUGHPUT_KEPT: Final = 0.9
_GAIN_WEIGHT: Final = 3
"""A share of the work that lighter lanes gain justifies this many times as much loss. Clients with a fixed rate gain none."""
_UNEQUAL: Final = 1.5
"""Two measurements differ if one is this many times the other."""
_FIRST_SHARE: Final = 1 / 8
_BASELINE_ROUNDS: Final = 240


class Sample(NamedTuple):
    """The means of one lane over some time. Those of several processes add up."""

    throughput: float = 0
    load_s: float = 0
    """The cost of the steps in service."""
    steps: float = 0
    open_count: float = 0
    closed_per_s: float = 0
    limited_s: float = 0
    """The cost of the steps that wait for the limit."""
    processes: float = 1

    def is_lighter_than(self, other: Sample) -> bool:
        return _UNEQUAL * self.throughput < other.throughput


Samples: TypeAlias = dict[tuple[str, bool], Sample]
"""By tenant, and whether the lane is its large one."""
Limits: TypeAlias = dict[tuple[str, bool], float]


def _sum(reports: Iterable[Samples], divisor: int = 1) -> Samples:
    rows: dict[tuple[str, bool], list[Sample]] = {}
    for name, sample in (row for report in reports for row in report.items()):
        rows.setdefault(name, []).append(sample)
    columns = ((name, zip(*found, strict=True)) for name, found in rows.items())
    return {name: Sample(*(sum(one) / divisor for one in found)) for name, found in columns}


class ConcurrencyLimit:
    """Bounds the cost of the steps that a heavy lane has in service."""

    def __init__(self) -> None:
        self._reports: dict[str, tuple[float, Samples]] = {}
        self._ticks: list[Samples] = []
        self._limits: Limits = {}
        self._limit_s, self._tick_at, self._rounds = inf, -inf, 0
        self._baseline = self._others_baseline = self._open_count = self._expires_at = 0.0

    async def report(self, sender: str, samples: Samples) -> Limits:
        """Take the last tick of a busy process, and return the limits for each process."""
        now = asyncio.get_running_loop().time()
        self._reports[sender] = now + 2 * TICK_S, samples
        await asyncio.sleep(TICK_S / 4)  # The others report at the same time.
        if now - self._tick_at > TICK_S * 3 / 4:
            if now - self._tick_at > 4 * TICK_S:  # The store was idle.
                self._ticks, self._limits, self._open_count = [], {}, 0
            self._tick_at = now
            self._reports = {name: one for name, one in self._reports.items() if one[0] > now}
            self._ticks.append(_sum(one for _, one in self._reports.values()))
            lanes, length_s = _sum(self._ticks, len(self._ticks)), len(self._ticks) * TICK_S
            heaviest = max(lanes.values(), key=lambda lane: lane.load_s + lane.limited_s)
            # A round lasts longer than a step. Under a limit, steps are short, so it can average more of them.
            steps = 4 if heaviest.limited_s else _UNEQUAL
            is_over = heaviest.throughput * length_s > steps * heaviest.load_s
            if is_over or len(self._ticks) > _BASELINE_ROUNDS:
                self._ticks.clear()
                others = [one for one in lanes.values() if one is not heaviest]
                self._adapt(heaviest, others, length_s)
                heavy = [name for name in lanes if not lanes[name].is_lighter_than(heaviest)]
                self._limits = {name: self._limit_s / lanes[name].processes for name in heavy}
        return self._limits

    def _adapt(self, heaviest: Sample, others: list[Sample], length_s: float) -> None:
        others_throughput = sum(lane.throughput for lane in others)
        throughput = heaviest.throughput + others_throughput
        active = [one for one in others if one.steps > 1 and one.is_lighter_than(heaviest)]
        is_probe = all(round(one.closed_per_s * length_s) <= 1 for one in active)
        has_grown = heaviest.open_count > _UNEQUAL * (self._open_count + 1)
        is_alone = not any(lane.open_count or lane.closed_per_s for lane in others)
        self._rounds += 1
        is_outdated = is_probe if self._limit_s == inf else self._tick_at > self._expires_at
        if has_grown or is_alone or is_outdated:
            self._limit_s, self._rounds, self._open_count = inf, 0, heaviest.open_count
        elif self._limit_s == inf:
            self._baseline += (throughput - self._baseline) / self._rounds
            if self._rounds > 1:  # The lighter lane may have begun during the first round.
                self._limit_s = _FIRST_SHARE * heaviest.load_s
                self._others_baseline = others_throughput
                self._expires_at = self._tick_at + _BASELINE_ROUNDS * length_s
        elif heaviest.limited_s and throughput:
            gain = max(0, others_throughput - self._others_baseline) / throughput
            required = self._baseline * (_THROUGHPUT_KEPT - _GAIN_WEIGHT * gain)
            factor = max(required / throughput, 1 / _UNEQUAL if active else 1 / _THROUGHPUT_KEPT)
            step_s = heaviest.load_s / (heaviest.steps or 1)
            self._limit_s = min(2, factor**2) * max(self._limit_s, step_s)
        else:
            self._baseline = (self._baseline + throughput) / 2
            self._limit_s = (1 if active else 2) * heaviest.load_s
