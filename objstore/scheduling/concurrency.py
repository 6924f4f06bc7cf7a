"""The adaptive concurrency limit, which keeps the heaviest lanes from crowding out lighter ones. It covers the whole store.

Threads, drives and nodes serve their work in order of arrival. A lane with few connections waits there, not in the fair queue,
so only a lower concurrency of the other lanes helps it. That can cost throughput, because commits become smaller or the network
is slow. The rule therefore looks for a low limit that keeps most of the throughput:

1. Busy processes report their lanes once per *tick*. Ticks are averaged over a *round*, which lasts longer than a step.
2. When a lighter lane has steady traffic, two rounds without a limit measure the *baseline*: the throughput of all lanes.
3. The limit starts low. After each round, it rises if the throughput is below the *target*, and may fall if it is above.
   The target is 90% of the baseline, less an allowance for the work that the other lanes have gained.

The rule guarantees the following, as of the end of each round:

- A lane that is alone has no limit. Occasional requests of other lanes, such as probes, do not start one.
- Only the heaviest lane is limited, and the lanes that have at least two thirds of its throughput.
- While steps wait for the limit, and the throughput is below the target but not 0, the limit rises in each round.
- No lane stops: however low the limit is, the fair queue lets each process have one step of the lane in service.
- Every limit expires, so that an outdated baseline cannot hold a lane back for good.

It guarantees neither a latency nor exactly equal shares. `tests/sim/test_scheduler.py` checks the results on modelled machines.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from math import inf
from typing import Final, NamedTuple, TypeAlias

__all__ = ["TICK_S", "ConcurrencyLimit", "LaneName", "Limits", "Sample", "Samples"]

TICK_S: Final = 0.25
"""The interval at which a busy process reports its lanes."""
_COLLECT_S: Final = TICK_S / 4
"""The time for which a report waits for those of the other processes, which are sent at about the same moment."""
_SAME_TICK_S: Final = TICK_S * 3 / 4
"""Reports that arrive within this time after the first one belong to the same tick, which must be counted only once."""
_REPORT_EXPIRY_S: Final = 2 * TICK_S
"""A report counts for this long. So a late process is not missed at once, and one that has become idle drops out."""
_IDLE_S: Final = 4 * TICK_S
"""After this long without any report, the store was idle, and the unfinished round describes a load that has ended."""

_ROUND_STEPS: Final = 1.5
"""A round lasts at least this many times as long as a step, because a shorter one says little about the throughput."""
_LIMITED_ROUND_STEPS: Final = 4
"""The same under a limit. Steps are then short, so a round can average more of them."""
_ROUND_TICKS_MAX: Final = 240
"""A round ends after this many ticks, about a minute, even if its steps do not finish."""

_BASELINE_ROUNDS: Final = 2
"""The rounds that measure the baseline. One is too few, because the lighter lane may have begun in the middle of it."""
_LIMIT_LIFETIME_ROUNDS: Final = 240
"""A limit expires after this many times the length of the last baseline round. So rounds without a limit are rare."""

_THROUGHPUT_KEPT: Final = 0.9
"""The share of the baseline that the limit must keep if the other lanes gain nothing. The rest pays for their lower latency."""
_GAIN_WEIGHT: Final = 3
"""Each 1% of the throughput that the other lanes gain lowers the target by this many percent of the baseline.

Tenants that compete for the store thus get similar shares even if that costs throughput. Clients with a fixed rate gain nothing.
"""
_DISTINCT_RATIO: Final = 1.5
"""Two measurements count as different if one is more than this many times the other. Smaller differences can be noise."""

_FIRST_LIMIT_SHARE: Final = 1 / 8
"""The first limit, as a share of the heaviest lane's load without a limit. It is low, so that the lighter lane gains at once."""
_GROWTH_MAX: Final = 2
"""The largest factor by which one round raises the limit, so that one bad measurement does not undo it."""
_CORRECTION_MIN: Final = 1 / _DISTINCT_RATIO
"""The lowest correction while a lighter lane is active, so that one good measurement does not remove most of the concurrency."""
_UNNEEDED_CORRECTION_MIN: Final = 1 / _THROUGHPUT_KEPT
"""The lowest correction while no lighter lane is active. It is above 1, so a limit that helps no lane rises in every round."""


class Sample(NamedTuple):
    """The mean activity of one lane over a period. The samples of several processes can be added field by field."""

    throughput: float = 0
    """The cost of the work done per second."""
    load_s: float = 0
    """The cost of the steps in service."""
    steps: float = 0
    """The number of steps in service."""
    open_count: float = 0
    """The number of requests in flight."""
    closed_per_s: float = 0
    """The number of requests that ended per second."""
    limited_s: float = 0
    """0 unless the limit held a step back. Otherwise the cost of the waiting steps, or of those in service if that is more."""
    processes: float = 1
    """The number of processes that serve the lane."""

    def is_lighter_than(self, other: Sample) -> bool:
        """Return whether this lane has clearly less throughput than the other."""
        return _DISTINCT_RATIO * self.throughput < other.throughput


LaneName: TypeAlias = tuple[str, bool]
"""A tenant, and True for its large lane or False for its small one."""
Samples: TypeAlias = dict[LaneName, Sample]
Limits: TypeAlias = dict[LaneName, float]
"""The most cost that each lane may have in service in one process. A lane that is missing has no limit."""


class _Report(NamedTuple):
    """The latest tick of one process."""

    expires_at: float
    samples: Samples


class _Round(NamedTuple):
    """The mean activity of all lanes during one round."""

    heaviest: Sample
    """The lane with the most work in service or held back by the limit."""
    others: list[Sample]
    length_s: float

    @property
    def others_throughput(self) -> float:
        return sum(lane.throughput for lane in self.others)

    @property
    def total_throughput(self) -> float:
        return self.heaviest.throughput + self.others_throughput

    def has_other_requests(self) -> bool:
        """Return whether any lane besides the heaviest had a request."""
        return any(lane.open_count or lane.closed_per_s for lane in self.others)

    def active_lighter_lanes(self) -> list[Sample]:
        """Return the lanes that a limit would help: lighter ones with more than one step in service on average."""
        return [
            lane for lane in self.others if lane.steps > 1 and lane.is_lighter_than(self.heaviest)
        ]

    def has_steady_lighter_lane(self) -> bool:
        """Return whether an active lighter lane finished more than one request in this round. An occasional probe does not."""
        for lane in self.active_lighter_lanes():
            finished_count = round(lane.closed_per_s * self.length_s)
            if finished_count > 1:
                return True
        return False


class ConcurrencyLimit:
    """Adapts the limit on the cost of the steps that a heavy lane has in service, from the reports of all processes."""

    def __init__(self) -> None:
        self._reports: dict[str, _Report] = {}
        """The latest report of each process, by its name."""
        self._tick_at = -inf
        """When the latest tick was recorded."""
        self._round_ticks: list[Samples] = []
        """The ticks of the unfinished round. Each is the sum of all processes."""

        self._limit_s = inf
        """The limit of a heavy lane in all processes together. It is infinite while there is none."""
        self._limit_expires_at = 0.0
        self._process_limits: Limits = {}
        """The share of the limit that one process gets, for each heavy lane."""

        self._baseline = 0.0
        """The throughput of all lanes without a limit."""
        self._others_baseline = 0.0
        """The throughput of the lanes other than the heaviest, without a limit."""
        self._baseline_rounds = 0
        """How many rounds have measured the baseline since the limit was last removed."""
        self._baseline_open_count = 0.0
        """How many requests the heaviest lane had in flight when the limit was last removed."""

    async def report(self, sender: str, samples: Samples) -> Limits:
        """Record the last tick of the busy process `sender`, and return the limits that it must apply to its lanes."""
        now = asyncio.get_running_loop().time()
        self._reports[sender] = _Report(now + _REPORT_EXPIRY_S, samples)
        await asyncio.sleep(_COLLECT_S)
        # The first report of a tick records the tick for all processes.
        if now - self._tick_at > _SAME_TICK_S:
            self._record_tick(now)
            self._end_round_if_due()
        return self._process_limits

    def _record_tick(self, now: float) -> None:
        """Add the sum of the unexpired reports to the current round. After an idle period, start a new round first."""
        if now - self._tick_at > _IDLE_S:
            self._round_ticks = []
            self._process_limits = {}
            # The next load then counts as grown, and gets a baseline of its own.
            self._baseline_open_count = 0
        self._tick_at = now
        self._reports = {
            sender: report for sender, report in self._reports.items() if report.expires_at > now
        }
        tick = _sum_by_lane(report.samples for report in self._reports.values())
        self._round_ticks.append(tick)

    def _end_round_if_due(self) -> None:
        """If the current round has lasted long enough, adapt the limit and divide it among the processes of each heavy lane."""
        tick_count = len(self._round_ticks)
        length_s = tick_count * TICK_S
        lanes = _sum_by_lane(self._round_ticks, divisor=tick_count)
        heaviest = max(lanes.values(), key=lambda lane: lane.load_s + lane.limited_s)
        if not _spans_enough_steps(heaviest, length_s) and tick_count <= _ROUND_TICKS_MAX:
            return

        self._round_ticks.clear()
        others = [lane for lane in lanes.values() if lane is not heaviest]
        self._adapt(_Round(heaviest, others, length_s))
        self._process_limits = {
            name: self._limit_s / lane.processes
            for name, lane in lanes.items()
            if not lane.is_lighter_than(heaviest)
        }

    def _adapt(self, last_round: _Round) -> None:
        """Remove, introduce or adjust the limit after a round. The module's docstring states what this guarantees."""
        if self._must_start_over(last_round):
            self._limit_s = inf
            self._baseline_rounds = 0
            self._baseline_open_count = last_round.heaviest.open_count
        elif self._limit_s == inf:
            self._measure_baseline(last_round)
        elif last_round.heaviest.limited_s and last_round.total_throughput:
            self._move_toward_target(last_round)
        else:
            self._follow_unlimited_load(last_round)

    def _must_start_over(self, last_round: _Round) -> bool:
        """Return whether to drop the limit and its baseline, because no lane needs a limit or the baseline is outdated.

        The baseline is the throughput that was measured without a limit. An infinite `_limit_s` means that there is no limit.
        """
        if not last_round.has_other_requests():
            return True
        # With clearly more requests in flight, the heaviest lane could reach more than the baseline.
        if last_round.heaviest.open_count > _DISTINCT_RATIO * (self._baseline_open_count + 1):
            return True
        if self._limit_s == inf:
            return not last_round.has_steady_lighter_lane()
        return self._tick_at > self._limit_expires_at

    def _measure_baseline(self, last_round: _Round) -> None:
        """Average a round into the baseline, the throughput without a limit. After enough such rounds, set the first limit."""
        self._baseline_rounds += 1
        # This is a running mean. The first round replaces the old baseline completely.
        self._baseline += (last_round.total_throughput - self._baseline) / self._baseline_rounds
        if self._baseline_rounds >= _BASELINE_ROUNDS:
            self._limit_s = _FIRST_LIMIT_SHARE * last_round.heaviest.load_s
            self._others_baseline = last_round.others_throughput
            self._limit_expires_at = self._tick_at + _LIMIT_LIFETIME_ROUNDS * last_round.length_s

    def _move_toward_target(self, last_round: _Round) -> None:
        """Adjust a limit that held steps back: raise it if the throughput was below the target, and lower it otherwise.

        The target is a share of the baseline, the throughput without a limit. The limit falls only while a lighter lane is
        active. Without one, it always rises.
        """
        throughput = last_round.total_throughput
        others_gain = max(0, last_round.others_throughput - self._others_baseline)
        gained_share = others_gain / throughput
        target = self._baseline * (_THROUGHPUT_KEPT - _GAIN_WEIGHT * gained_share)

        correction = target / throughput
        if last_round.active_lighter_lanes():
            correction = max(correction, _CORRECTION_MIN)
        else:
            correction = max(correction, _UNNEEDED_CORRECTION_MIN)
        # Throughput grows more slowly than concurrency, so the limit changes by the square of the correction.
        factor = min(_GROWTH_MAX, correction**2)

        # A lane may always have one step in service, so scaling a limit below the cost of a step would have no effect.
        heaviest = last_round.heaviest
        mean_step_s = heaviest.load_s / (heaviest.steps or 1)
        self._limit_s = factor * max(self._limit_s, mean_step_s)

    def _follow_unlimited_load(self, last_round: _Round) -> None:
        """Handle a round in which the limit held no step back, or no work was done.

        The limit then cost no throughput, so the round is averaged into the baseline. The limit becomes the heaviest lane's
        actual load, with room to grow if no lighter lane is active.
        """
        self._baseline = (self._baseline + last_round.total_throughput) / 2
        if last_round.active_lighter_lanes():
            self._limit_s = last_round.heaviest.load_s
        else:
            self._limit_s = _GROWTH_MAX * last_round.heaviest.load_s


def _spans_enough_steps(lane: Sample, length_s: float) -> bool:
    """Return whether a round of `length_s` has lasted several times as long as a step of the lane takes."""
    required_steps = _LIMITED_ROUND_STEPS if lane.limited_s else _ROUND_STEPS
    # In the time that one step takes, a lane finishes as much work as it has in service (Little's law).
    done_s = lane.throughput * length_s
    return done_s > required_steps * lane.load_s


def _sum_by_lane(reports: Iterable[Samples], divisor: int = 1) -> Samples:
    """Add up the samples of each lane field by field, and divide each sum by `divisor`, which turns it into a mean."""
    samples_by_lane: dict[LaneName, list[Sample]] = {}
    for report in reports:
        for name, sample in report.items():
            samples_by_lane.setdefault(name, []).append(sample)
    sums: Samples = {}
    for name, samples in samples_by_lane.items():
        values_by_field = zip(*samples, strict=True)
        fields = [sum(values) / divisor for values in values_by_field]
        sums[name] = Sample(*fields)
    return sums
