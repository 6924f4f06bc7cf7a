"""The functional tests of minio-py and minio-go, which share the variables and the log format of MinIO's Mint."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

from tests.conformance.results import FAILED, PASSED, SKIPPED
from tests.conformance.sdks.python_environment import DRIVERS, PythonEnvironment
from tests.conformance.sdks.suite import Server, Suite, SuiteError

MINIO_PY = PythonEnvironment("minio", "7.2.20")
GO_VERSION = "7.4.1"
GO_PROGRAM = f"minio-go-{GO_VERSION}"
_RESULTS = {"PASS": PASSED, "NA": SKIPPED, "FAIL": FAILED}
"""From best to worst. A test can log several results, and the worst one counts."""


def run_program(server: Server, *command: str | Path) -> dict[str, str]:
    variables = os.environ | {
        "SERVER_ENDPOINT": server.address,
        "ACCESS_KEY": server.access_key,
        "SECRET_KEY": server.secret_key,
        "SSL_CERT_FILE": str(server.authority),
        "MINT_MODE": "full",
        **dict.fromkeys(("ENABLE_HTTPS", "ENABLE_KMS", "RUN_ON_FAIL"), "1"),
    }
    statuses: dict[str, str] = {}
    with subprocess.Popen(
        command, cwd=server.scratch, env=variables, stdout=subprocess.PIPE, text=True
    ) as process:
        for line in process.stdout:
            entry = json.loads(line) if line.startswith("{") else {}
            if entry.get("status") != "PASS":
                print(line, end="", flush=True)  # noqa: T201 - the details of a failure
            if "status" in entry:
                name = entry["name"].partition(":")[2].strip()
                both = (entry["status"], statuses.get(name, "PASS"))
                statuses[name] = max(both, key=list(_RESULTS).index)
    if process.returncode:
        raise SuiteError(f"the suite exited with code {process.returncode}")
    return {name: _RESULTS[status] for name, status in statuses.items()}


def run_python(directory: Path, server: Server) -> dict[str, str]:
    tests = MINIO_PY.source(directory) / "tests" / "functional" / "tests.py"
    driver = DRIVERS / "minio_py_driver.py"
    return run_program(server, MINIO_PY.python(directory), driver, tests, *server.only)


def prepare_go(directory: Path) -> None:
    """Compile the tests, which are part of the released module."""
    if not (directory / GO_PROGRAM).exists():
        download = ["go", "mod", "download", "-json", f"github.com/minio/minio-go/v7@v{GO_VERSION}"]
        module = json.loads(subprocess.check_output(download, cwd=directory))["Dir"]
        build = ["go", "build", "-o", directory / GO_PROGRAM, "functional_tests.go"]
        subprocess.run(build, cwd=module, check=True)


def run_go(directory: Path, server: Server) -> dict[str, str]:
    return run_program(server, directory / GO_PROGRAM)


SUITES = (
    Suite("minio-go", GO_VERSION, prepare_go, run_go, tls=True, kms=True),
    Suite("minio-py", MINIO_PY.version, MINIO_PY.prepare, run_python, tls=True),
)
