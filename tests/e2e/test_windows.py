"""The test kit and the throwaway server on Windows, as far as Wine is Windows."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.needs import ROOT, require
from tests.tiers import extended

pytestmark = [pytest.mark.system(long=True), pytest.mark.timeout(3600)]


@pytest.mark.parametrize(
    ("path", "limit_s"), [("tests/e2e/windows_smoke.py", 900), extended("tests/unit/testing", 3400)]
)
def test_tests_pass_under_wine(path, limit_s):
    """The limit only catches hangs. It ends the run in time to show which test hung."""
    require("wine")
    command = ["timeout", "--verbose", str(limit_s), sys.executable, "tools/wine.py", "python"]
    command += ["-m", "pytest", "-v", "-p", "no:cacheprovider", "-m", "not system", path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, errors="replace", check=False)
    (ROOT / "results").mkdir(exist_ok=True)
    # It names the skipped tests.
    (ROOT / f"results/wine-{Path(path).stem}.txt").write_text(done.stdout, encoding="utf-8")
    assert done.returncode == 0, done.stdout + done.stderr
    assert " passed" in done.stdout


def test_a_run_fails_and_leaves_no_process_if_the_wineserver_crashes():
    require("wine")
    script = "import os, time; print(os.environ['WINEPREFIX'], flush=True); time.sleep(3600)"
    command = [sys.executable, "tools/wine.py", "python", "-c", script]
    with subprocess.Popen(command, cwd=ROOT, stdout=PIPE, stderr=PIPE, text=True) as run:
        prefix = run.stdout.readline().strip()
        assert prefix, run.stderr.read()
        subprocess.run(["wineserver", "-k9"], env=os.environ | {"WINEPREFIX": prefix}, check=True)
        _, errors = run.communicate()  # It returns when no process holds the pipes.
    assert run.returncode == 1
    assert "the wineserver has crashed" in errors
