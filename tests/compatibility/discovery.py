"""Discovery of classes and string constants in the `objstore` package, independent of the module that defines them.

The sample generators run this module against a release, and the tests run it against the current code.
"""

from __future__ import annotations

import ast
import gc
import importlib
import inspect
import pkgutil
from functools import cache
from types import ModuleType
from typing import Any, get_type_hints

import msgspec

import objstore
from objstore.rpc.method import BulkMethod, Method, SizedMethod


@cache
def modules() -> tuple[ModuleType, ...]:
    """Import and return every module of the package."""
    found = pkgutil.walk_packages(objstore.__path__, "objstore.")
    return tuple(importlib.import_module(m.name) for m in found if not m.name.endswith("__main__"))


def syntax_tree(module: ModuleType) -> ast.Module:
    """Return the parsed source of a module. Cached trees would slow every garbage collection of later tests."""
    return ast.parse(inspect.getsource(module))


@cache
def classes() -> tuple[type, ...]:
    """Return every class that the package defines at module level."""
    found = (
        value
        for module in modules()
        for value in vars(module).values()
        if inspect.isclass(value) and value.__module__ == module.__name__
    )
    return tuple(dict.fromkeys(found))


def class_named(name: str) -> Any:
    """Return the only class with this name."""
    found = [kind for kind in classes() if kind.__name__ == name]
    assert len(found) == 1, f"expected one class named {name}, found {found}"
    return found[0]


def error_families() -> dict[str, list[str]]:
    """Return the name of each public `ObjstoreError` subclass with the names of its base classes."""
    root = class_named("ObjstoreError")
    return {
        kind.__name__: [base.__name__ for base in kind.__mro__[1:] if issubclass(base, root)]
        for kind in sorted(classes(), key=lambda kind: kind.__name__)
        if issubclass(kind, root) and kind is not root and not kind.__name__.startswith("_")
        if kind.__init__
        is root.__init__  # Others cannot be rebuilt, so they never leave their process.
    }


@cache
def record_codecs() -> list[Any]:
    """Return every `RecordCodec` instance."""
    kind = class_named("RecordCodec")
    gc.unfreeze()  # `get_objects` omits what tests/conftest.py has frozen.
    gc.collect()
    found = [value for value in gc.get_objects() if type(value) is kind]
    gc.freeze()
    return found


@cache
def rpc_methods() -> list[Any]:
    """Return every RPC method that a module or class declares."""
    kinds = (Method, BulkMethod, SizedMethod)
    values = (value for scope in (*modules(), *classes()) for value in vars(scope).values())
    return list(dict.fromkeys(value for value in values if isinstance(value, kinds)))


@cache
def layout_of(kind: Any) -> dict[str, Any] | None:
    """Return the encoding, tag and field names of a struct or named tuple, and None for any other class."""
    if issubclass(kind, msgspec.Struct):
        config = kind.__struct_config__
        fields = kind.__struct_fields__ if config.array_like else kind.__struct_encode_fields__
        encoding = "array" if config.array_like else "map"
        return {"encoding": encoding, "tag": config.tag, "fields": list(fields)}
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return {"encoding": "tuple", "tag": None, "fields": list(kind._fields)}
    return None


def catalog_call(name: str) -> tuple[Any, Any]:
    """Return the request and response types of a `Catalog` method. The request maps parameter names to values."""
    method = getattr(class_named("Catalog"), name)
    hints = get_type_hints(method)
    fields = [
        (one.name, hints[one.name], *(() if one.default in (one.empty, ...) else (one.default,)))
        for one in list(inspect.signature(method).parameters.values())[1:]
    ]
    return msgspec.defstruct(name, fields, kw_only=True), hints["return"]


def declared_strings() -> set[str]:
    """Return the strings that modules and classes declare as `NAME = "text"` or `NAME = Type("text", ...)`."""
    found = set()
    for module in modules():
        body = syntax_tree(module).body
        nested = [node for kind in body if isinstance(kind, ast.ClassDef) for node in kind.body]
        for node in (*body, *nested):
            if not isinstance(node, (ast.Assign, ast.AnnAssign)):
                continue
            values = [node.value]
            if isinstance(node.value, ast.Call):
                named = [word.value for word in node.value.keywords if word.arg == "name"]
                values = [*node.value.args[:1], *named]
            found |= {value.value for value in values if isinstance(value, ast.Constant)}
    return {value for value in found if isinstance(value, str)}
