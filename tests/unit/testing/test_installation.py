"""The choice of the installation that runs a test server."""

from __future__ import annotations

import re
import subprocess
import sys
import sysconfig
import tomllib
import venv
from pathlib import Path

import pytest

from objstore import __version__
from objstore.config.sources import load_settings
from objstore.testing import S3Server, ServerFailed, installation
from objstore.testing.installation import VARIABLE, default_installation, find_installation

ROOT = Path(__file__).resolve().parents[3]
IMPORTS = """
import importlib, pkgutil, sys, pytest
before = {*sys.modules}
import objstore.testing as kit
for module in pkgutil.iter_modules(kit.__path__, "objstore.testing."):
    importlib.import_module(module.name)
own = ("objstore.testing", "objstore.operating_system.machine")
new = {name for name in sys.modules.keys() - before - {"objstore", "objstore.operating_system"} if not name.startswith(own)}
print(*(name for name in new if name.partition(".")[0] not in {*sys.stdlib_module_names, "__mp_main__"}))
"""


def environment_with(folder, version=None, *entries):
    """Return a virtual environment with an empty package objstore of this version."""
    venv.create(folder)
    site = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    for entry in ("__init__.py", *entries) if version else ():
        (path := site / "objstore" / entry).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"__version__ = {version!r}", encoding="utf-8")
    return folder


def test_the_side_of_the_tests_imports_only_the_standard_library():
    command = [sys.executable, "-c", IMPORTS]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout.split() == []


def test_the_libraries_that_it_looks_for_are_dependencies_everywhere():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    names = {re.match(r"[\w-]+", line)[0].replace("-", "_") for line in project["dependencies"]}
    assert {*installation._LIBRARIES} <= names


def test_the_argument_precedes_the_variable_and_that_the_default(monkeypatch):
    monkeypatch.delenv(VARIABLE, raising=False)
    with default_installation("from-the-option"):
        with pytest.raises(ServerFailed, match="from-the-option: it does not exist"):
            S3Server()
        monkeypatch.setenv(VARIABLE, "from-the-variable")
        with pytest.raises(ServerFailed, match="from-the-variable: it does not exist"):
            S3Server()
        assert not find_installation(sys.executable).is_own
    monkeypatch.delenv(VARIABLE)
    assert find_installation().is_own


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ((), "No module named 'objstore'"),
        (("0.4.0",), f"it has objstore 0.4.0, but this test kit is {__version__}"),
        ((__version__,), "an earlier build"),
        ((__version__, "testing/installation.py"), "has only the test kit"),
        (
            (__version__, "testing/installation.py", "server/a.py"),
            "lacks the server's dependencies",
        ),
    ],
)
def test_an_unusable_environment_is_reported_with_the_next_step(tmp_path, content, cause):
    with pytest.raises(ServerFailed, match=re.escape(cause)) as caught:
        S3Server(installation=environment_with(tmp_path, *content))
    assert f"Install objstore {__version__} with its dependencies" in str(caught.value)


@pytest.mark.parametrize(
    ("command", "python"),
    [
        (b"#!/opt/tools/bin/python3.13 -E\nimport sys\n", "/opt/tools/bin/python3.13"),
        (b'MZ\0#!"C:\\Users\\A B\\Scripts\\python.exe"\r\nPK', r"C:\Users\A B\Scripts\python.exe"),
        ("MZ\0PK\0D:\\é\\Scripts\\python.exe\0UVSC".encode(), r"D:\é\Scripts\python.exe"),
    ],
)
def test_a_command_names_its_interpreter(tmp_path, command, python):
    (path := tmp_path / "objstore-node").write_bytes(command)
    assert installation._interpreters_named_in(path) == [Path(python)]


def test_a_command_of_another_kind_is_reported(tmp_path):
    (path := tmp_path / "objstore-node").write_bytes(b"#!/bin/sh\n" + bytes(range(256)))
    with pytest.raises(ServerFailed, match="its Python interpreter was not found"):
        find_installation(path)


def test_the_variable_is_not_mistaken_for_a_misspelled_setting():
    assert load_settings(flags={}, environ={VARIABLE: "elsewhere"}) == load_settings(
        flags={}, environ={}
    )
