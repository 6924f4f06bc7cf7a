"""The suites of pyarrow, which starts `minio` from the PATH, and of s3fs, which starts moto."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from tests.conformance.results import HERE
from tests.conformance.sdks.python_environment import PythonEnvironment
from tests.conformance.sdks.suite import Server, Suite, SuiteError

S3FS_VERSION = "2026.9.0"
PYARROW = PythonEnvironment(
    "pyarrow",
    "27.0.0",
    ("pytest", "hypothesis", "cloudpickle", "pandas", "boto3", f"s3fs=={S3FS_VERSION}"),
    has_source=False,
)
S3FS = PythonEnvironment(
    "s3fs",
    S3FS_VERSION,
    (
        "pytest",
        "pytest-asyncio",
        "moto[s3]==5.2.7",
        "flask",
        "flask-cors",
        f"--editable={HERE.parent.parent}",
    ),
)
_PYARROW_MODULES = ("test_dataset", "test_fs", "parquet")
"""In another order, two tests fail on any server."""
_MC = """#!/bin/sh
[ "$1" != --version ] || exec echo mc version RELEASE.2025-01-01
exec {} "$@"
"""
"""conda-forge's build of mc reports no release date, without which pyarrow skips its tests of restricted users."""


def run_pyarrow(directory: Path, server: Server) -> dict[str, str]:
    if not (mc := shutil.which("mc")):
        raise SuiteError("mc not found: run `make client-programs`")
    programs = server.scratch / "bin"
    programs.mkdir()
    (programs / "mc").write_text(_MC.format(shlex.quote(mc)))
    (programs / "mc").chmod(0o755)
    variables = {
        "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
        "MINIO_UPDATE": "off",
    }
    if not server.is_peer:
        install = [Path(sys.executable).with_name("objstore-node"), "install-minio", programs]
        subprocess.run(install, env=os.environ | variables, check=True)
    modules = [f"pyarrow.tests.{name}" for name in _PYARROW_MODULES]
    arguments = ("-p", "pyarrow_s3_only", "--pyargs", *modules)
    return PYARROW.pytest(directory, server, *arguments, **variables)


def run_s3fs(directory: Path, server: Server) -> dict[str, str]:
    tests = S3FS.source(directory) / "s3fs" / "tests"
    plugin = () if server.is_peer else ("-p", "kit_for_moto")
    # A few tests name no endpoint. They get that of the others, instead of AWS.
    return S3FS.pytest(directory, server, *plugin, tests, AWS_ENDPOINT_URL="http://127.0.0.1:5555")


SUITES = (
    Suite("pyarrow", PYARROW.version, PYARROW.prepare, run_pyarrow, starts_server=True),
    Suite("s3fs", S3FS.version, S3FS.prepare, run_s3fs, starts_server=True, peer="moto"),
)
