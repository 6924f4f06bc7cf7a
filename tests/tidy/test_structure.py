"""Unit tests mirror the packages, and modules state what they are and what they export."""

from __future__ import annotations

import ast
import importlib
import re
import tomllib
from collections import Counter


def module_name(path: str) -> str:
    """Return the dotted name of a source file."""
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def test_unit_tests_lie_where_their_package_lies(sources) -> None:
    """Whoever changes a module looks for its tests in the folder of the same name."""
    packages = {
        source.path.rpartition("/")[0] for source in sources if source.path.startswith("objstore/")
    }
    folders = {
        source.path.rpartition("/")[0].replace("tests/unit", "objstore", 1)
        for source in sources
        if re.match(r"tests/unit/.*/test_", source.path)
    }
    beside_the_product = {"objstore/tools", "objstore/kit"}
    assert not folders - packages - beside_the_product


def test_every_module_opens_with_what_it_is(sources) -> None:
    """The first lines of a file decide whether it is the right one to read."""
    assert not [
        source.path for source in sources if source.text and not ast.get_docstring(source.tree)
    ]


def test_every_constant_that_tests_change_is_there(sources) -> None:
    """Tests name them in strings, which nothing else follows when a module is split."""
    named = {
        (match[1], match[2])
        for source in sources
        if source.path.startswith("tests/")
        for match in re.finditer(r'"(objstore\.[a-z_.0-9]+)\.(_?[A-Z][A-Z_0-9]+)"', source.text)
    }
    assert named
    assert not [
        f"{module}.{name}"
        for module, name in sorted(named)
        if not hasattr(importlib.import_module(module), name)
    ]


def test_what_a_module_offers_exists_once(sources) -> None:
    """`__all__` is the public surface; a name in it that is missing breaks `import *` and trust."""
    for source in sources:
        if not source.path.startswith("objstore/") or source.path.endswith("__main__.py"):
            continue
        module = importlib.import_module(module_name(source.path))
        offered = getattr(module, "__all__", [])
        assert len(offered) == len(set(offered)), f"{source.path}: a name stands twice in __all__"
        missing = [name for name in offered if not hasattr(module, name)]
        assert not missing, f"{source.path}: __all__ names what is not there: {missing}"


def test_the_map_lists_every_package_in_the_order_of_the_layers(root) -> None:
    """The import contract must name every package, so the map cannot miss one either."""
    project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))
    (contract,) = (
        contract
        for contract in project["tool"]["importlinter"]["contracts"]
        if contract["type"] == "layers"
    )
    layered = [package for layer in contract["layers"] for package in layer.split(" | ")]
    page = (root / "ARCHITECTURE.md").read_text(encoding="utf-8")
    listing = page.partition("## Map of the packages")[2].split("```")[1]
    assert re.findall(r"^.{13}(\w+)", listing, re.MULTILINE) == [*layered, "testing"]


def test_the_top_of_the_package_has_only_packages(files) -> None:
    loose = [file for file in files if re.fullmatch(r"objstore/\w+\.py", file)]
    assert loose == ["objstore/__init__.py"]


def test_no_folder_has_more_than_40_modules(files) -> None:
    """A larger folder needs folders by subject."""
    modules = Counter(
        file.rpartition("/")[0]
        for file in files
        if file.startswith("objstore/") and file.endswith((".py", ".js"))
    )
    assert {folder: count for folder, count in modules.items() if count > 40} == {}
