"""Every control store key that the source uses is declared in `objstore/cluster/control/keys.py`.

The check follows a key back to its first literal, through imported constants and the assignments and functions of its module.
"""

from __future__ import annotations

import ast
import importlib
import re
from collections import defaultdict

import pytest

from objstore.cluster.control.keys import IN_BACKUP, declaration_of

STORE = r"(control|mirror|patient|retrying)"
ACCESS = re.compile(rf".*({STORE}\.(get|list|put|delete|watch)|source\.put)")


def definitions_in(tree):
    """Return the expressions that each variable or attribute is assigned, and that each function returns."""
    found = defaultdict(list)
    for node in ast.walk(tree):
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                for target, value in zip(targets, values, strict=False):
                    found[name_of(target)].append(value)
            case ast.Assign([ast.Tuple(targets)], value) | ast.Assign(targets, value):
                for target in targets:
                    found[name_of(target)].append(value)
            case ast.AnnAssign(target, _, value) | ast.NamedExpr(target, value):
                found[name_of(target)].append(value)
            case ast.FunctionDef(name):
                found[name] += [one.value for one in ast.walk(node) if isinstance(one, ast.Return)]
    return found


def name_of(node):
    return ast.unparse(node).rpartition(".")[2]


def literals(node, definitions, namespace):
    """Return the texts with which an expression can start. It consumes the definitions, so that cycles end."""
    parts = []
    match node:
        case ast.Constant(str(text)):
            return {text}
        case ast.Name(name) if isinstance(namespace.get(name), str):
            return {namespace[name]}
        case ast.Name(name) | ast.Attribute(_, name):
            parts = definitions.pop(name, [])
        case (
            ast.JoinedStr([first, *_])
            | ast.FormattedValue(first)
            | ast.BinOp(first)
            | ast.Call(first)
        ):
            parts = [first]
        case ast.IfExp(_, one, other):
            parts = [one, other]
        case ast.Tuple(items):
            parts = items
    return {text for part in parts for text in literals(part, definitions, namespace)}


def keys_in(tree, namespace):
    """Yield the keys of the calls on a store, and the paths that are passed to a function together with a store."""
    definitions = definitions_in(tree)
    for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
        for before, argument in zip([call.func, *call.args], call.args, strict=False):
            is_access = ACCESS.fullmatch(text := ast.unparse(before))
            if is_access or re.search(f"{STORE}$", text):
                found = literals(argument, dict(definitions), namespace)
                yield from (key for key in found if key and (is_access or "/" in key))


def test_every_key_is_declared(sources):
    used = {
        (source.path, key)
        for source in sources
        if source.path.startswith("objstore/") and re.search(rf"{STORE}[.,]", source.text)
        for name in [source.path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")]
        for key in keys_in(source.tree, vars(importlib.import_module(name)))
    }
    assert sorted((path, key) for path, key in used if not declaration_of(key)) == []
    assert len({declaration_of(key) for _, key in used}) > 0.8 * len(IN_BACKUP)


def test_no_declaration_covers_another():
    assert [name for name in IN_BACKUP if declaration_of(name[:-1])] == ["keys/root."]


@pytest.mark.parametrize(
    "code",
    [
        "control.put('jobs/new', b'')",
        "self._control.get(IMPORTED + name)",
        "self._key = f'jobs/new{name}'\npartial(self._control.put, self._key)",
        "def key_of(name): return IMPORTED + name\nkey, value = key_of(1), b''\ncontrol.put(key, value)",
        "Findings(parts.control, 'jobs/new')",
    ],
)
def test_an_undeclared_key_is_found(code):
    (key,) = keys_in(ast.parse(code), {"IMPORTED": "jobs/new"})
    assert (key, declaration_of(key)) == ("jobs/new", "")
