"""`make test-changed` on a small project. A test file that it wrongly omits would hide a failure until CI."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tidy.conftest import project_files
from tools.changed_tests.changes import snapshot
from tools.changed_tests.graph import SERVER, Graph
from tools.changed_tests.records import Record
from tools.changed_tests.selection import reason

ROOT = Path(__file__).parents[3]
SIZES = """
from functools import cache
from pathlib import Path
LIMIT = 10
def build():
    return 20
TABLE = build()
def called():
    return 30
def compute():
    return 40
@cache
def cached():
    return compute(), Path("sample.md").read_text()
def prepare():
    return 50
"""
CONFTEST = """
import subprocess, sys, pytest
from objstore.sizes import prepare
@pytest.fixture(scope="session")
def http_server():
    subprocess.run([sys.executable, "-Sm", "objstore.server"], check=True)
    return prepare()
@pytest.fixture
def server(request):
    return request.getfixturevalue(f"{'http'}_server")
"""
USES_SIZES = "from objstore import sizes\ndef test():\n    assert sizes."
FILES = {
    ".gitignore": "results\n__pycache__\n",
    "pyproject.toml": "[tool.pytest.ini_options]\nfilterwarnings = ['error']\ntestpaths = ['tests']\n",
    "docs/page.md": "text",
    "sample.md": "text",
    "objstore/__init__.py": "",
    "objstore/server.py": "PORT = 60",
    "objstore/sizes.py": SIZES,
    "tests/conftest.py": CONFTEST,
    "tests/test_cache1.py": USES_SIZES + "cached()",
    "tests/test_cache2.py": USES_SIZES + "cached()",
    "tests/test_call.py": USES_SIZES + "called()\ndef test_other():\n    pass",
    "tests/test_empty.py": "",
    "tests/test_page.py": 'from pathlib import Path\ndef test():\n    assert [p.read_text() for p in Path("docs").glob("*")]',
    "tests/test_server1.py": "def test(server):\n    pass",
    "tests/test_server2.py": "def test(server):\n    pass",
}
SERVERS = {"server1", "server2"}
CACHES = {"cache1", "cache2"}
IMPORTERS = SERVERS | CACHES | {"call"}
ALL = IMPORTERS | {"empty", "page"}


def run(project, *arguments, code=0):
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tools.changed_tests.plugin", *arguments],
        cwd=project,
        env={
            "PATH": os.environ["PATH"],
            "PYTHONPATH": f"{project}:{ROOT}",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def selected(records="results/test-changed/all"):
    files, tree = list(map(str, Path().rglob("*.py"))), snapshot()
    graph = Graph(Path.cwd(), files)
    return {
        test.stem.removeprefix("test_")
        for test in Path("tests").glob("test_*.py")
        if reason(str(test), Record.load(records / test), graph, "HEAD", tree)
    }


def edit(path, old, new):
    Path(path).write_text(FILES.get(path, "").replace(old, new, 1))


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    root = tmp_path_factory.mktemp("project")
    for path, text in FILES.items():
        (root / path).parent.mkdir(exist_ok=True)
        (root / path).write_text(text)
    for command in (
        "init -q",
        "add .",
        "-c user.name=a -c user.email=a@example.com commit -qm Start",
    ):
        subprocess.run(
            ["git", *command.split()], cwd=root, env={"PATH": os.environ["PATH"]}, check=True
        )
    assert "Nothing to run" in run(root)
    run(root, *(path for path in FILES if "/test_" in path))
    return root


@pytest.fixture
def project(recorded, tmp_path, monkeypatch):
    for name in ("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"):  # set in Git hooks
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(
        shutil.copytree(recorded, tmp_path / "project", ignore=shutil.ignore_patterns("*.pyc"))
    )
    return Path.cwd()


@pytest.mark.parametrize(
    ("path", "old", "expected"),
    [
        pytest.param("objstore/sizes.py", "10", IMPORTERS, id="constant"),
        pytest.param("objstore/sizes.py", "20", IMPORTERS, id="import-time"),
        pytest.param("objstore/sizes.py", "30", SERVERS | {"call"}, id="function"),
        pytest.param("objstore/sizes.py", "40", IMPORTERS, id="cached-function"),
        pytest.param("objstore/sizes.py", "50", SERVERS, id="shared-fixture"),
        pytest.param("objstore/server.py", "60", SERVERS, id="server-only"),
        pytest.param("sample.md", "text", IMPORTERS, id="cached-read"),
        pytest.param("docs/page.md", "text", {"page"}, id="page"),
        pytest.param("docs/new.md", "", {"page"}, id="new-page"),
        pytest.param("unused.md", "", set(), id="unused"),
        pytest.param("tests/test_new.py", "", {"new"}, id="new-test"),
        pytest.param("tests/conftest.py", "True", ALL, id="conftest"),
        pytest.param("pyproject.toml", "error", ALL, id="settings"),
    ],
)
def test_selects_the_affected_files_with_and_without_records(project, path, old, expected):
    edit(path, old, "1")
    assert selected() == expected
    assert selected("no-records") == (IMPORTERS if "sizes" in path else expected)


def test_in_this_project_a_pure_test_does_not_depend_on_the_server():
    """One wrong edge from the root conftest.py would select every test for every change."""
    graph = Graph(ROOT, project_files())
    pure = graph.scope("tests/unit/policy/test_patterns.py")
    assert "objstore/policy/patterns.py" in pure
    assert not pure & {SERVER, "objstore/server/node.py", "name:docs"}
    assert SERVER in graph.scope("tests/e2e/test_boto3_objects.py")


def test_renaming_a_module_selects_its_importers(project):
    Path("objstore/sizes.py").rename("objstore/amounts.py")
    assert selected() == selected("no-records") == IMPORTERS


def test_a_failed_file_stays_selected_until_all_its_tests_pass(project):
    edit("tests/test_call.py", "assert", "assert not")
    assert "1 failed, 1 passed" in run(project, code=1)
    edit("tests/test_call.py", "", "")
    run(project, "-k", "other")
    assert selected() == {"call"}
    assert "2 passed" in run(project, "-p", "xdist", "-n", "2")
    assert selected() == set()


def test_an_interrupted_run_keeps_only_the_finished_files(project):
    edit("objstore/sizes.py", "10", "1")
    edit("tests/test_call.py", "pass", "raise KeyboardInterrupt")
    run(project, code=2)
    assert selected() == IMPORTERS - CACHES


def test_a_file_that_cannot_be_imported_stays_selected(project):
    edit("tests/test_empty.py", "", "import absent")
    run(project, code=2)
    assert selected() == {"empty"}


def test_a_selection_without_tests_succeeds(project):
    edit("tests/test_empty.py", "", "pass")
    assert "Nothing to run" in run(project)
    assert selected() == set()
