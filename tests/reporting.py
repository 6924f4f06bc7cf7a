"""Progress reports for long test runs, as a pytest plugin.

With `--file-times PATH`, each failure is printed when it happens, the wall and CPU time of every test file are written to PATH,
and the slowest files are printed at the end. CPU time includes the processes that the tests start, such as shared servers.
"""

from __future__ import annotations

import operator
import os
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

SLOWEST_COUNT = 15


def pytest_addoption(parser):
    parser.addoption(
        "--file-times",
        type=Path,
        metavar="PATH",
        help="write the time of each test file to PATH, and print failures immediately",
    )


def pytest_configure(config):
    if path := config.getoption("file_times"):
        config.pluginmanager.register(CpuMeter())
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Reporter(config, path))


def process_tree_cpu_s() -> float:
    """Return the CPU time of this process and all its descendants, whether they still run or were reaped."""
    children = defaultdict(list)
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):  # the process has exited
            fields = (path / "stat").read_bytes().rpartition(b")")[2].split()
            children[int(fields[1])].append((int(path.name), sum(map(int, fields[11:15]))))
    descendants = children.pop(os.getpid(), [])
    for pid, _ in descendants:
        descendants.extend(children.pop(pid, []))
    ticks = sum(ticks for _, ticks in descendants)
    return sum(os.times()[:4]) + ticks / os.sysconf("SC_CLK_TCK")


def machine_times_s() -> tuple[float, float]:
    """Return how long the cores of this machine have been busy and idle. Both are 0 except on Linux."""
    with suppress(OSError):
        user, nice, system, idle, waiting = map(int, Path("/proc/stat").read_bytes().split()[1:6])
        tick_s = 1 / os.sysconf("SC_CLK_TCK")
        return (user + nice + system) * tick_s, (idle + waiting) * tick_s
    return 0.0, 0.0


class CpuMeter:
    """Runs where the tests run, and adds `cpu_s` to the last report of each file."""

    def __init__(self) -> None:
        self._before_s = 0.0
        self._is_file_done = False

    def pytest_collection_finish(self):
        if worker := os.environ.get("PYTEST_XDIST_WORKER"):
            # Fork servers are named after this ID. The servers of a shared one would all count for the worker that started it.
            os.environ["PYTEST_XDIST_TESTRUNUID"] += worker
        self._before_s = process_tree_cpu_s()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item, nextitem):
        self._is_file_done = nextitem is None or nextitem.path != item.path

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        if report.when == "teardown" and self._is_file_done:
            now_s = process_tree_cpu_s()
            # The total drops when a descendant is orphaned.
            report.cpu_s, self._before_s = max(0.0, now_s - self._before_s), now_s
        return report


@dataclass
class FileTime:
    tests: int = 0
    wall_s: float = 0.0
    cpu_s: float = 0.0


class Reporter:
    """Runs in the main pytest process, which receives the reports of all workers."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._config = config
        self._path = path
        self._files: defaultdict[str, FileTime] = defaultdict(FileTime)
        self._before_s = machine_times_s()

    def pytest_runtest_logreport(self, report):
        file = self._files[report.nodeid.partition("::")[0]]
        file.tests += report.when == "setup"
        file.wall_s += report.duration
        file.cpu_s += getattr(report, "cpu_s", 0.0)
        if report.failed:
            terminal = self._config.pluginmanager.get_plugin("terminalreporter")
            terminal.write_line(f"\nFAILURE in {report.nodeid}", red=True, bold=True)
            terminal.write_line(report.longreprtext)
            terminal.flush()

    def pytest_terminal_summary(self, terminalreporter):
        files = sorted(self._files.items(), key=lambda entry: -entry[1].wall_s)
        rows = ["wall_s\tcpu_s\ttests\tfile"]
        rows += [f"{t.wall_s:.1f}\t{t.cpu_s:.1f}\t{t.tests}\t{name}" for name, t in files]
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text("\n".join(rows) + "\n", encoding="utf-8")
        terminalreporter.section("slowest test files")
        for row in rows[: SLOWEST_COUNT + 1]:
            terminalreporter.line(row)
        wall_s, cpu_s = sum(t.wall_s for _, t in files), sum(t.cpu_s for _, t in files)
        terminalreporter.line(f"{wall_s:.0f}\t{cpu_s:.0f}\t\tall {len(files)} files: {self._path}")
        busy_s, idle_s = map(operator.sub, machine_times_s(), self._before_s)
        if busy_s:  # Much idle time calls for more workers. Without any, fewer may be faster.
            terminalreporter.line(f"All cores together: {busy_s:.0f} s busy, {idle_s:.0f} s idle")
