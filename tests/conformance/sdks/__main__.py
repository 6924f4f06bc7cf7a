"""Runner for test suites that were written for MinIO or moto. It compares their results with the committed ones.

    make conformance-sdks SUITES=DIR [ARGS="minio-js --peer --update"]

DIR is outside the repository. It holds the suites' checkouts, whatever the runner installs for them, and the servers' logs.
Exit code: 0 if the results are as recorded or better, 1 if they are not, and 2 if a suite could not be run.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from unittest.mock import patch

from tests.conformance.page import write_page
from tests.conformance.results import HERE
from tests.conformance.sdks.namespace import (
    enable_loopback,
    isolated_environment,
    isolating_command,
)
from tests.conformance.sdks.record import Record
from tests.conformance.sdks.servers import check_minio, serving
from tests.conformance.sdks.suite import Server, Suite, SuiteError, all_suites
from tests.needs import CLIENTS_CACHE

ERRORS = (SuiteError, OSError, subprocess.SubprocessError)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    suites, add = all_suites(), parser.add_argument
    add("directory", metavar="DIR", type=lambda text: Path(text).expanduser().resolve())
    add("names", nargs="*", metavar="SUITE", help=f"default: {' '.join(suites)}")
    add("--peer", action="store_true", help="test MinIO or moto instead of objstore")
    add("--update", action="store_true", help="record the results, and generate the page")
    add("--cluster", action="store_true", help="test one node of three")
    add("--only", action="append", default=[], metavar="TEXT", help="select tests by name")
    add("--isolated", action="store_true", help=argparse.SUPPRESS)
    add("--unprepared", action="append", default=[], help=argparse.SUPPRESS)
    args = parser.parse_intermixed_args()
    if args.directory.is_relative_to(HERE.parent.parent.resolve()):
        parser.error("DIR must be outside the repository")
    if unknown := set(args.names) - suites.keys():
        parser.error(f"unknown suite {min(unknown)}; choose from {', '.join(suites)}")
    if (args.update and (args.cluster or args.only)) or (args.cluster and args.peer):
        parser.error("--update excludes --cluster and --only, and --cluster excludes --peer")
    usable = [name for name, suite in suites.items() if not (args.cluster and suite.starts_server)]
    if unusable := set(args.names) - set(usable):
        parser.error(f"{min(unusable)} starts its own server, so it cannot test a cluster")
    args.suites = [suites[name] for name in args.names or usable]
    return args


def run_suite(suite: Suite, args: argparse.Namespace) -> dict[str, str]:
    log = args.directory / f"{suite.name}.{'peer' if args.peer else 'objstore'}.log"
    with tempfile.TemporaryDirectory(prefix="conformance-") as state:
        server = Server(args.peer, Path(state, "suite"), tuple(args.only))
        server.scratch.mkdir()
        with (
            patch.dict(os.environ, HOME=str(server.scratch), TMPDIR=str(server.scratch)),
            serving(suite, server, log, cluster=args.cluster) as server,
        ):
            return suite.run(args.directory, server)


def check_suite(suite: Suite, args: argparse.Namespace) -> tuple[int, list[str]]:
    """Run a suite, and record it if requested. Return an exit code and the lines of the report."""
    if suite.name in args.unprepared:
        return 2, [
            f"{suite.title}: NOT RUN: it is not installed; see the first lines of the output"
        ]
    started = time.monotonic()
    try:
        found = run_suite(suite, args)
    except ERRORS as error:
        return 2, [f"{suite.title}: NOT RUN: {error}"]
    counts = ", ".join(f"{n} {result}" for result, n in Counter(found.values()).most_common())
    lines = [f"{suite.title}: {counts or 'no tests'} in {time.monotonic() - started:.0f} s"]
    record = Record.load(suite)
    problems = record.problems(found, is_peer=args.peer, is_partial=bool(args.only))
    lines += [f"  {kind}: {name}" for kind, names in problems.items() for name in names]
    if args.update and not problems.keys() & {"EMPTY", "MISSING"}:
        setattr(record, "peer" if args.peer else "ours", found)
        record.save(suite)
        write_page()
        problems.pop("LOST", None)
    return int(bool(problems)), lines


def main() -> int:
    args = parse_arguments()
    if args.isolated:
        enable_loopback()
        reports = [check_suite(suite, args) for suite in args.suites]
        print("", *(line for _, lines in reports for line in lines), sep="\n")
        return max((code for code, _ in reports), default=2)
    prefix = isolating_command()
    os.environ["PATH"] += f"{os.pathsep}{CLIENTS_CACHE / 'conda' / 'bin'}"  # MinIO and mc
    if args.peer and any(suite.peer == "MinIO" for suite in args.suites):
        check_minio()
    args.directory.mkdir(parents=True, exist_ok=True)
    command = [*prefix, sys.executable, "-m", __package__, "--isolated", *sys.argv[1:]]
    for suite in args.suites:
        try:
            suite.prepare(args.directory)
        except ERRORS as error:
            print(f"{suite.title}: {error}", file=sys.stderr)
            command.append(f"--unprepared={suite.name}")
    return os.execvpe(command[0], command, isolated_environment())


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ERRORS as error:
        print(f"conformance-sdks: {error}", file=sys.stderr)
        sys.exit(2)
