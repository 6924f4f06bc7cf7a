"""The pytest plugin of `make test-changed`. Load it in the repository's root with `-p tools.changed_tests.plugin`.

It selects whole test files. One with a record is compared with the work tree of its last run, and any other with the base commit.
Each marker expression has its own records. They do not cover environment variables, files that Git ignores, installed programs,
or results that one test file leaves for another in a cache without a decorator.
"""

from __future__ import annotations

import os
import time
from collections import Counter, defaultdict
from collections.abc import Generator
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, TypedDict
from urllib.parse import quote_plus

import pytest

from tools.changed_tests.changes import STATE, base_commit, git, snapshot
from tools.changed_tests.graph import Graph
from tools.changed_tests.records import Record
from tools.changed_tests.selection import TEST_FILE, reason
from tools.changed_tests.tracing import Tracer

REASONS_SHOWN = 6
TRACER = Tracer()  # It must start before other plugins and conftest.py import the product.


class Plan(TypedDict):
    """What the main process tells the workers."""

    started_ns: int
    tree: str
    files: list[str]
    selected: dict[str, str]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--list", action="store_true", help="list the affected test files, and run nothing"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    if config.option.help:
        return None
    if worker := getattr(config, "workerinput", None):
        plan = worker["changed_tests"]
    else:
        TRACER.coverage.stop()
        plan = _select(config)
        if config.option.list or not plan["selected"]:
            return 0
        TRACER.coverage.start()
    config.add_cleanup(TRACER.coverage.stop)
    config.pluginmanager.register(Run(config, plan, worker["workerid"] if worker else "main"))
    return None


def _directory(config: pytest.Config, test: str) -> Path:
    return STATE / quote_plus(config.option.markexpr or "all") / test


def _select(config: pytest.Config) -> Plan:
    started_ns, base, tree = time.time_ns(), base_commit(), snapshot()
    files = git("ls-tree", "-r", "-z", "--name-only", tree).split("\0")
    wanted, ignored = (
        tuple(f"{Path(word.partition('::')[0]).resolve()}/" for word in words)
        for words in (config.args, config.option.ignore or ())
    )
    if missing := [path for path in wanted if not Path(path).exists()]:
        raise pytest.UsageError(f"file or directory not found: {missing[0].rstrip('/')}")
    paths = {test: f"{config.rootpath}/{test}/" for test in files if TEST_FILE.match(test)}
    tests = [
        test
        for test, path in paths.items()
        if path.startswith(wanted) and not path.startswith(ignored)
    ]
    graph, selected = Graph(config.rootpath, files), {}
    for test in tests:
        if paths[test] in wanted:
            selected[test] = "named on the command line"
        elif why := reason(test, Record.load(_directory(config, test)), graph, base, tree):
            selected[test] = why
    print(
        f"Selected {len(selected)} of {len(tests)} test files, by the changes since their last run or else since {base[:8]}."
    )
    counts = Counter(selected.values()).most_common()
    lines = [f"{count:5}  {why}" for why, count in counts[:REASONS_SHOWN]]
    if others := sum(count for _, count in counts[REASONS_SHOWN:]):
        lines.append(f"{others:5}  other reasons, which --list shows")
    if config.option.list:
        lines = [f"{test}: {why}" for test, why in selected.items()]
    print("\n".join(lines) or "Nothing to run: no change affects these tests.")
    print("This does not replace `make test` or CI.")
    return Plan(started_ns=started_ns, tree=tree, files=files, selected=selected)


class Run:
    """Collects only the selected files, and records them in the process that runs them."""

    def __init__(self, config: pytest.Config, plan: Plan, worker: str) -> None:
        self._config, self._plan, self._worker = config, plan, worker
        self._graph = Graph(config.rootpath, plan["files"])
        self._tests = {config.rootpath / test: test for test in plan["selected"]}
        self._directories = {parent for path in self._tests for parent in path.parents}
        self._records = {test: Record(plan["tree"]) for test in plan["selected"]}
        self._contexts: defaultdict[str, set[str]] = defaultdict(set)
        self._collected: set[str] = set()
        self._failed: set[str] = set()
        self._current: str | None = None

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput["changed_tests"] = self._plan

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return (
            None if collection_path in self._tests or collection_path in self._directories else True
        )

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(
        self, collector: pytest.Collector
    ) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        test = self._tests.get(collector.path)
        with TRACER.context(f"collect {test}"):
            report = yield
        if test:
            self._collected.add(test)
            if report.failed:
                self._failed.add(test)
                self._save(test)
        return report

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        filters = ("keyword", "deselect", "lf", "stepwise", "collectonly", "setuponly")
        if any(self._config.getoption(name, None) for name in filters) or "::" in "".join(
            self._config.args
        ):
            return  # Without a total, no record becomes complete.
        totals = Counter(self._tests.get(item.path) for item in session.items)
        for test in self._collected - self._failed:
            self._records[test].total = totals[test]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self) -> None:
        """Record the files without tests in this tier. This hook does not run after an interrupted collection."""
        if self._worker in {"main", "gw0"}:
            self._finish(*(test for test, record in self._records.items() if record.total == 0))

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(
        self, fixturedef: pytest.FixtureDef[object]
    ) -> Generator[None, object, object]:
        is_shared = fixturedef.scope in {"session", "package"}
        with TRACER.context(fixturedef.argname) if is_shared else nullcontext():
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Generator[None, object, object]:
        if not (test := self._tests.get(item.path)):
            return (yield)
        if test != self._current:
            self._current = test
            self._save(test)  # Incomplete, in case the process dies.
            TRACER.switch(test)
        request = getattr(
            item, "_request", None
        )  # It also knows the fixtures of `getfixturevalue`.
        result = yield
        self._contexts[test].update(request.fixturenames if request else ())
        self._records[test].passed += test not in self._failed
        if nextitem is None or nextitem.path != item.path:
            self._finish(test)
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and self._current:
            self._failed.add(self._current)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._worker == "main":
            print("\nNothing to run: the selected files have no tests that match the options.")
            session.exitstatus = pytest.ExitCode.OK

    def _finish(self, *tests: str) -> None:
        edited = set(filter(self._is_edited, self._plan["files"]))
        TRACER.read_contexts(self._graph)
        for test in tests:
            record, contexts = self._records[test], {test, f"collect {test}", *self._contexts[test]}
            record.used, record.edited = TRACER.used_by(test, contexts, self._graph), edited
            self._save(test)

    def _is_edited(self, path: str) -> bool:
        with suppress(OSError):
            return (
                os.lstat(f"{self._config.rootpath}/{path}").st_ctime_ns > self._plan["started_ns"]
            )
        return True

    def _save(self, test: str) -> None:
        self._records[test].save(
            _directory(self._config, test), self._plan["started_ns"], self._worker
        )
