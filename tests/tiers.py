"""The test tiers, as a pytest plugin.

`make test-system` runs the tests with the marker `system`, and `make test-fast` runs all others. Every test under
`SYSTEM_DIRECTORIES` gets the marker. Mark any other test that takes more than about 5 seconds, or that needs etcd, root or a
program outside `.venv`. `make test` runs the fast tests that `tests/core.py` lists, which get the marker `core`.

In CI, a skipped or expected-to-fail test counts as a failure, unless `needs.OPTIONAL_IN_CI` lists its prerequisite.
On macOS and Windows, the tests of features that only Linux has are skipped too, and the report names each one.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from itertools import chain
from pathlib import Path
from typing import TypeVar

import pytest

from tests import needs
from tests.core import CORE_PATHS

SYSTEM_DIRECTORIES = ("tests/clients/", "tests/console/", "tests/crash/")
SYSTEM_TIER = "system and not extended"
"""The marker expression of `make test-system`."""
REST_OF_FAST_TIER = "not system and not core"
"""What CI runs after `make test`."""
WORKERS_MAX = 12
Amount = TypeVar("Amount")


def system_rows(rows: Iterable[str], *system: str) -> list[object]:
    """Return `rows` as test parameters, with the named rows in the system tier."""
    return [pytest.param(row, marks=pytest.mark.system) if row in system else row for row in rows]


def extended(*values: object) -> object:
    """Return one set of test parameters that only `make test-extended` runs."""
    return pytest.param(*values, marks=[pytest.mark.system, pytest.mark.extended])


def scaled(short: Amount, long: Amount) -> Amount:
    """Return the size of a seeded search: `long` with `LONG_TESTS=1`, which the scheduled run sets."""
    return long if os.environ.get("LONG_TESTS") else short


@cache
def declares_system_tests(path: Path) -> bool:
    """Return whether a test file can contain system tests, without importing it."""
    return f"{path.parent.as_posix()}/".endswith(SYSTEM_DIRECTORIES) or bool(
        re.search(rb"mark\.system|system_rows", path.read_bytes())
    )


def pytest_ignore_collect(collection_path, config):
    """Spare each worker the import of the files that have no test of its tier."""
    if not collection_path.match("test_*.py"):
        return None
    tier, path = config.option.markexpr, os.path.relpath(collection_path, config.rootpath)
    path = path.replace(os.sep, "/")
    if tier == SYSTEM_TIER:
        return not declares_system_tests(collection_path) or None
    if tier == REST_OF_FAST_TIER:
        return path.startswith((*CORE_PATHS, *SYSTEM_DIRECTORIES)) or None
    return (tier == "core" and not path.startswith(CORE_PATHS)) or None


def pytest_itemcollected(item):
    if item.nodeid.startswith(SYSTEM_DIRECTORIES):
        item.add_marker("system")
    if item.nodeid.startswith(CORE_PATHS) and not item.get_closest_marker("system"):
        item.add_marker("core")
    if item.get_closest_marker("system") and not declares_system_tests(item.path):
        raise pytest.UsageError(
            f"`make test-system` would not collect {item.nodeid}: write `pytest.mark.system` in its file"
        )


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers():
    """One more than the cores, because tests often wait. Each worker imports all tests, so very many would not pay."""
    return min(needs.CORES + 1, WORKERS_MAX)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    if worker := getattr(config, "workerinput", None):
        items[:] = long_tests_first(items, worker["workercount"])


def is_long(item):
    """Return whether a test is marked `system(long=True)`, or is a system test with `cluster` in its ID."""
    markers = item.iter_markers("system")
    return any(marker.kwargs.get("long") or "cluster" in item.nodeid for marker in markers)


def has_module_fixture(item):
    return any(found[-1].scope == "module" for found in item._fixtureinfo.name2fixturedefs.values())


def long_tests_first(items, workers):
    """Order the tests so that half of the workers start with the long ones, while the others run cheap ones.

    Thus a worker seldom waits for a cluster slot (`tests/kit/machines/cluster_slots.py`). `--dist worksteal` gives each
    worker one contiguous slice, and idle workers steal from its end. The long tests of a file with a module fixture stay
    together, because each worker would start its own instance, often a cluster.
    """
    long, rest = [], []
    for item in items:
        (long if is_long(item) else rest).append(item)
    ordered, lanes = [], (workers + 1) // 2
    groups = defaultdict(list)
    for item in long:
        groups[item.path if has_module_fixture(item) else item.nodeid].append(item)
    for worker in range(workers):
        end = len(ordered) + (len(items) - len(ordered)) // (workers - worker)
        if worker < lanes:
            ordered += chain.from_iterable([*groups.values()][worker::lanes])
        count = max(0, end - len(ordered))
        ordered += rest[:count]
        del rest[:count]
    return ordered


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    needs.current_tier = needs.SYSTEM if item.get_closest_marker("system") else needs.FAST


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return fail_skip_in_ci((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return fail_skip_in_ci((yield))


def fail_skip_in_ci(report):
    """Turn the report of a skipped test or module into a failure if this is CI."""
    if report.skipped and os.environ.get("CI"):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
        if not needs.is_allowed_in_ci(reason):
            report.outcome, report.longrepr = "failed", f"CI does not allow this skip. {reason}"
            vars(report).pop("wasxfail", None)  # pytest would not count the failure
    return report


def pytest_terminal_summary(terminalreporter):
    """Report what each tier did not test on this machine, and the remedy."""
    skipped = terminalreporter.stats.get("skipped", [])
    is_core = terminalreporter.config.option.markexpr == "core"
    for tier in (needs.CORE if is_core else needs.FAST, needs.SYSTEM):
        lines = needs.closing_lines(
            report.longrepr[2]
            for report in skipped
            if ("system" in getattr(report, "keywords", ())) == (tier == needs.SYSTEM)
        )
        if lines:
            terminalreporter.section(f"not tested by `make {tier}`", red=True, bold=True)
            for line in lines:
                terminalreporter.line(line)
    if others := [report for report in skipped if needs.is_for_other_platform(report.longrepr[2])]:
        terminalreporter.section("tests that do not apply to this operating system")
        for report in sorted(others, key=lambda report: report.nodeid):
            reason = report.longrepr[2].partition(needs.SKIPPED)[2].partition(":")[0]
            terminalreporter.line(f"{report.nodeid} ({reason})")
