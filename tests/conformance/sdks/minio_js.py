"""The functional tests of minio-js, with the SDK from npm. `DIR/minio-js-VERSION/` must be a checkout of that tag."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.conformance.results import FAILED, PASSED, SKIPPED
from tests.conformance.sdks.case_results import case_results
from tests.conformance.sdks.python_environment import DRIVERS
from tests.conformance.sdks.suite import Server, Suite, SuiteError

VERSION = "8.0.7"
_TESTS = f"minio-js-{VERSION}/tests/functional/functional-tests.js"
_INSTALLATION = f"npm-minio-{VERSION}"
_PACKAGES = {
    "minio": VERSION,
    "chai": "4.5.0",
    "mocha": "10.8.2",
    "mocha-steps": "1.3.0",
    "split-file": "2.3.0",
    "superagent": "8.1.2",
    "uuid": "9.0.1",
}
_RANDOM = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|\S*conformance-[^/]+/suite")
"""UUIDs and the temporary directory, which appear in the titles of tests."""


def prepare(directory: Path) -> None:
    if not (directory / _TESTS).is_file():
        raise SuiteError(
            f"{directory / _TESTS} is missing. Check out github.com/minio/minio-js at the tag {VERSION}."
        )
    home, wanted = directory / _INSTALLATION, json.dumps({"dependencies": _PACKAGES})
    stamp = home / "installed"
    if not stamp.exists() or stamp.read_text() != wanted:
        home.mkdir(exist_ok=True)
        (home / "package.json").write_text(wanted)
        command = ["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--silent"]
        subprocess.run(command, cwd=home, check=True)
        stamp.write_text(wanted)


def run(directory: Path, server: Server) -> dict[str, str]:
    modules, report = directory / _INSTALLATION / "node_modules", server.scratch / "report.json"
    variables = os.environ | {
        "SERVER_ENDPOINT": server.address,
        "ACCESS_KEY": server.access_key,
        "SECRET_KEY": server.secret_key,
        "SUITE_MODULES": str(modules),
    }
    command = ["node", "--import", DRIVERS / "minio_js_imports.mjs", modules / "mocha/bin/mocha.js"]
    command += ["--exit", "--reporter", "json", "--reporter-option", f"output={report}"]
    # The exit code is the number of failures.
    subprocess.call([*command, directory / _TESTS], cwd=server.scratch, env=variables, timeout=1800)
    if not report.exists():
        raise SuiteError("mocha wrote no report")
    return case_results(SUITES[0], server, _read_report(json.loads(report.read_text())))


def _read_report(report: dict[str, list[dict]]) -> Iterator[tuple[str, str]]:
    """Yield the name and result of each test, and of each hook that failed."""
    hooks = [test for test in report["failures"] if test not in report["tests"]]
    for test in report["tests"] + hooks:
        title = _RANDOM.sub("*", test["fullTitle"].removeprefix("functional tests "))
        name = " ".join(title.split())
        if test in report["failures"]:
            print(f"{name}: {test['err'].get('message')}")  # noqa: T201 - the details of a failure
            yield name, FAILED
        else:
            yield name, SKIPPED if test in report["pending"] else PASSED


SUITES = (Suite("minio-js", VERSION, prepare, run, kms=True),)
