"""Recent usage by tenant and by bucket, from which the operator sees who causes the load."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from typing import Final

import msgspec

__all__ = ["WINDOW_S", "Usage", "UsageReport"]

WINDOW_S: Final = 5
"""The number of whole seconds over which usage is averaged. It is short, so that the figures show the current load."""
_SUBJECTS_MAX: Final = 1000
"""The most subjects in a report, so that its message does not grow with the number of tenants and buckets."""


class Usage(msgspec.Struct, array_like=True, gc=False):
    """Counters of client work. In a `UsageReport`, they are per second."""

    requests: float = 0
    """The requests that have ended, including the rejected ones."""
    size_bytes: float = 0
    """The bytes of request and response bodies."""
    cost_s: float = 0
    """The estimated server time."""
    waited_s: float = 0
    """The time for which requests waited for turns, rate limits and memory."""
    shed: float = 0
    """The requests that were rejected with `SlowDown`."""

    def add(self, other: Usage, weight: float = 1) -> None:
        """Add each counter of `other`, multiplied by `weight`, to this one."""
        self.requests += other.requests * weight
        self.size_bytes += other.size_bytes * weight
        self.cost_s += other.cost_s * weight
        self.waited_s += other.waited_s * weight
        self.shed += other.shed * weight


class UsageReport(msgspec.Struct):
    """The usage of one or more processes."""

    total: Usage = msgspec.field(default_factory=Usage)
    subjects: dict[str, Usage] = {}
    """The usage by the text of a `Subject`. A request counts both for its tenant and for its bucket."""

    def count(self, subject: str, usage: Usage, weight: float = 1) -> None:
        """Add `usage`, multiplied by `weight`, to the counters of one subject. The total does not change."""
        self.subjects.setdefault(subject, Usage()).add(usage, weight)

    def merged(self, others: Iterable[UsageReport]) -> UsageReport:
        """Add the other reports to this one in place, and return a report with only the busiest subjects of the sum."""
        for other in others:
            self.total.add(other.total)
            for subject, usage in other.subjects.items():
                self.count(subject, usage)
        return self.busiest()

    def busiest(self) -> UsageReport:
        """Return a report with the same total, and only the subjects that took the most server time, the busiest first."""
        subjects = self.subjects
        names = heapq.nlargest(_SUBJECTS_MAX, subjects, key=lambda name: subjects[name].cost_s)
        return UsageReport(self.total, {name: subjects[name] for name in names})
