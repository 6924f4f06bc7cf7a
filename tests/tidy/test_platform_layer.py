"""Only the platform layer asks which system it runs on. An import contract and mypy check the rest of that rule."""

from __future__ import annotations

import ast
import re
import sys

PROBE = re.compile(
    r"\bsys\.platform\b|\bos\.name\b|\b(has|get)attr\((os|select|signal|socket|time)\b"
)


def test_no_other_module_probes_the_system(sources) -> None:
    assert not [
        source.path
        for source in sources
        if re.match("objstore/(?!operating_system/machine/)", source.path)
        and PROBE.search(source.text)
    ]


def test_the_layer_needs_only_the_standard_library(sources) -> None:
    """The pytest plugin uses it without the server's dependencies."""
    imported = {
        node.module if isinstance(node, ast.ImportFrom) else node.names[0].name
        for source in sources
        if source.path.startswith("objstore/operating_system/machine/")
        for node in ast.walk(source.tree)
        if isinstance(node, (ast.Import, ast.ImportFrom))
    }
    foreign = {
        name.partition(".")[0]
        for name in imported
        if not name.startswith("objstore.operating_system.machine")
    }
    assert foreign <= sys.stdlib_module_names
