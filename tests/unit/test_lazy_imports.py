"""Modules that a running server still has to load."""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import objstore
from objstore.lazy_imports import LAZY_IMPORTS

SERVING = ("api", "metadata", "model", "policy", "replication", "s3", "service", "storage")
AT_THE_START = {"cffi"}
"""Imported while the directories are opened, where they are needed at all."""


def late_imports(tree: ast.AST) -> Iterator[str]:
    """Yield what functions import from other projects."""
    for function in ast.walk(tree):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for node in ast.walk(function):
                if isinstance(node, ast.Import):
                    yield from (alias.name for alias in node.names)
                elif isinstance(node, ast.ImportFrom) and node.module:
                    yield node.module


def test_nothing_is_left_to_load_when_an_upgrade_replaces_the_files():
    """New access keys and sessions were refused with 500 until the server was started again."""
    root = Path(objstore.__file__).parent
    files = (path for floor in SERVING for path in (root / floor).rglob("*.py"))
    found = {name for path in files for name in late_imports(ast.parse(path.read_text()))}
    late = {name for name in found if not name.startswith("objstore")} - AT_THE_START
    program = (
        "import sys; from objstore.lazy_imports import preload_lazy_imports; "
        "preload_lazy_imports(); print(*sys.modules)"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )
    loaded = set(done.stdout.split())
    assert late
    assert late - loaded - {"awscrt"} == set()
    assert set(LAZY_IMPORTS) <= loaded


def test_two_threads_never_import_a_late_module_at_once():
    """The first scrape after a start was answered with 500 when it met the thread that loads these modules."""
    packages = {name.partition(".")[0] for name in LAZY_IMPORTS}
    held, found = set(), set()
    for path in Path(objstore.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.With) and ast.unparse(node.items[0]).startswith("importing("):
                held.update(late_import_lines(path, node, packages))
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                found.update(late_import_lines(path, node, packages))
    assert found
    assert found <= held


def late_import_lines(path, tree, packages):
    """Yield where below `tree` a late module is imported."""
    for node in ast.walk(tree):
        names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
        names += [node.module or ""] if isinstance(node, ast.ImportFrom) else []
        if packages & {name.partition(".")[0] for name in names}:
            yield path.name, node.lineno
