"""Snapshots of the work tree, and their differences by file and function."""

from __future__ import annotations

import ast
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

STATE = Path("results/test-changed").absolute()
Function = ast.FunctionDef | ast.AsyncFunctionDef


def git(*words: str, **environment: str) -> str:
    done = subprocess.run(
        ["git", *words], env=os.environ | environment, capture_output=True, check=True
    )
    return os.fsdecode(done.stdout).rstrip("\n\0")


def snapshot() -> str:
    """Store all files that Git does not ignore as a tree, and return its ID. The user's index does not change."""
    with tempfile.TemporaryDirectory() as directory:
        index = shutil.copy2(git("rev-parse", "--git-path", "index"), directory)
        git("add", "--all", GIT_INDEX_FILE=index)
        return git("write-tree", GIT_INDEX_FILE=index)


def base_commit() -> str:
    """Return the commit whose tests are assumed to pass: the last pushed one, or else HEAD at the first run."""
    for remote in ("@{upstream}", "origin/HEAD"):
        with suppress(subprocess.CalledProcessError):
            return git("merge-base", "HEAD", remote)
    if not (saved := STATE / "base").exists():
        STATE.mkdir(parents=True, exist_ok=True)
        saved.write_text(git("rev-parse", "HEAD"))
    return saved.read_text()


@cache
def changed_files(old: str, new: str) -> dict[str, str]:
    """Return Git's status letter by path. A renamed file is deleted (D) and added (A)."""
    fields = git("diff-tree", "-r", "-z", "--name-status", "--no-renames", old, new).split("\0")
    return dict(zip(fields[1::2], fields[::2], strict=False))


def functions(node: ast.AST, prefix: str) -> Iterator[tuple[str, Function]]:
    """Yield functions and methods with their names. A nested function is part of the outer one."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, Function):
            yield f"{prefix}::{child.name}", child
        elif isinstance(child, ast.ClassDef):
            yield from functions(child, f"{prefix}::{child.name}")


@cache
def changed_functions(old: str, new: str, path: str) -> set[str] | None:
    """Return the functions whose bodies differ, or None if anything else does, such as a constant or a signature."""
    outlines, bodies = set(), set[tuple[str, int, str]]()
    for tree in (old, new):
        try:
            module = ast.parse(git("cat-file", "blob", f"{tree}:{path}"))
        except (SyntaxError, ValueError):
            return None
        for position, (name, function) in enumerate(functions(module, path)):
            bodies ^= {(name, position, ast.dump(function))}
            function.body = function.body[:1] if ast.get_docstring(function) else []
        outlines.add(ast.dump(module))
    return {name for name, _, _ in bodies} if len(outlines) == 1 else None
