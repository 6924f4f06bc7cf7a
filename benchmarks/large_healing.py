"""The replacement of a node under load, and the soak, for `large_bench`."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http.client import HTTPException
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.large_load import Timing, Workload
from benchmarks.large_store import MIB, Figure, LargeStore, process_tree, say

REPLACEMENT_PUTS_PER_S = 100
PUT_BYTES = 16_000
"""Just below a cluster's inline limit, which makes the most work for the log and the WAL."""
SOAK_REQUESTS_PER_S = 40
WAL_MIB_MAX = 512
WAIT_S_MAX = 2
COPIES_MAX = 1.2
WHOLE_FOR_S = 20
SAMPLE_S = 2.0
WAL_POLL_S = 0.2
STEADY_SHARE = 0.2
"""The load continues for at least this share of the soak after the last healing."""
GROWTH_ALLOWED = {"memory_mib": 8, "etcd_mib": 16, "open_files": 16, "wal_mib": 32}
"""A value has leveled off if it rises by at most 5% plus this much between the halves of the steady phase."""


class Sample(NamedTuple):
    at_s: float
    node: int
    memory_mib: float
    etcd_mib: float
    open_files: int
    wal_mib: float
    """The largest size of a catalog WAL since the previous sample."""


class Monitor:
    """Samples the nodes, and prints the progress every minute."""

    def __init__(self, store: LargeStore, load: Workload) -> None:
        self._store, self._load = store, load
        self.started_s = time.monotonic()
        self.samples: list[Sample] = []
        self._reported = 0

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self.started_s

    @contextmanager
    def running(self) -> Iterator[None]:
        is_over = threading.Event()
        thread = threading.Thread(target=self._run, args=(is_over,), daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def _run(self, is_over: threading.Event) -> None:
        report_at_s = 60
        while not is_over.is_set():
            peaks = dict.fromkeys(self._store.nodes, 0.0)
            for _ in range(round(SAMPLE_S / WAL_POLL_S)):
                is_over.wait(WAL_POLL_S)
                peaks = {node: max(peak, self._wal_mib(node)) for node, peak in peaks.items()}
            latest = [
                self._sample(node, process.pid, peaks[node])
                for node, process in sorted(self._store.processes.copy().items())
            ]
            self.samples += latest
            if self.elapsed_s >= report_at_s:
                report_at_s += 60
                # A slow node must not interrupt the sampling.
                threading.Thread(target=self._report, args=(latest,), daemon=True).start()

    def _wal_mib(self, node: int) -> float:
        with suppress(OSError):
            return (self._store.directories(node)[0] / "catalog.sqlite-wal").stat().st_size / MIB
        return 0.0

    def _sample(self, node: int, leader: int, wal_mib: float) -> Sample:
        memory, files = [0.0, 0.0], 0
        for pid in process_tree(leader):
            with suppress(OSError):  # The process has exited.
                folder = Path(f"/proc/{pid}")
                is_etcd = (folder / "comm").read_text().strip() == "etcd"
                pages = int((folder / "statm").read_text().split()[1])
                memory[is_etcd] += pages * os.sysconf("SC_PAGE_SIZE") / MIB
                files += sum(1 for _ in (folder / "fd").iterdir())
        values = (round(memory[0], 1), round(memory[1], 1), files, round(wal_mib, 1))
        return Sample(round(self.elapsed_s, 1), node, *values)

    def _report(self, latest: Sequence[Sample]) -> None:
        timings = self._load.timings[self._reported :]
        self._reported += len(timings)
        columns = (
            f"{name} {'/'.join(f'{getattr(each, name):.0f}' for each in latest)}"
            for name in GROWTH_ALLOWED
        )
        say(
            f"  {len(timings)} requests, {sum(each.has_failed for each in timings)} failed, "
            f"longest {_longest(timings):.2f} s; {', '.join(columns)}{self._healing()}"
        )

    def _healing(self) -> str:
        with suppress(OSError, HTTPException):
            copied = self._store.metric("objstore_metadata_snapshot_rows")
            jobs = self._store.admin(self._load.nodes[0], "activity")["jobs"]
            running = (
                f"; {job['name']}: {job['done'] or 0} done, {job['left'] or '?'} left"
                for job in jobs
                if job["is_running"] and job["name"] in ("repair", "rebuild", "move")
            )
            return f"; {copied:,.0f} rows copied{''.join(running)}"
        return ""

    def peak(self, name: str, node: int | None = None) -> float:
        samples = (each for each in self.samples if node in (None, each.node))
        return max((getattr(each, name) for each in samples), default=0)


def _longest(timings: Sequence[Timing]) -> float:
    return max((each.seconds for each in timings), default=0.0)


def _heal(store: LargeStore, name: str, started_s: float, timeout_s: float = 0) -> bool:
    """Wait for the end of healing, and report its duration."""
    is_healed = True
    try:
        store.wait_healed(timeout_s)
    except TimeoutError as error:
        say(f"{name}: {error}")
        is_healed = False
    seconds = time.monotonic() - started_s
    store.report.judge(Figure(f"{name}: seconds to heal", store.rows, seconds, "ends", is_healed))
    return is_healed


def _wait_for_catalog(store: LargeStore, started_s: float) -> None:
    """Wait until all catalog replicas have been voters for `WHOLE_FOR_S`, and report when that began."""
    whole_s = time.monotonic()
    while (now_s := time.monotonic()) < whole_s + WHOLE_FOR_S:
        store.require_running()
        if not store.is_catalog_whole():
            whole_s = now_s
            if now_s > started_s + store.setup.timeout_s:
                break
        time.sleep(SAMPLE_S)
    name, seconds = "replacement: seconds to copy the catalog under load", whole_s - started_s
    store.report.judge(Figure(name, store.rows, seconds, "ends", now_s > whole_s))


def measure_replacement(store: LargeStore, load: Workload, *, is_load_kept: bool) -> bool:
    """Kill a node under load, and start an empty one at its address. Return whether healing ended."""
    say("replacement of a node")
    end = "`cluster wait` returns"
    if not is_load_kept:
        end = f"{WHOLE_FOR_S} s after the catalog is copied. The rebuild of shards finishes WITHOUT load"
    store.report.note(
        f"Replacement: {REPLACEMENT_PUTS_PER_S} PUT/s of {PUT_BYTES:,} bytes through the two other nodes, from before "
        f"the kill until {end}. A request's time counts from its scheduled start. Copies are per object at the end."
    )
    monitor, puts = Monitor(store, load), {partial(load.put, size=PUT_BYTES): 1.0}
    load.exclude(2)
    copied_before = store.metric("objstore_metadata_snapshot_rows")
    with monitor.running(), ExitStack() as clients:
        clients.enter_context(load.running(puts, REPLACEMENT_PUTS_PER_S))
        time.sleep(3)
        store.kill(2)
        time.sleep(5)
        store.erase(2)
        replaced_s = time.monotonic()
        store.launch(2)
        _wait_for_catalog(store, replaced_s)
        if not is_load_kept:
            clients.close()
        is_healed = _heal(store, "replacement", replaced_s)
    load.readmit(2)
    _report_replacement(store, load, monitor, replaced_s, copied_before)
    return is_healed


def _report_replacement(
    store: LargeStore, load: Workload, monitor: Monitor, replaced_s: float, copied_before: float
) -> None:
    rows, add = store.rows, store.report.add
    copied = store.metric("objstore_metadata_snapshot_rows") - copied_before
    copies = copied / (rows + sum(not each.has_failed for each in load.timings))
    # Fewer rows than the fill added mean that the copy or its metric is incomplete.
    is_met = copied >= rows and copies <= COPIES_MAX
    name = "replacement: rows copied per row"
    store.report.judge(Figure(name, rows, copies, f"all, <= {COPIES_MAX}", is_met))
    for node in store.members:
        peak = monitor.peak("wal_mib", node)
        add(f"replacement: peak WAL of node {node}, MiB", rows, peak, at_most=WAL_MIB_MAX)
    for phase, is_copying in (("at the kill", False), ("during healing", True)):
        timings = [each for each in load.timings if (each.due_s >= replaced_s) == is_copying]
        add(f"replacement: longest request {phase}, s", rows, _longest(timings), at_most=WAIT_S_MAX)
    add("replacement: median request, ms", rows, 1e3 * median(t.seconds for t in load.timings))
    add("replacement: requests", rows, len(load.timings))
    add("replacement: failed requests", rows, load.failures.total(), at_most=0)
    add("replacement: peak memory of a node, MiB", rows, monitor.peak("memory_mib"))
    _keep_series(store, f"replacement-{rows}", monitor, load)


def _keep_series(store: LargeStore, name: str, monitor: Monitor, load: Workload) -> None:
    slowest = sorted(load.timings, key=lambda each: -each.seconds)[:20]
    store.report.series[name] = {
        "columns": Sample._fields,
        "samples": monitor.samples,
        "failures": dict(load.failures),
        "slowest_requests": [
            {"at_s": round(each.due_s - monitor.started_s, 2), "seconds": round(each.seconds, 3)}
            for each in slowest
        ],
    }
    if load.failures:
        store.report.note(f"Failed requests in {name}: {dict(load.failures)}")


def _kill_and_restart(store: LargeStore, load: Workload, duration_s: float) -> None:
    load.exclude(1)
    store.kill(1)
    time.sleep(duration_s / 60)
    store.launch(1)
    load.readmit(1)


def _replace_drive(store: LargeStore, load: Workload, _: float) -> None:
    load.exclude(0)
    store.stop(0)
    store.erase(0)
    store.launch(0)
    load.readmit(0)


def _add_node(store: LargeStore, load: Workload, _: float) -> None:
    store.launch(3)
    for _attempt in range(5):
        result = store.command("cluster", "add", store.peer_address(3))
        if not result.exit_code:
            break
        say(f"cluster add exited with {result.exit_code}: {result.output}")
        time.sleep(5)
    else:
        raise RuntimeError("the fourth node cannot be added")
    store.members.append(3)
    load.readmit(3)


EVENTS = (
    (0.05, "kill -9 of node 1", _kill_and_restart),
    (0.15, "new drive in node 0", _replace_drive),
    (0.40, "added node 3", _add_node),
)
"""An event waits for its share of the duration, and for the healing of the previous one."""


def soak(store: LargeStore, load: Workload, duration_s: float) -> None:
    say(f"soak of {duration_s / 60:g} minutes")
    monitor = Monitor(store, load)

    def run_until(at_s: float) -> None:
        while monitor.elapsed_s < at_s:
            store.require_running()
            time.sleep(0.5)

    try:
        with monitor.running(), load.running(load.mixed(), SOAK_REQUESTS_PER_S):
            is_healed = True
            for share, name, event in EVENTS:
                run_until(share * duration_s)
                say(f"soak: {name}")
                event(store, load, duration_s)
                if not (is_healed := _heal(store, f"soak, {name}", time.monotonic(), duration_s)):
                    break
            steady_s = monitor.elapsed_s
            if is_healed:
                run_until(max(duration_s, steady_s + STEADY_SHARE * duration_s))
    finally:
        _keep_series(store, "soak", monitor, load)
    rows, add = store.rows, store.report.add
    add("soak: minutes", rows, monitor.elapsed_s / 60)
    add("soak: requests", rows, len(load.timings))
    add("soak: failed requests, including those at the killed node", rows, load.failures.total())
    add("soak: longest request, s", rows, _longest(load.timings))
    add("soak: peak memory of a node, MiB", rows, monitor.peak("memory_mib"))
    add("soak: peak WAL, MiB", rows, monitor.peak("wal_mib"), at_most=WAL_MIB_MAX)
    _print_history(monitor)
    if is_healed:
        _judge_growth(store, [each for each in monitor.samples if each.at_s > steady_s])
    _verify(store, load)


def _print_history(monitor: Monitor, periods: int = 12) -> None:
    step_s = monitor.elapsed_s / periods
    ends = "".join(f"{step_s * (number + 1) / 60:7.1f}" for number in range(periods))
    print(f"\n{'peak until minute':<20}{ends}")
    for name in GROWTH_ALLOWED:
        for node in sorted({each.node for each in monitor.samples}):
            peaks: dict[int, float] = {}
            for each in monitor.samples:
                if each.node == node:
                    period = int(each.at_s / step_s)
                    peaks[period] = max(peaks.get(period, 0), getattr(each, name))
            cells = (f"{peaks[n]:7.0f}" if n in peaks else f"{'-':>7}" for n in range(periods))
            print(f"{f'{name}, node {node}':<20}{''.join(cells)}")
    print(flush=True)


def _judge_growth(store: LargeStore, steady: Sequence[Sample]) -> None:
    store.report.note(
        f"Soak: growth compares the halves of the {(steady[-1].at_s - steady[0].at_s) / 60:.1f} minutes after the last healing, "
        "by the median, or by the peak for the WAL. It shows the node that is nearest to its limit, which is "
        "5% of the first half plus a constant."
    )
    for name, allowed in GROWTH_ALLOWED.items():
        summary, outcomes = max if name == "wal_mib" else median, []
        for node in store.members:
            values = [getattr(each, name) for each in steady if each.node == node]
            early, late = summary(values[: len(values) // 2]), summary(values[len(values) // 2 :])
            outcomes.append((late - early, round(0.05 * early + allowed)))
        growth, limit = max(outcomes, key=lambda outcome: outcome[0] - outcome[1])
        store.report.add(f"soak: growth of {name}", store.rows, growth, at_most=limit)


def _verify(store: LargeStore, load: Workload) -> None:
    rows, report = store.rows, store.report
    status = store.command("cluster", "status")
    print(status.output, flush=True)
    is_safe = not status.exit_code and "Any one machine can be lost." in status.output
    name = "soak: exit code of `cluster status`"
    report.judge(Figure(name, rows, status.exit_code, "0, and safe", is_safe))
    say(f"verifying {len(load.expected):,} written and deleted keys")
    load.verify_written()
    report.add("soak: written and deleted keys verified", rows, len(load.expected))
    say("verifying the filled objects")
    listed = load.verify_filled()
    report.judge(Figure("soak: filled objects listed", rows, listed, "all", listed == rows))
    report.add("soak: lost objects and wrong responses", rows, len(load.wrong), at_most=0)
    queues = (
        f'objstore_repair_queue_extents{{redundancy="{each}"}}' for each in ("reduced", "none")
    )
    report.add("soak: extents left in the repair queue", rows, store.metric(*queues), at_most=0)
    report.series["soak"]["wrong"] = load.wrong[:1000]
