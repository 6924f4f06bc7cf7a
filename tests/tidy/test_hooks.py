"""No default hides a callback that was never attached. See `objstore.runtime.hooks`."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from typing import NamedTuple

import pytest

BUILTIN_TYPES = {
    "bool",
    "bytes",
    "dict",
    "float",
    "frozenset",
    "int",
    "list",
    "set",
    "str",
    "tuple",
}
ATTRIBUTE = re.compile(r"self\.\w+")
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


class Default(NamedTuple):
    """The first value of an attribute or a parameter."""

    name: str
    annotation: ast.expr | None
    value: ast.expr


def assigned(statement: ast.AST) -> Iterator[Default]:
    if isinstance(statement, ast.AnnAssign) and statement.value is not None:
        yield Default(ast.unparse(statement.target), statement.annotation, statement.value)
    elif isinstance(statement, ast.Assign):
        for target in statement.targets:
            if isinstance(target, ast.Tuple) and isinstance(statement.value, ast.Tuple):
                for name, value in zip(target.elts, statement.value.elts, strict=False):
                    yield Default(ast.unparse(name), None, value)
            else:
                yield Default(ast.unparse(target), None, statement.value)


def parameters(function: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[Default]:
    arguments = function.args
    positional = reversed(arguments.posonlyargs + arguments.args)
    pairs = list(zip(positional, reversed(arguments.defaults), strict=False))
    pairs += zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    for parameter, value in pairs:
        if value is not None:
            yield Default(parameter.arg, parameter.annotation, value)


def has_fields(definition: ast.ClassDef) -> bool:
    """Return whether the attributes in the body of a class are the parameters of its constructor."""
    header = " ".join(ast.unparse(part) for part in definition.bases + definition.decorator_list)
    return any(word in header for word in ("dataclass", "NamedTuple", "Struct"))


def has_empty_body(function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    statements = function.body[1:] if ast.get_docstring(function) else function.body
    return all(ast.unparse(line) in {"pass", "...", "return", "return None"} for line in statements)


def candidates(value: ast.expr) -> list[ast.expr]:
    """Return the expressions that can be the result of `value`, such as both sides of `callback or ignore`."""
    if isinstance(value, ast.BoolOp):
        return value.values
    if isinstance(value, ast.IfExp):
        return [value.body, value.orelse]
    if isinstance(value, ast.Call) and ast.unparse(value.func) == "staticmethod":
        return value.args
    return [value]


def is_builtin_type(default: Default) -> bool:
    """Return whether a builtin type serves as a function, as in `is_asleep = bool`."""
    if default.annotation is not None and ast.unparse(default.annotation).startswith("type"):
        return False
    return any(
        isinstance(value, ast.Name) and value.id in BUILTIN_TYPES
        for value in candidates(default.value)
    )


def does_nothing(default: Default, empty_functions: set[str]) -> bool:
    """Return whether the value is a function that has no effect and no result."""
    for value in candidates(default.value):
        if isinstance(value, ast.Name) and value.id in empty_functions:
            return True
        if isinstance(value, ast.Lambda) and ast.unparse(value.body) == "None":
            return True
    return False


def has_constant_result(default: Default) -> bool:
    """Return whether the value is a function such as `lambda: False`."""
    return any(
        isinstance(value, ast.Lambda)
        and not any(isinstance(node, ast.Name) for node in ast.walk(value.body))
        for value in candidates(default.value)
    )


def hiding_defaults(tree: ast.Module) -> list[Default]:
    """Return the defaults in a module that can hide a missing callback."""
    attributes: list[Default] = []
    constructor_parameters: list[Default] = []
    other_parameters: list[Default] = []
    for node in ast.walk(tree):
        if isinstance(node, ast.ClassDef):
            group = constructor_parameters if has_fields(node) else attributes
            for statement in node.body:
                group.extend(assigned(statement))
        elif isinstance(node, FUNCTIONS):
            group = constructor_parameters if node.name == "__init__" else other_parameters
            group.extend(parameters(node))
        else:
            attributes.extend(found for found in assigned(node) if ATTRIBUTE.fullmatch(found.name))

    empty = {
        node.name for node in tree.body if isinstance(node, FUNCTIONS) and has_empty_body(node)
    }
    stored = attributes + constructor_parameters
    return [
        default
        for default in stored + other_parameters
        if is_builtin_type(default)
        or (default in stored and does_nothing(default, empty))
        or (default in attributes and has_constant_result(default))
    ]


def test_no_default_hides_a_missing_callback(sources) -> None:
    """Use a constructor argument or `unset_hook` for a required callback, and None for an optional one.

    A parameter may have a default that states its result, such as `lambda: False`.
    """
    found = [
        f"{source.path}:{default.value.lineno}: {default.name}"
        for source in sources
        if source.path.startswith("objstore/")
        for default in hiding_defaults(source.tree)
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "code",
    [
        "self.hook = lambda *_: None",
        "self.hook: Callable[[], bool] = lambda: False",
        "self.hook: Callable[[], Sequence[str]] = tuple",
        "self.hook = given or (lambda: None)",
        "async def ignore():\n  'Do nothing.'\nself.hook = ignore",
        "def ignore(): pass\nself.count, self.hook = 0, ignore",
        "class Job:\n  hook = staticmethod(lambda: ())",
        "class Places(Struct):\n  hook: ScratchDrives = tuple",
        "@dataclass\nclass Setup:\n  hook: Callable[[], None] = lambda: None",
        "def __init__(self, hook=lambda: None): self.hook = hook",
        "def listen(port, *, hook: Callable[[], int] = int): ...",
    ],
)
def test_check_rejects(code) -> None:
    (found,) = hiding_defaults(ast.parse(code))
    assert found.name.endswith("hook")


@pytest.mark.parametrize(
    "code",
    [
        "self.hook = unset_hook('Job.hook')",
        "self.hook: Callable[[], None] | None = None",
        "self.hook = lambda: self.count",
        "self.host.hook = lambda: None",  # An assembly states that it has no use for the hook.
        "class Places(Struct):\n  hook: ScratchDrives = lambda: ()",
        "def __init__(self, hook=lambda: False): ...",
        "def decode(data, kind: type = str): ...",
    ],
)
def test_check_accepts(code) -> None:
    assert hiding_defaults(ast.parse(code)) == []
