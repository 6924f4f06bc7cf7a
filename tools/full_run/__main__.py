"""Runs the static checks, all test tiers, s3-tests and the SDK suites, and resumes where the last run stopped.

Exit code: 0 if the chosen parts are complete, 1 if they are not, and 2 if the run could not start or continue.
"""

from __future__ import annotations

import argparse
import fcntl
import math
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.needs import OPTIONAL_IN_CI, ROOT
from tools.full_run import record
from tools.full_run.checkout import Checkout, CheckoutError
from tools.full_run.journal import EXPLAINED, FAILED, Journal, Result
from tools.full_run.parts import Commands, Tier, all_parts

Parts = Sequence[Tier | Commands]


def absolute(text: str) -> Path:
    return Path(text).expanduser().resolve()


def argument_parser(root: Path, names: list[str]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="make test-all", description=__doc__)
    add = parser.add_argument
    add("--only", nargs="+", choices=names, default=names, metavar="PART", help="%(choices)s")
    add("--status", action="store_true", help="run nothing")
    add("--minutes", type=float, default=math.inf, help="start no test or command after this time")
    add("--suites", type=absolute, metavar="DIR", help="has the SDK suites and the clone s3-tests/")
    journal = root / "results/full-run"
    add("--journal", type=absolute, default=journal, metavar="DIR", help="default: %(default)s")
    what = f"count the complete parts in another machine's {record.PARTS_PATH}"
    add("--include", nargs="+", type=absolute, default=[], metavar="FILE", help=what)
    add("--repeat-failed", metavar="CAUSE", help="repeat what failed; the record keeps the cause")
    what = "accept and record the skips for a missing prerequisite: %(choices)s"
    add("--without", nargs="+", choices=OPTIONAL_IN_CI, default=[], metavar="NAME", help=what)
    return parser


def included(parts: Parts, journal: Journal, files: Sequence[Path]) -> dict[str, Any]:
    """Return the states of the parts that other runs have completed with the same files. A failure here outranks them."""
    states = {}
    for file in files:
        recorded = record.read_parts(file, journal.checkout)
        for part in [one for one in parts if one.name in recorded]:
            steps = part.collect(journal)
            if not record.covers(recorded[part.name], steps):
                print(f"test-all: {part.name}: not included, because a page or test has changed")
            elif all(journal.result(step).outcome != FAILED for step in steps):
                states[part.name] = recorded[part.name]
    return states


def run(parts: Parts, journal: Journal, minutes: float, cause: str | None) -> None:
    deadline = time.monotonic() + 60 * minutes
    journal.checkout.verify()
    with ExitStack() as locks:
        for part in parts:
            lock = locks.enter_context((journal.directory / f"{part.name}.lock").open("a"))
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise CheckoutError(f"another run includes the part {part.name}") from None
        if cause:
            steps = [step for part in parts for step in part.steps(journal)]
            failed = [step for step in steps if journal.result(step).outcome == FAILED]
            journal.append((step, Result(EXPLAINED, cause)) for step in failed)
        for part in parts:
            if time.monotonic() < deadline and any(map(journal.is_due, part.steps(journal))):
                print(f"test-all: {part.name}", flush=True)
                part.run(journal, deadline)
    journal.load()  # Other parts may have run at the same time.


def main(
    arguments: list[str], root: Path = ROOT, parts_of: Callable[[Path], Parts] = all_parts
) -> int:
    parser = argument_parser(root, [part.name for part in parts_of(root)])
    args = parser.parse_args(arguments)
    parts = parts_of(args.suites or root)
    journal = Journal(args.journal, Checkout.read(root))
    try:
        elsewhere = included(parts, journal, args.include)
        chosen = [one for one in parts if one.name in args.only and one.name not in elsewhere]
        if not args.status:
            if not args.suites and any(isinstance(p, Commands) and p.is_suite for p in chosen):
                parser.error(
                    "set SUITES to a directory outside the repository, with a clone s3-tests/"
                )
            run(chosen, journal, args.minutes, args.repeat_failed)
    except (CheckoutError, KeyboardInterrupt) as error:
        print(f"test-all: stopped: {str(error) or 'interrupted'}", file=sys.stderr)
        return 2
    states = {
        one.name: record.summarize(journal, one.steps(journal), args.without) | {"unit": one.unit}
        for one in parts
    } | elsewhere
    if not args.status:
        record.write(journal.checkout, states, record.PARTS_PATH)
    print(f"test-all: results for commit {journal.checkout.commit[:8]}, from {journal.path}")
    print(record.report(states))
    if not args.status and all(state["is_complete"] for state in states.values()):
        record.write(journal.checkout, states)
        print(f"test-all: complete. `make release` reads the record {record.PATH}.")
    elif not args.status and any(FAILED in state["counts"] for state in states.values()):
        # A test that an earlier record lists as skipped may have failed.
        (root / record.PATH).unlink(missing_ok=True)
    return int(not all(states[name]["is_complete"] for name in args.only))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
