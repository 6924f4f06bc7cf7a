"""The results for one version of the source, as an append-only file of JSON lines.

A part's *plan* lists its steps, so a step without a result is known to be pending.
"""

from __future__ import annotations

import fcntl
import json
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tools.full_run.checkout import Checkout

PASSED, FAILED, SKIPPED, PENDING = "passed", "failed", "skipped", "pending"
EXPLAINED = "explained"
"""Follows a failure, and lets the step run again."""


class Step(NamedTuple):
    """A test or a command."""

    part: str
    name: str
    inputs: str = ""
    """The digest of the local files that the step uses."""


class Result(NamedTuple):
    """One outcome of a step. `detail` is the error, or the reason for a skip or a repetition."""

    outcome: str
    detail: str = ""
    commit: str = ""


class Journal:
    """All results of each step, of which the last one counts."""

    def __init__(self, directory: Path, checkout: Checkout, size: int | None = None) -> None:
        """`size` limits how many bytes are read, so that all pytest workers select the same tests."""
        self.checkout = checkout
        self.directory = directory / checkout.source
        self.directory.mkdir(parents=True, exist_ok=True)
        self.path = self.directory / "results.jsonl"
        self.path.touch()
        self.history: defaultdict[Step, list[Result]] = defaultdict(list)
        self.load(size)

    def load(self, size: int | None = None) -> None:
        self.history.clear()
        for line in self.path.read_bytes()[:size].splitlines():
            with suppress(ValueError):  # A killed run may leave half a line.
                step, result = json.loads(line)
                self.history[Step(*step)].append(Result(*result))

    def append(self, results: Iterable[tuple[Step, Result]]) -> None:
        """Record results. Raises `CheckoutError` if they may come from other files."""
        self.checkout.verify()
        with self.path.open("a", encoding="utf-8") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            for step, result in results:
                self.history[step].append(result._replace(commit=self.checkout.commit))
                file.write("\n" + json.dumps([step, self.history[step][-1]]))

    def result(self, step: Step) -> Result:
        history = self.history.get(step)
        return history[-1] if history and history[-1].outcome != EXPLAINED else Result(PENDING)

    def is_due(self, step: Step) -> bool:
        return self.result(step).outcome in {PENDING, SKIPPED}

    def plan(self, part: str) -> list[Step]:
        """Return the collected tests of a part, or nothing if it has not started."""
        path = self._plan_path(part)
        return [Step(*row) for row in json.loads(path.read_bytes())] if path.exists() else []

    def save_plan(self, part: str, steps: list[Step]) -> None:
        self.checkout.verify()
        (new := self.directory / f"{part}.new").write_text(json.dumps(steps), encoding="utf-8")
        new.replace(self._plan_path(part))

    def _plan_path(self, part: str) -> Path:
        return self.directory / f"{part}.{self.checkout.local}.json"
