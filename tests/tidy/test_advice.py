"""No message or manual page advises emptying a directory whose data may exist nowhere else."""

from __future__ import annotations

import ast
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ADVICE = re.compile(
    r"(^|[:;,.] |\b(or|and|then|can|first) )(empty|wipe) (it|them|its|their|the)\b"
    r"|\b(delete|remove) (its|their|the) (data )?director",
    re.IGNORECASE,
)
PROVEN = ("objstore/backup/",)
"""A restore starts with empty directories, so they hold only a copy of the backup."""


def texts():
    for path in (ROOT / "objstore").rglob("*.py"):
        source = path.read_text()
        if not ADVICE.search(source.replace('"', ". ")):  # Parsing every file is slow.
            continue
        nodes = list(ast.walk(ast.parse(source)))
        docstrings = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and id(node) not in docstrings:
                yield path, str(node.value)
    for path in (ROOT / "docs").glob("*.md"):
        yield from ((path, line) for line in path.read_text().splitlines())


def test_advice_moves_data_aside() -> None:
    found = [(str(path.relative_to(ROOT)), text) for path, text in texts() if ADVICE.search(text)]
    assert not [one for one in found if not one[0].startswith(PROVEN)]
