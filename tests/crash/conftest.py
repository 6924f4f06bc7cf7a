"""Fixtures of the crash tests."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.needs import require


@pytest.fixture(scope="session")
def recorder(tmp_path_factory):
    """The compiled library that records how a process changes and syncs files."""
    require("cc")
    source = Path(__file__).with_name("recorded_calls.c")
    path = tmp_path_factory.mktemp("calls") / "recorded_calls.so"
    command = ["cc", "-O1", "-shared", "-fPIC", "-o", str(path), str(source), "-ldl"]
    subprocess.run(command, check=True)
    return path
