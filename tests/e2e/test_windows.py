"""The test kit and the throwaway server on Windows, as far as Wine is Windows."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.needs import ROOT, require
from tests.tiers import extended

pytestmark = [pytest.mark.system(long=True), pytest.mark.timeout(3600)]


@pytest.mark.parametrize("path", ["tests/e2e/windows_smoke.py", extended("tests/unit/testing")])
def test_tests_pass_under_wine(path):
    require("wine")
    command = [sys.executable, "tools/wine.py", "python", "-m", "pytest", "-p", "no:cacheprovider"]
    command += ["-m", "not system", path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, errors="replace", check=False)
    (ROOT / "results").mkdir(exist_ok=True)
    # It names the skipped tests.
    (ROOT / f"results/wine-{Path(path).stem}.txt").write_text(done.stdout, encoding="utf-8")
    assert done.returncode == 0, done.stdout + done.stderr
    assert " passed" in done.stdout
