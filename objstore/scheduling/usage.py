"""Recent usage by tenant and by bucket, from which the operator sees who causes the load."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from typing import Final

import msgspec

__all__ = ["WINDOW_S", "Usage", "UsageReport"]

WINDOW_S: Final = 5
_SUBJECTS_MAX: Final = 1000


class Usage(msgspec.Struct, array_like=True, gc=False):
    """Counters of client work. In a report, they are per second."""

    requests: float = 0
    size_bytes: float = 0
    cost_s: float = 0
    waited_s: float = 0
    shed: float = 0

    def add(self, other: Usage, weight: float = 1) -> None:
        self.requests += other.requests * weight
        self.size_bytes += other.size_bytes * weight
        self.cost_s += other.cost_s * weight
        self.waited_s += other.waited_s * weight
        self.shed += other.shed * weight


class UsageReport(msgspec.Struct):
    """The usage of one or more processes."""

    total: Usage = msgspec.field(default_factory=Usage)
    subjects: dict[str, Usage] = {}
    """A request counts for its tenant and for its bucket."""

    def count(self, subject: str, usage: Usage, weight: float = 1) -> None:
        self.subjects.setdefault(subject, Usage()).add(usage, weight)

    def merged(self, others: Iterable[UsageReport] = ()) -> UsageReport:
        """Add other reports, and keep the busiest subjects, in order of server time."""
        for other in others:
            self.total.add(other.total)
            for subject, usage in other.subjects.items():
                self.count(subject, usage)
        rows = heapq.nlargest(_SUBJECTS_MAX, self.subjects.items(), key=lambda row: row[1].cost_s)
        return UsageReport(self.total, dict(rows))
