"""The parts of the full run, and how each runs its steps."""

from __future__ import annotations

import json
import math
import os
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from tests.conformance.sdks.suite import all_suites
from tests.tiers import SYSTEM_TIER
from tools.full_run.journal import FAILED, PASSED, Journal, Result, Step
from tools.temporary_directory import temporary_directory

S3_TESTS_SLICES = 16


def call(command: list[str], root: Path, **variables: str) -> int:
    """Run a command without the variables that select tests, shorten them or turn skips into failures."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name not in {"CI", "ARGS", "MAKEFLAGS", "PYTEST_ADDOPTS", "LONG_TESTS"}
        and (name.startswith("OBJSTORE_ETCD") or not name.startswith("OBJSTORE_"))
    }
    with subprocess.Popen(command, cwd=root, env=inherited | variables) as process:
        try:
            return process.wait()
        except KeyboardInterrupt:
            process.wait()  # It got Ctrl-C too, and now stops its servers.
            raise


@dataclass
class Tier:
    """Tests of this repository. Each is a step."""

    name: str
    markers: str
    options: list[str]
    variables: dict[str, str] = field(default_factory=dict)
    unit: str = "tests"

    def steps(self, journal: Journal) -> list[Step]:
        return journal.plan(self.name) or [Step(self.name, "the collection of the tests")]

    def collect(self, journal: Journal) -> list[Step]:
        """Return the steps without running one, even if the part has not started."""
        if not journal.plan(self.name):
            self.run(journal, math.inf, "--collect-only", "-qq")
        return self.steps(journal)

    def run(self, journal: Journal, deadline: float, *options: str) -> None:
        checkout, size = journal.checkout, journal.path.stat().st_size
        state = json.dumps(
            [self.name, str(journal.directory.parent), checkout.commit, size, deadline]
        )
        command = [sys.executable, "-m", "pytest", "-m", self.markers, *self.options, *options]
        command += ["-p", "tools.full_run.plugin", f"--full-run={state}"]
        call(command, checkout.root, **self.variables)
        checkout.verify()
        journal.load()


@dataclass
class Commands:
    """Commands that take a few minutes at most. Each is a step."""

    name: str
    commands: dict[str, list[str]]
    is_suite: bool = True
    """Another project's suite needs `--suites`, and uses no local file."""
    unit: str = "commands"
    """What the counts in the record refer to."""

    def steps(self, journal: Journal) -> list[Step]:
        inputs = "" if self.is_suite else journal.checkout.local
        return [Step(self.name, name, inputs) for name in self.commands]

    collect = steps

    def run(self, journal: Journal, deadline: float) -> None:
        for step in filter(journal.is_due, self.steps(journal)):
            if time.monotonic() > deadline:
                return
            print(f"test-all: {self.name}: {step.name}", flush=True)
            code = call(self.commands[step.name], journal.checkout.root)
            result = Result(FAILED, f"exit code {code}") if code else Result(PASSED)
            journal.append([(step, result)])


def all_parts(suites: Path) -> list[Tier | Commands]:
    def tier(name: str, markers: str, **variables: str) -> Tier:
        options = ["-nauto", "--dist=worksteal", "--ignore=tests/tidy"]
        options.append(f"--file-times=results/times/test-all-{name}.tsv")
        return Tier(name, markers, options, variables)

    def runner(module: str, *arguments: object) -> list[str]:
        return [sys.executable, "-m", f"tests.conformance.{module}", *map(str, arguments)]

    slices = [f"{number + 1}/{S3_TESTS_SLICES}" for number in range(S3_TESTS_SLICES)]
    clone = suites / "s3-tests"
    return [
        Commands(
            "static", {name: ["make", name] for name in ("gates", "docs-site")}, is_suite=False
        ),
        tier("fast", "not system", TMPDIR=temporary_directory()),
        tier("system", SYSTEM_TIER),
        tier("extended", "extended"),
        Commands(
            "s3-tests",
            {one: runner("run_s3_tests", clone, "--slice", one) for one in slices},
            unit="slices",
        ),
        Commands(
            "sdks", {name: runner("sdks", suites, name) for name in all_suites()}, unit="suites"
        ),
    ]
