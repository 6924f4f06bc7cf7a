"""The modules and files that docstrings, comments and pages name exist."""

from __future__ import annotations

import pkgutil
import re

MODULE = re.compile(r"`(objstore(?:\.\w+){2,})`")
PATH = re.compile(r"`((?:\w+/)*[a-z_0-9]+\.py)(?::\w+)?`")


def texts(root, files):
    """Yield the product's modules and the pages for its developers. The manual also names files that its readers create."""
    for file in files:
        is_product = file.startswith("objstore/") and file.endswith((".py", ".md"))
        is_design = file.startswith(("docs/adr/", "docs/formats/")) and file.endswith(".md")
        if is_product or is_design or file in {"ARCHITECTURE.md", "CONTRIBUTING.md"}:
            yield file, (root / file).read_text(encoding="utf-8")


def exists(name):
    try:
        pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return False
    return True


def test_every_named_module_exists(root, files) -> None:
    assert not exists("objstore.service.no_such_module")
    assert not [
        f"{file}: {name}"
        for file, text in texts(root, files)
        for name in MODULE.findall(text)
        if not exists(name)
    ]


def test_every_named_source_file_exists(root, files) -> None:
    """A path may be shortened at its start, as `writes/path.py` is."""
    endings = {file.split("/", count)[-1] for file in files for count in range(file.count("/") + 1)}
    assert not [
        f"{file}: {path}"
        for file, text in texts(root, files)
        for path in PATH.findall(text)
        if path not in endings
    ]
