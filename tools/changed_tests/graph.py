"""An estimate of what a test file can reach through imports, fixtures and the paths that it names.

A node is a file, `conftest.py::name`, `name:` with the last component of a path, `missing:` with an unresolved import, or
`SERVER`. Fixtures are separate nodes because the root `conftest.py` as a whole reaches the entire product.
Other files are scanned with patterns, because parsing all takes too long.
"""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

SERVER = "<server>"
"""Stands for the product in another process, which can run any of its code."""
FIXTURE_PLUGIN = "objstore/testing/pytest_plugin.py"
HARNESS = (
    FIXTURE_PLUGIN,
    *(f"tests/{name}.py" for name in ("conftest", "needs", "reporting", "tiers")),
    "tests/kit/machines/tuning.py",
)
"""Every test runs their hooks, so a change selects all tests. What they import counts only through a requested fixture."""
PRELOAD_LIST = "objstore/runtime/lazy_imports.py"
"""It names modules without using them."""
_IMPORT = re.compile(r"\n *(?:from ([\w.]+) )?import (\([^)]*|.*)")
_FIXTURE_REQUEST = re.compile(r"(?:def test|fixture\b).*?:(?:\n|  #)|usefixtures\(.*?\)", re.DOTALL)


def module_names(path: str) -> set[str]:
    """Return the names by which code can refer to a Python file. Scripts import their siblings without a package."""
    name = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    return {name, name.removeprefix("tools.").removeprefix("benchmarks."), path.rpartition("/")[2]}


class Graph:
    """The dependencies between `files`."""

    def __init__(self, root: Path, files: Iterable[str]) -> None:
        self._root = root
        self._modules: defaultdict[str, set[str]] = defaultdict(set)
        self._edges: dict[str, set[str]] = {}
        sources = [path for path in files if path.endswith(".py")]
        self._directories = {path[: path.rfind("/") + 1] for path in sources}
        for path in sources:
            for name in module_names(path):
                self._modules[name].add(path)
        self._conftests = {
            p: p.removesuffix("conftest.py") for p in sources if p.endswith("/conftest.py")
        }
        self._conftests[FIXTURE_PLUGIN] = ""
        for path in self._conftests:
            with suppress(SyntaxError):  # pytest reports it
                self._split(path)
        self._edges |= {node: set() for node in (*HARNESS, "tests/conftest.py::tmp_path")}

    def scope(self, test: str, executed: Iterable[str] = ()) -> set[str]:
        """Return the nodes that a test file and the files that it executed can reach."""
        conftests = [
            path for path, directory in self._conftests.items() if test.startswith(directory)
        ]
        return self.reach({test, *conftests, *executed}, conftests)

    def reach(self, nodes: set[str], conftests: Iterable[str] = ()) -> set[str]:
        found: set[str] = set()
        while nodes := nodes - found:
            found |= nodes
            for node in nodes.difference(self._edges):
                is_source = node.endswith(".py") and ":" not in node
                self._edges[node] = self._scan(node, self._read(node)) if is_source else set()
            fixtures = {path + node for node in nodes if node[0] == ":" for path in conftests}
            fixtures = {name for name in fixtures if name in self._edges}
            nodes = fixtures.union(*map(self._edges.__getitem__, nodes))
        return found

    def _read(self, path: str) -> str:
        with suppress(FileNotFoundError):
            return (self._root / path).read_text(encoding="utf-8", errors="replace")
        return ""

    def _resolve(self, name: str) -> set[str]:
        """Return the files that the import of a dotted name runs."""
        parent, _, last = name.rpartition(".")
        found = self._resolve(parent) if parent else set()
        if parent.endswith(("conftest", "pytest_plugin")):
            found |= {f"{path}::{last}" for path in self._modules.get(parent, ())}
        may_be_ours = not parent or f"{parent.replace('.', '/')}/" in self._directories
        return found.union(self._modules.get(name, [f"missing:{name}"] if may_be_ours else []))

    def _scan(self, path: str, text: str) -> set[str]:
        names = {
            f"{package}.{name}".lstrip(".")
            for package, listed in _IMPORT.findall(f"\n{text}")
            for name in re.findall(r"[\w.]+", re.sub(r"#.*", "", listed))
        }
        if path != PRELOAD_LIST:
            names.update(re.findall(r'["/](\w+\.[\w.]+)[":]', text))
        for prefix in re.findall(r'f"(\w+\.[\w.]*)\{', text):
            names.update(name for name in self._modules if name.startswith(prefix))
        found = set[str]().union(*map(self._resolve, names - {"__init__.py", "conftest.py"}))
        if any(word in text for word in ("__file__", "ROOT", "glob(", ".read_", "resources")):
            for literal in re.findall(r'"([\w./*{}-]+)"', text.replace('" / "', "/")):
                fixed = re.sub(r"[^/]*[*{].*", "", literal).rstrip("/") or literal
                found.add(f"name:{fixed.rpartition('/')[2]}")
        if path.startswith(("tests/", "objstore/testing/")):
            requests = (
                text if "getfixturevalue" in text else " ".join(_FIXTURE_REQUEST.findall(text))
            )
            found.update(f"::{word}" for word in re.findall(r"\w+", requests))
            if any(
                word in text
                for word in ("subprocess", "multiprocessing", "walk_packages", "pytester")
            ):
                found.add(SERVER)
        return found

    def _split(self, path: str) -> None:
        """Give each name of a conftest a node. The file's own node keeps what applies to every test."""
        source, edges = self._read(path), defaultdict[str, set[str]](set)
        for node in ast.parse(source).body:
            if isinstance(node, ast.Import | ast.ImportFrom):
                for alias in node.names:
                    imported = f"{getattr(node, 'module', '')}.{alias.name}".lstrip(".")
                    edges[f"{path}::{alias.asname or alias.name.partition('.')[0]}"] |= (
                        self._resolve(imported)
                    )
                continue
            text = ast.unparse(node).replace("'", '"')
            name = (
                ast.unparse(node.targets[0])
                if isinstance(node, ast.Assign)
                else getattr(node, "name", "")
            )
            used = {child.id for child in ast.walk(node) if isinstance(child, ast.Name)}
            for suffix in re.findall(r"getfixturevalue\(f.*\}(\w*)", text):
                used.update(re.findall(rf"def (\w*{suffix})\(", source))
            name = next(iter(re.findall(r'fixture\(.*name="(\w+)', text)), name)
            edges[f"{path}::{name}"] |= self._scan(path, text) | {
                f"{path}::{word}" for word in used
            }
            if not name.isidentifier() or name.startswith("pytest") or "autouse=True" in text:
                edges[path].add(f"{path}::{name}")
        self._edges |= {path: set()} | edges
