"""The committed results of a suite, and their comparison with a new run.

`results/NAME.txt` has a line for each test: its name, the peer's result and objstore's result, or `-` if it did not run.
`results/NAME.toml` has `[[reason]]` tables: a `text`, and regular expressions for test names in `patterns`.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.conformance.results import (
    PASSED,
    Reason,
    load_reasons,
    read_list,
    read_title,
    write_list,
)
from tests.conformance.sdks.suite import Suite

RESULTS = Path(__file__).parent / "results"
ABSENT = "-"


@dataclass
class Record:
    peer: dict[str, str]
    ours: dict[str, str]
    reasons: list[Reason]

    @classmethod
    def load(cls, suite: Suite) -> Self:
        """Read a suite's files. The results of another version of the suite are ignored."""
        file = RESULTS / f"{suite.name}.txt"
        rows = read_list(file) if read_title(file) == suite.title else {}
        cells = {name: row.split("\t") for name, row in rows.items()}
        peer, ours = ({n: c[i] for n, c in cells.items() if c[i] != ABSENT} for i in (0, 1))
        return cls(peer, ours, load_reasons(RESULTS / f"{suite.name}.toml"))

    def save(self, suite: Suite) -> None:
        names = self.peer | self.ours
        rows = {n: f"{self.peer.get(n, ABSENT)}\t{self.ours.get(n, ABSENT)}" for n in names}
        RESULTS.mkdir(exist_ok=True)
        write_list(RESULTS / f"{suite.name}.txt", suite.title, rows)

    def gaps(self, found: dict[str, str]) -> dict[str, str]:
        """Return the reason, or "", for each test that passed on the peer and has another result in `found`."""
        return {
            name: next((reason.text for reason in self.reasons if reason.fits(name)), "")
            for name, result in sorted(found.items())
            if result != PASSED and self.peer.get(name) == PASSED
        }

    def problems(
        self, found: dict[str, str], *, is_peer: bool = False, is_partial: bool = False
    ) -> dict[str, list[str]]:
        """Compare a run with the record. Return the affected tests for each kind of problem."""
        before = self.peer if is_peer else self.ours
        passed = {name for name, result in before.items() if result == PASSED}
        expected = passed | {name for name, result in self.peer.items() if result == PASSED}
        is_empty = not found or (not is_partial and PASSED not in found.values())
        problems = {
            "EMPTY": ["no test passed"] if is_empty else [],
            "MISSING": [] if is_partial else sorted(expected - found.keys()),
            "LOST": sorted(name for name in passed & found.keys() if found[name] != PASSED),
        }
        if not is_peer:
            problems["NOT EXPLAINED"] = [n for n, text in self.gaps(found).items() if not text]
            problems["NO PEER"] = [] if self.peer else ["run with --peer --update first"]
        return {kind: names for kind, names in problems.items() if names}
