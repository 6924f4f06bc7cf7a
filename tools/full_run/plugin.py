"""The pytest plugin of the full run: it selects the tests that are due, records their results, and stops at the deadline."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest

from tools.full_run.checkout import Checkout, CheckoutError
from tools.full_run.journal import FAILED, PASSED, SKIPPED, Journal, Result, Step

FLUSH_S = 10
"""Each write to the journal checks the working tree, which takes longer than most tests."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--full-run", help="set by `make test-all`")


def pytest_configure(config: pytest.Config) -> None:
    part, directory, commit, size, deadline = json.loads(config.getoption("full_run"))
    journal = Journal(Path(directory), Checkout.read(config.rootpath, commit), size)
    inputs = cache(journal.checkout.inputs_of)

    def step_of(nodeid: str) -> Step:
        return Step(part, nodeid, inputs(nodeid.partition("::")[0]))

    config.pluginmanager.register(Selector(journal, part, step_of, deadline))
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(journal, step_of))


class Selector:
    """Acts in the processes that collect and run tests."""

    def __init__(
        self, journal: Journal, part: str, step_of: Callable[[str], Step], deadline: float
    ) -> None:
        self._journal, self._part, self._step_of, self._deadline = journal, part, step_of, deadline
        self._uncollected = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            # This step never gets a result, so the part stays incomplete until the module is collected.
            self._uncollected.append(Step(self._part, f"the collection of {report.nodeid}"))

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> Iterator[None]:
        yield
        if getattr(config, "workerinput", {}).get("workerid", "gw0") == "gw0":
            steps = [self._step_of(item.nodeid) for item in items]
            self._journal.save_plan(self._part, self._uncollected + steps)
        items[:] = [item for item in items if self._journal.is_due(self._step_of(item.nodeid))]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> None:
        if time.monotonic() > self._deadline:
            item.session.shouldstop = "the time budget is used up"


class Recorder:
    """Acts in the main process, which also gets a report if a worker crashes. A test has passed only after its teardown."""

    def __init__(self, journal: Journal, step_of: Callable[[str], Step]) -> None:
        self._journal, self._step_of = journal, step_of
        self._results, self._unwritten, self._flushed_s = {}, [], 0.0

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        step = self._step_of(report.nodeid)
        if report.failed:
            self._results[step] = Result(FAILED, report.longreprtext[-4000:])
        elif report.skipped and self._results.get(step, Result(PASSED)).outcome != FAILED:
            is_skip = isinstance(report.longrepr, tuple)
            self._results[step] = Result(SKIPPED, report.longrepr[2] if is_skip else "xfail")
        elif report.when == "call":
            self._results.setdefault(step, Result(PASSED))
        if step in self._results and (report.failed or report.when == "teardown"):
            self._unwritten.append((step, self._results[step]))
            if report.failed or time.monotonic() > self._flushed_s + FLUSH_S:
                self._flush()

    def pytest_sessionfinish(self) -> None:
        self._flush()

    def _flush(self) -> None:
        results, self._unwritten, self._flushed_s = self._unwritten, [], time.monotonic()
        try:
            self._journal.append(results)
        except CheckoutError as error:
            pytest.exit(str(error))
