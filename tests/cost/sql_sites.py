"""Finds the SQL statements of the catalog in the source code."""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import objstore

_PACKAGE = Path(objstore.__file__).parent
_OTHER_DATABASES = ("cluster/control/", "importer/")
_BUILDERS = {"statements.py", "packed_records.py", "partition_tables.py"}
"""The modules whose functions return SQL for other modules to execute."""
_HOLE = "\0"
_STATEMENT = re.compile(r"(SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH) |\0 INTO ")


class Site(NamedTuple):
    """A constant or a string in a function. It has several texts if it is a collection, such as one text for each batch size."""

    name: str
    path: Path
    texts: tuple[str, ...]
    is_constant: bool

    def was_executed(self, issuers: Mapping[str, set[str]]) -> bool:
        if self.is_constant:
            return any(text in issuers for text in self.texts)
        # The text is only known up to its placeholders, and can be a term of a larger statement.
        pattern = re.compile(
            ".*".join(map(re.escape, re.split(r"\0|{}", self.texts[0]))), re.DOTALL
        )
        is_for_others = self.path.name in _BUILDERS
        return any(
            (is_for_others or str(self.path) in paths) and pattern.search(text)
            for text, paths in issuers.items()
        )


def sql_sites() -> Iterator[Site]:
    """Yield each site, named as in `metadata.sqlite.statements.PUT_PART` after its constant or its function."""
    for path in sorted(_PACKAGE.rglob("*.py")):
        relative, source = path.relative_to(_PACKAGE).as_posix(), path.read_text(encoding="utf-8")
        has_sql = re.search(r"\b(SELECT|INSERT|UPDATE|DELETE FROM)\b", source)
        if has_sql and not relative.startswith(_OTHER_DATABASES):
            yield from _sites_in(path, relative[:-3].replace("/", "."), ast.parse(source))


def _sites_in(path: Path, module: str, tree: ast.Module) -> Iterator[Site]:
    values = vars(importlib.import_module(f"objstore.{module}"))
    templates = {name.id for node in ast.walk(tree) for name in _parts_of_text(node)}
    for node in tree.body:
        if not isinstance(node, ast.Assign | ast.AnnAssign):
            for name, text in _strings(node, ""):
                yield Site(f"{module}.{name}", path, (text,), is_constant=False)
        elif isinstance(target := getattr(node, "target", None) or node.targets[0], ast.Name):
            is_template = target.id in templates and target.id.startswith("_")
            if not is_template and (texts := _statements(values[target.id])):
                yield Site(f"{module}.{target.id}", path, texts, is_constant=True)


def _parts_of_text(node: ast.AST) -> list[ast.Name]:
    """Return the names from which a node builds a longer text."""
    match node:
        case ast.FormattedValue(value=part) | ast.Attribute(value=part, attr="format"):
            return [part] if isinstance(part, ast.Name) else []
    return []


def _statements(value: object) -> tuple[str, ...]:
    items = value.values() if isinstance(value, dict) else value
    found = items if isinstance(value, dict | tuple | list) else [value]
    return tuple(text for text in found if isinstance(text, str) and _STATEMENT.match(text))


def _strings(node: ast.AST, function: str) -> Iterator[tuple[str, str]]:
    match node:
        case ast.Expr(value=ast.Constant()):
            return  # A docstring.
        case ast.Constant(value=str(text)):
            pass
        case ast.JoinedStr(values=parts):
            text = "".join(one.value if isinstance(one, ast.Constant) else _HOLE for one in parts)
        case _:
            name = node.name if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) else ""
            for child in ast.iter_child_nodes(node):
                yield from _strings(child, function or name)
            return
    if _STATEMENT.match(text):
        yield function, text
