"""The first lines of Python that run on a new machine, whatever Python it has."""

from __future__ import annotations

import ast
import re
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[3] / "tools" / "bootstrap.py"


def test_an_old_python_can_read_it() -> None:
    """A SyntaxError tells nobody that their Python is too old."""
    text = SCRIPT.read_text(
        encoding="ascii"
    )  # Python 2 takes no other letters without a declaration
    tree = ast.parse(text, feature_version=(3, 4))
    newer = (ast.JoinedStr, ast.NamedExpr, ast.AnnAssign, ast.Starred, ast.AsyncFunctionDef)
    assert not [node.lineno for node in ast.walk(tree) if isinstance(node, newer)]
    assert not re.search(r"->|from __future__", text)


@pytest.mark.parametrize(
    ("newer", "arguments", "told"),
    [
        ([], [], r"install a newer one, then make PYTHON=python3\.\d+ run"),
        (["python3.12"], ["--this-python"], r"later: make PYTHON=python3\.12 run"),
    ],
)
def test_a_python_that_is_too_old_says_what_helps(monkeypatch, newer, arguments, told) -> None:
    """The person has to learn the command, not only that something is wrong."""
    import bootstrap

    monkeypatch.setattr(bootstrap, "starts", newer.__contains__)
    with pytest.raises(SystemExit, match=told):
        bootstrap.leave_old_python(["bootstrap.py", *arguments, "dev"])


def test_an_old_python_hands_over_to_a_newer_one(monkeypatch) -> None:
    """Many distributions keep an old `python3` and have a newer one beside it."""
    import bootstrap

    ran = []
    monkeypatch.setattr(bootstrap, "starts", ["python3.12", "python3.11"].__contains__)
    monkeypatch.setattr(bootstrap.os, "execvp", lambda *command: ran.append(command) or sys.exit())
    with pytest.raises(SystemExit):
        bootstrap.leave_old_python(["bootstrap.py", "dev"])
    assert ran == [("python3.12", ["python3.12", "-EsS", "bootstrap.py", "dev"])]
