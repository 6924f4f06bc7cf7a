"""The summary of a full run. That of a complete run is its *record*, which `make release` checks and ships."""

from __future__ import annotations

import json
import os
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from tests import needs
from tools.full_run.checkout import Checkout, CheckoutError, digest
from tools.full_run.journal import EXPLAINED, FAILED, PASSED, PENDING, SKIPPED, Journal, Step

PATH = "results/full-run.json"
PARTS_PATH = "results/full-run-parts.json"
"""The state of each part after the last run, in the form of a record. A run on another machine can include the complete ones."""
VARIABLE = "FULL_RUN_RECORD"
"""Holds the text of the record in the hosted workflow, which cannot be given a file."""


def summarize(journal: Journal, steps: Sequence[Step], without: Sequence[str]) -> dict[str, Any]:
    """Return the state of a part. `without` names the prerequisites whose tests may be skipped."""
    results = {step: journal.result(step) for step in steps}
    counts = Counter(result.outcome for result in results.values())
    skips = Counter(result.detail for result in results.values() if result.outcome == SKIPPED)
    waived = [f"{needs.SKIPPED}{needs.NEEDS[name].untested}: " for name in without]
    waived_count = sum(n for reason, n in skips.items() if any(one in reason for one in waived))
    notes = [f"SKIPPED ({n}): {reason.removeprefix('Skipped: ')}" for reason, n in skips.items()]
    for step, result in results.items():
        if result.outcome == FAILED:
            notes.append(f"FAILED: {step.name}")
        explanations = [one.detail for one in journal.history[step] if one.outcome == EXPLAINED]
        notes += [f"FAILED EARLIER: {step.name}: {cause}" for cause in explanations]
    notes += [f"next: {step.name}" for step, one in results.items() if one.outcome == PENDING][:1]
    return {
        "is_complete": counts[PASSED] + waived_count == len(results),
        "counts": dict(sorted(counts.items())),
        "commits": sorted({one.commit for one in results.values() if one.outcome == PASSED}),
        "notes": notes,
        "steps": _digest_of(steps),
    }


def _digest_of(steps: Sequence[Step]) -> str:
    return digest(sorted(map(json.dumps, steps)))


def covers(part: dict[str, Any], steps: Sequence[Step]) -> bool:
    """Return whether a recorded part ran exactly these steps, with the same pages, test modules and benchmarks."""
    return part.get("steps") == _digest_of(steps)


def read_parts(path: Path, checkout: Checkout) -> dict[str, Any]:
    """Return the complete parts in a file of another run. Raises `CheckoutError` if it is unreadable or of other source code."""
    try:
        record = json.loads(path.read_bytes())
        source = record["source"]
        parts = {name: part for name, part in record["parts"].items() if part["is_complete"]}
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise CheckoutError(f"cannot read {path} as a copy of {PARTS_PATH}: {error}") from error
    if source != checkout.source:
        raise CheckoutError(f"{path} has the results of other source code")
    return parts


def report(parts: dict[str, Any]) -> str:
    lines = []
    for name, part in parts.items():
        state = "complete" if part["is_complete"] else "INCOMPLETE"
        counts = ", ".join(f"{count} {outcome}" for outcome, count in part["counts"].items())
        commits = " ".join(commit[:8] for commit in part["commits"])
        lines.append(f"{name:<10}{state:<12}{part['unit']}: {counts}{commits and ' on '}{commits}")
        lines += [f"    {note}" for note in part["notes"]]
    return "\n".join(lines)


def write(checkout: Checkout, parts: dict[str, Any], path: str = PATH) -> None:
    record = {"source": checkout.source, "local": checkout.local, "parts": parts}
    save(record, checkout.root / path)


def save(record: dict[str, Any], path: Path) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(record, indent=2) + "\n", encoding="utf-8")


def read(root: Path) -> dict[str, Any]:
    """Return the record, or nothing if it is missing, damaged or not that of a complete run."""
    try:
        record = json.loads(os.environ.get(VARIABLE) or (root / PATH).read_bytes())
        states = {part["is_complete"] for part in record["parts"].values()}
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):
        return {}
    return record if states == {True} else {}


def problems(root: Path, record: dict[str, Any]) -> Iterator[str]:
    """Yield the reason why the record does not cover the last commit, if there is one."""
    checkout, remedy = Checkout.read(root), "run `make test-all`"
    if not record:
        place = VARIABLE if os.environ.get(VARIABLE) else PATH
        yield f"no full test run is recorded in {place}: {remedy}, or copy its record there"
    elif record.get("source") != checkout.source:
        yield f"the recorded test run is of other source code: {remedy}"
    elif record.get("local") != checkout.local:
        yield f"a page, test or benchmark changed, so the tests that use it must run again: {remedy}"
