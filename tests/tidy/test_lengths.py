"""The length limits for functions and source files."""

from __future__ import annotations

import ast
from collections.abc import Iterator

FUNCTION_LINES_MAX = 70
FILE_LINES_MAX = 600


def functions(tree: ast.AST, prefix: str = "") -> Iterator[tuple[str, int]]:
    """Yield the qualified name and the number of lines of every function."""
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            name = prefix + node.name
            if not isinstance(node, ast.ClassDef):
                yield name, (node.end_lineno or node.lineno) - node.lineno + 1
            yield from functions(node, name + ".")
        elif not isinstance(node, ast.expr):  # An expression cannot contain a definition.
            yield from functions(node, prefix)


def test_no_function_is_longer_than_a_screen(sources) -> None:
    long = [
        f"{source.path}:{name}"
        for source in sources
        for name, lines in functions(source.tree)
        if lines > FUNCTION_LINES_MAX
    ]
    assert not long, "split these functions"


def test_no_source_file_exceeds_the_line_limit(root, files) -> None:
    lengths = {
        path: (root / path).read_bytes().count(b"\n")
        for path in files
        if path.startswith("objstore/")
        and path.endswith((".py", ".js", ".css", ".sql"))
        and "/vendor/" not in path
    }
    assert lengths
    long = {path: lines for path, lines in lengths.items() if lines > FILE_LINES_MAX}
    assert not long, "split these files by job"
