"""The pytest plugins that CI relies on: skips fail, failures print immediately, and file times are recorded."""

from __future__ import annotations

import csv
import os
import re
import subprocess
import sys

import pytest

from tests import needs, tiers

SUITE = {
    "conftest.py": """
from dataclasses import replace
from tests.needs import NEEDS

for name in ("vault", "opentofu"):
    NEEDS[name] = replace(NEEDS[name], why_not=lambda: "removed")
""",
    "test_skips.py": """
import pytest
from tests.needs import require

@pytest.mark.system
@pytest.mark.parametrize("name", ["vault", "opentofu"])
def test_need(name):
    require(name)

@pytest.mark.skipif(True, reason="any reason")
def test_marked():
    pass

@pytest.mark.xfail
def test_expected_failure():
    assert False
""",
    "test_skipped_module.py": "import pytest\npytest.importorskip('no_such_module')",
    "test_busy.py": """
import subprocess, sys
import pytest

BUSY = "import time\\nwhile time.process_time() < 0.3: pass\\nprint(flush=True)\\ninput()"

@pytest.fixture(scope="session")
def server():
    with subprocess.Popen([sys.executable, "-c", BUSY], stdin=-1, stdout=-1) as process:
        yield process
        process.communicate(b"\\n")

def test_shared_server(server):
    server.stdout.readline()

def test_failure():
    assert "left" == "right"
""",
    "test_idle.py": "def test_idle():\n    pass",
}


@pytest.fixture
def run_pytest(tmp_path):
    """Return a function that runs pytest on `SUITE` with the project's plugins."""
    for name, text in SUITE.items():
        (tmp_path / name).write_text(text)

    def run(*arguments: str, ci: str = "") -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-v"]
        command += ["-p", "tests.tiers", "-p", "tests.reporting", *arguments]
        inherited = {name: value for name, value in os.environ.items() if "PYTEST" not in name}
        environment = inherited | {"CI": ci, "PYTHONPATH": str(needs.ROOT)}
        return subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )

    return run


def test_skips_outside_ci_pass_and_are_reported(run_pytest):
    done = run_pytest("test_skips.py", "test_skipped_module.py")
    assert done.returncode == 0, done.stdout
    assert "master keys in Vault: removed" in done.stdout


def test_skips_in_ci_fail_unless_the_prerequisite_is_optional(run_pytest):
    done = run_pytest("test_skips.py", ci="true")
    assert done.returncode == 1, done.stdout
    assert dict(re.findall(r"^test_skips.py::(\S+) ([A-Z]+)", done.stdout, re.MULTILINE)) == {
        "test_need[vault]": "FAILED",
        "test_need[opentofu]": "SKIPPED",
        "test_marked": "ERROR",
        "test_expected_failure": "FAILED",
    }


@pytest.mark.parametrize("test", ["test_skipped_module.py", "test_skips.py::test_expected_failure"])
def test_single_skip_in_ci_fails_the_run(run_pytest, test):
    done = run_pytest(test, "test_idle.py", ci="true")
    assert done.returncode != 0
    assert "CI does not allow this skip" in done.stdout


def test_system_tier_imports_only_files_with_system_tests(run_pytest, tmp_path):
    marked = "import pytest\npytestmark = pytest.mark.system\ndef test_slow(): pass"
    (tmp_path / "test_slow.py").write_text(marked)
    (tmp_path / "test_fast.py").write_text("raise ImportError")
    done = run_pytest("-m", tiers.SYSTEM_TIER)
    assert done.returncode == 0, done.stdout
    assert "test_slow PASSED" in done.stdout


def test_system_test_that_its_tier_would_miss_fails_the_fast_tier(run_pytest, tmp_path):
    hidden = "from pytest import mark as m\n@m.system\ndef test_slow(): pass"
    (tmp_path / "test_hidden.py").write_text(hidden)
    done = run_pytest("-m", "not system", "test_hidden.py", "test_idle.py")
    assert done.returncode != 0
    assert "would not collect test_hidden.py::test_slow" in done.stdout + done.stderr


def test_file_times_include_running_servers_and_failures_print_immediately(run_pytest, tmp_path):
    done = run_pytest("--file-times=out/times.tsv", "test_busy.py", "test_idle.py")
    assert done.stdout.index("assert 'left' == 'right'") < done.stdout.index("::test_idle PASSED")
    assert "slowest test files" in done.stdout
    lines = (tmp_path / "out/times.tsv").read_text().splitlines()
    rows = {row["file"]: row for row in csv.DictReader(lines, delimiter="\t")}
    assert {name: row["tests"] for name, row in rows.items()} == {
        "test_busy.py": "2",
        "test_idle.py": "1",
    }
    assert float(rows["test_busy.py"]["cpu_s"]) >= 0.2  # the server spins for 0.3 s of CPU time


@pytest.mark.parametrize("name", needs.NEEDS)
def test_check_fails_for_each_missing_prerequisite_that_is_not_optional(monkeypatch, capsys, name):
    monkeypatch.setattr(needs, "why_not", lambda asked: f"no {name}" if asked == name else "")
    if name in {
        "more-clients",
        "iceberg-java",
        "trino",
        "keycloak",
        "litestream",
        "opentofu",
        "samba",
        "arm64",
        "earlier-minios",
    }:
        needs.check()
        assert "are present" in capsys.readouterr().out
    else:
        with pytest.raises(SystemExit, match=f"no {name}"):
            needs.check()
