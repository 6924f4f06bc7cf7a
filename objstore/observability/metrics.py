"""Metrics of a node and their Prometheus exposition.

Counting happens on the hot path, so it is a few additions on plain numbers (under 3 microseconds). Metric families are built
only during a scrape. The code that owns a value declares a `Gauge` for it.

With several processes, the main process collects the counters of its workers and shows their sum. The counts of a worker that
exited stay in the sum.

Names, labels and units are a public interface. docs/metrics.md lists them.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from time import monotonic
from typing import NamedTuple

import msgspec
import structlog

from objstore.model.reports.histogram import (
    BATCH_BOUNDS,
    REQUEST_BOUNDS_S,
    SYNC_BOUNDS_S,
    Histogram,
    HistogramCounts,
)
from objstore.observability.catalog_stats import CatalogStats
from objstore.observability.versions import versions
from objstore.operating_system import machine
from objstore.runtime.lazy_imports import prometheus, prometheus_exposition
from objstore.runtime.tasks import until_tick

__all__ = ["AuditCounts", "Gauge", "Metrics", "ProcessCounts", "Totals"]

_LAG_SAMPLE_S = 0.5
_OUTCOMES = ("success", "client_error", "server_error")
_log = structlog.get_logger("objstore.metrics")


class Gauge(NamedTuple):
    """A value that is read during a scrape."""

    name: str
    meaning: str
    read: Callable[[], float | Mapping[str, float]]
    """Must not block. A gauge with a label returns its values by label value."""
    label: str = ""


class OperationCounts(msgspec.Struct, frozen=True, array_like=True):
    """What a process counted of one operation."""

    statuses: dict[int, int]
    seconds: HistogramCounts
    bytes_in: int
    bytes_out: int


class AuditCounts(msgspec.Struct, array_like=True):
    """The counters of the audit log."""

    written: int = 0
    dropped: int = 0
    write_errors: int = 0


class ProcessCounts(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """Everything that one process counted since its start, and its present values."""

    operations: dict[str, OperationCounts]
    histograms: list[HistogramCounts]
    open_files: float
    resident_bytes: float
    audit: AuditCounts | None = None
    counters: dict[str, dict[str, int]] | None = None


class _Operation:
    """What is counted for one operation."""

    __slots__ = ("bytes_in", "bytes_out", "seconds", "statuses")

    def __init__(self) -> None:
        self.statuses: dict[int, int] = {}
        self.seconds = Histogram(REQUEST_BOUNDS_S)
        self.bytes_in = 0
        self.bytes_out = 0


class Totals(NamedTuple):
    """What all processes of the node did since its start."""

    requests: int
    errors: int
    """Responses with a server error."""
    seconds: float
    bytes_in: int
    bytes_out: int


class Metrics:
    """Everything that is counted in this process."""

    def __init__(self, *, labels_workers: bool = True) -> None:
        """Without `labels_workers`, the `process_*` gauges are one series each, as for a single process."""
        self._labels_workers = labels_workers
        self._operations: dict[str, _Operation] = {}
        self._gauges: dict[str, Gauge] = {}
        self._counters: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._counter_help: dict[str, tuple[str, str]] = {}
        self._stores: Callable[[], Iterable[CatalogStats]] | None = None
        """Set by `count_stores`. None until the catalog is open, and always in a worker: there are then no writers to count."""
        self._writers: dict[int, CatalogStats] = {}
        self._workers: dict[str, ProcessCounts] = {}
        self.audit = AuditCounts()
        self._retired_audit = AuditCounts()
        """Of other processes. The audit log's thread writes to `audit`, so nothing else may."""
        self.commit_batch = Histogram(BATCH_BOUNDS)
        """Commands that shared one commit of a metadata store."""
        self.commit_seconds = Histogram(SYNC_BOUNDS_S)
        """Time from handing a batch to SQLite until it was durable."""
        self.flush_seconds = Histogram(SYNC_BOUNDS_S)
        """Time of one fsync of a data file or directory."""
        self.loop_lag = Histogram(SYNC_BOUNDS_S)
        """How late the event loop was, sampled twice a second."""

    def request_done(
        self, operation: str, status: int, *, seconds: float, bytes_in: int, bytes_out: int
    ) -> None:
        counts = self._operations.get(operation) or self._operation(operation)
        statuses = counts.statuses
        statuses[status] = statuses.get(status, 0) + 1
        counts.seconds.observe(seconds)
        counts.bytes_in += bytes_in
        counts.bytes_out += bytes_out

    def _operation(self, name: str) -> _Operation:
        return self._operations.setdefault(name, _Operation())

    # --- several processes

    def counts(self) -> ProcessCounts:
        """Return what this process counted, to be sent to the owner."""
        operations = {
            name: OperationCounts(
                dict(counts.statuses), counts.seconds.frozen(), counts.bytes_in, counts.bytes_out
            )
            for name, counts in self._operations.items()
        }
        audit = _sum_audit(self.audit, self._retired_audit)
        counters = {name: dict(counts) for name, counts in self._counters.items()} or None
        return ProcessCounts(
            operations, self._counted(), _open_files(), machine.resident_bytes(), audit, counters
        )

    def _counted(self) -> list[HistogramCounts]:
        """Return the histograms, including the counts of all catalog writers, open or closed."""
        if self._stores is not None:
            self._writers.update((id(stats), stats) for stats in self._stores())
        sums = [Histogram(own.bounds) for _, _, own in self._histograms()]
        for total, (_, _, own) in zip(sums, self._histograms(), strict=True):
            total.add(own.frozen())
        for stats in self._writers.values():
            sums[0].add(stats.batch_sizes.frozen())
            sums[1].add(stats.commit_times.frozen())
        return [total.frozen() for total in sums]

    def take(self, worker: str, counts: ProcessCounts) -> None:
        """Keep the latest counts of a worker."""
        self._workers[worker] = counts

    def retire(self, worker: str) -> None:
        """Keep what a worker counted last among our own: it ended, and counters never go back."""
        last = self._workers.pop(worker, None)
        if last is not None:
            self._add(last)

    def _add(self, other: ProcessCounts) -> None:
        for name, counts in other.operations.items():
            own = self._operation(name)
            for status, count in counts.statuses.items():
                own.statuses[status] = own.statuses.get(status, 0) + count
            own.seconds.add(counts.seconds)
            own.bytes_in += counts.bytes_in
            own.bytes_out += counts.bytes_out
        for (_, _, histogram), more in zip(self._histograms(), other.histograms, strict=True):
            histogram.add(more)
        for name, values in (other.counters or {}).items():
            self._counters[name].update(values)
        if other.audit is not None:
            self._retired_audit = _sum_audit(self._retired_audit, other.audit)

    def _sum(self) -> Metrics:
        """Return the counters of all processes of the node."""
        total = Metrics()
        total._counter_help = self._counter_help
        for counts in (self.counts(), *self._workers.values()):
            total._add(counts)
        return total

    def operations(self) -> dict[str, OperationCounts]:
        """Return the request counters of the node by operation."""
        return self._sum().counts().operations

    def totals(self) -> Totals:
        """Return what the node did, over all operations."""
        return self._sum().own_totals()

    def own_totals(self) -> Totals:
        """Return the same of this process alone."""
        operations = self._operations.values()
        outcomes = self._outcomes()
        return Totals(
            requests=sum(outcomes.values()),
            errors=outcomes["server_error"],
            seconds=sum(one.seconds.total for one in operations),
            bytes_in=sum(one.bytes_in for one in operations),
            bytes_out=sum(one.bytes_out for one in operations),
        )

    def _outcomes(self) -> dict[str, int]:
        """Count requests by outcome. All outcomes are present from the start, so that `rate` sees the first error."""
        outcomes = dict.fromkeys(_OUTCOMES, 0)
        for operation in self._operations.values():
            for status, count in operation.statuses.items():
                outcomes[_outcome(status)] += count
        return outcomes

    def value(self, name: str) -> Mapping[str, float]:
        """Return a present value with a label; empty where nobody said how to read it."""
        found = self._value(name)
        return found if isinstance(found, Mapping) else {}

    # --- exposition

    def add(self, *gauges: Gauge) -> None:
        """Register gauges. A gauge replaces an earlier one of the same name."""
        self._gauges |= {gauge.name: gauge for gauge in gauges}

    def counter(
        self, name: str, meaning: str, *, label: str, values: Iterable[str]
    ) -> Counter[str]:
        """Declare a counter that is summed over all processes, and return its mutable counts by label value."""
        self._counter_help[name] = meaning, label
        self._counters[name].update(dict.fromkeys(values, 0))
        return self._counters[name]

    def count_stores(self, stores: Callable[[], Iterable[CatalogStats]]) -> None:
        """Include the commit histograms of the catalog writers."""
        self._stores = stores

    async def sample_loop_lag(self) -> None:
        """Measure the lag of the running event loop until cancelled."""
        while True:
            pause_s = until_tick(_LAG_SAMPLE_S)
            due_s = monotonic() + pause_s
            await asyncio.sleep(pause_s)
            self.loop_lag.observe(max(0.0, monotonic() - due_s))

    def exposition(self) -> tuple[bytes, str]:
        """Return the text for Prometheus and its content type."""
        return prometheus_exposition.generate_latest(
            self
        ), prometheus_exposition.CONTENT_TYPE_LATEST

    def collect(self) -> Iterator[prometheus.Metric]:
        """Yield all families; what `prometheus_client` calls."""
        yield from self._sum().node_families()
        yield from self._collect_process()

    def node_families(self) -> Iterator[prometheus.Metric]:
        """Yield the families that are summed over the processes of a node."""
        yield from self._collect_requests()
        yield from self._collect_histograms()
        yield from self._collect_audit()
        yield from self._collect_counters()

    def _collect_counters(self) -> Iterator[prometheus.Metric]:
        for name, (meaning, label) in self._counter_help.items():
            family = prometheus.CounterMetricFamily(name, meaning, labels=(label,))
            for value, count in self._counters[name].items():
                family.add_metric((value,), count)
            yield family

    def _collect_requests(self) -> Iterable[prometheus.Metric]:
        requests = prometheus.CounterMetricFamily(
            "objstore_requests", "Completed requests.", labels=("operation", "status")
        )
        outcomes = prometheus.CounterMetricFamily(
            "objstore_request_outcomes",
            "Completed requests by outcome. A server error is a 5xx status other than 501.",
            labels=("outcome",),
        )
        for outcome, count in self._outcomes().items():
            outcomes.add_metric((outcome,), count)
        received = prometheus.CounterMetricFamily(
            "objstore_received_bytes", "Body bytes received.", labels=("operation",)
        )
        sent = prometheus.CounterMetricFamily(
            "objstore_sent_bytes", "Body bytes sent.", labels=("operation",)
        )
        latency = prometheus.HistogramMetricFamily(
            "objstore_request_seconds",
            "Time from the end of the request headers to the end of the response.",
            labels=("operation",),
        )
        for name, counts in sorted(self._operations.items()):
            for status, count in sorted(counts.statuses.items()):
                requests.add_metric((name, str(status)), count)
            received.add_metric((name,), counts.bytes_in)
            sent.add_metric((name,), counts.bytes_out)
            latency.add_metric((name,), _buckets(counts.seconds), counts.seconds.total)
        return requests, outcomes, received, sent, latency

    def _collect_audit(self) -> Iterator[prometheus.Metric]:
        audit = _sum_audit(self.audit, self._retired_audit)
        for name, meaning, count in (
            ("written_records", "Records written to the audit log.", audit.written),
            (
                "dropped_records",
                "Audit records dropped because the buffer was full.",
                audit.dropped,
            ),
            ("write_errors", "Failed or stalled writes to the audit log.", audit.write_errors),
        ):
            yield prometheus.CounterMetricFamily(f"objstore_audit_{name}", meaning, count)

    def _collect_histograms(self) -> Iterator[prometheus.Metric]:
        for name, meaning, histogram in self._histograms():
            yield prometheus.HistogramMetricFamily(
                name, meaning, _buckets(histogram), histogram.total
            )

    def _histograms(self) -> tuple[tuple[str, str, Histogram], ...]:
        """Return the histograms in the order in which their counts travel."""
        return (
            (
                "objstore_commit_batch_commands",
                "Commands per metadata commit.",
                self.commit_batch,
            ),
            (
                "objstore_commit_seconds",
                "Duration of a durable metadata commit.",
                self.commit_seconds,
            ),
            ("objstore_flush_seconds", "Duration of an fsync of object data.", self.flush_seconds),
            ("objstore_loop_lag_seconds", "Event loop lag, sampled twice a second.", self.loop_lag),
        )

    def _collect_process(self) -> Iterator[prometheus.Metric]:
        for name, gauge in sorted(self._gauges.items()):
            family = prometheus.GaugeMetricFamily(
                name, gauge.meaning, labels=(gauge.label,) if gauge.label else ()
            )
            found = self._value(name)
            if isinstance(found, Mapping):
                for value, number in found.items():
                    family.add_metric((value,), number)
            else:
                family.add_metric((), found)
            yield family
        yield from self._process_gauges()
        yield prometheus.InfoMetricFamily(
            "objstore_build",
            "Versions of objstore, Python, SQLite and the libraries.",
            value=versions(),
        )

    def _process_gauges(self) -> Iterator[prometheus.Metric]:
        own = ("0", _open_files(), machine.resident_bytes())
        workers = [(n, c.open_files, c.resident_bytes) for n, c in sorted(self._workers.items())]
        names, files, memory = zip(own, *workers, strict=True)
        for name, text, values, combine in (
            ("process_open_fds", "Open file descriptors.", files, max),  # The limit is per process.
            ("process_resident_memory_bytes", "Resident memory size.", memory, sum),
        ):
            if workers and self._labels_workers:
                family = prometheus.GaugeMetricFamily(name, text, labels=("worker",))
                for worker, value in zip(names, values, strict=True):
                    family.add_metric((worker,), value)
                yield family
            else:
                yield prometheus.GaugeMetricFamily(name, text, value=combine(values))

    def _value(self, name: str) -> float | Mapping[str, float]:
        """Return a present value; one that cannot be read must not take the others with it."""
        if name not in self._gauges:
            return {}
        try:
            return self._gauges[name].read()
        except Exception as error:  # noqa: BLE001 - whatever a reader meets, the page is there
            _log.error("metric_unreadable", name=name, cause=repr(error))
            return float("nan")


def _outcome(status: int) -> str:
    if status < 400:
        return "success"
    return "client_error" if status < 500 or status == 501 else "server_error"


def _sum_audit(one: AuditCounts, other: AuditCounts) -> AuditCounts:
    return AuditCounts(
        one.written + other.written,
        one.dropped + other.dropped,
        one.write_errors + other.write_errors,
    )


def _buckets(histogram: Histogram) -> list[tuple[str, float]]:
    """Return the cumulative counts as Prometheus wants them."""
    return [
        ("+Inf" if bound == float("inf") else repr(bound), float(count))
        for bound, count in histogram.cumulative()
    ]


def _open_files() -> int:
    return len(machine.descriptors() or ())
