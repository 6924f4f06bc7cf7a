"""The rules that decide whether a test file must run."""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from subprocess import CalledProcessError

from tools.changed_tests.changes import changed_files, changed_functions
from tools.changed_tests.graph import HARNESS, SERVER, Graph, module_names
from tools.changed_tests.records import PROCESS, Record

TEST_FILE = re.compile(r"tests/(.*/)?test_[^/]*\.py$")
AFFECTS_ALL = ("pyproject.toml", "requirements/dev.lock", "tools/changed_tests/", *HARNESS)
SERVER_CODE = ("objstore/", "tests/kit/machines/")


def reason(test: str, record: Record | None, graph: Graph, base: str, tree: str) -> str | None:
    """Return why a test file must run at the snapshot `tree`, or None."""
    if record and record.passed != record.total:
        return "failed or did not finish last time"
    try:
        changes = changed_files(record.tree if record else base, tree)
    except CalledProcessError:
        if not record:
            raise
        return "Git no longer has the snapshot to compare with"
    changes = changes | dict.fromkeys(record.edited if record else (), "A")
    if not changes or test in changes:
        return "new or changed test file" if changes else None
    scope = graph.scope(test, executed_files(record.used) if record else ())
    for path, status in changes.items():
        if path.startswith(AFFECTS_ALL) or test.startswith(path.removesuffix("conftest.py")):
            return f"configured by {path}"
        if record and (verb := _recorded_use(path, status, record, scope, tree)):
            return f"{verb} {path}"
        if not record and (_in_scope(path, scope) or (SERVER in scope and _is_server_code(path))):
            return f"no record yet, and may use {path}"
    return None


def executed_files(used: set[str]) -> set[str]:
    return {name.partition("::")[0] for name in used if "::" in name}


def _recorded_use(path: str, status: str, record: Record, scope: set[str], tree: str) -> str | None:
    used = record.used
    if path in used or (status != "M" and used & set(map(str, PurePosixPath(path).parents))):
        return "reads"
    if used & {SERVER, PROCESS} and (
        _is_server_code(path)
        or _in_scope(path, scope)
        or (PROCESS in used and not TEST_FILE.match(path))
    ):
        return "another process may use"
    if (
        status == "M"
        and path in scope
        and (names := changed_functions(record.tree, tree, path)) is not None
    ):
        return "runs a changed function of" if names & used else None
    if status == "M" and path.endswith((".md", ".py")):
        return "imports" if path in scope else None
    # No audit event reports `exists()`, or a file that a C library opens.
    return "may use" if _in_scope(path, scope) else None


def _is_server_code(path: str) -> bool:
    return path.startswith(SERVER_CODE) and not path.endswith(".md")


def _in_scope(path: str, scope: set[str]) -> bool:
    if path in scope or (
        path.endswith(".py") and any(f"missing:{name}" in scope for name in module_names(path))
    ):
        return True
    if TEST_FILE.match(path):
        return False
    file = PurePosixPath(path)
    names = {file.parent.name, f"*{file.suffix}"} | (
        set() if file.suffix == ".py" else set(file.parts)
    )
    return any(f"name:{name}" in scope for name in names - {"objstore", "tests"})
