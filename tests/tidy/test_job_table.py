"""The table of background jobs in `objstore/jobs/DESIGN.md` matches the source."""

from __future__ import annotations

import importlib
import inspect
import re

from objstore.jobs.job import Job


def job_classes(base):
    for kind in base.__subclasses__():
        if kind.__module__.startswith("objstore."):
            if not inspect.isabstract(kind) or hasattr(kind, "name"):
                yield kind
            yield from job_classes(kind)


def test_job_table_lists_every_job_with_its_scope(root, sources) -> None:
    for source in sources:
        if source.path.startswith("objstore/") and re.search(r"class \w+\(\w*Job\)", source.text):
            importlib.import_module(source.path.removesuffix(".py").replace("/", "."))
    table = (root / "objstore/jobs/DESIGN.md").read_text(encoding="utf-8")
    listed = {
        name.strip(" `"): scope.partition(",")[0].strip()
        for names, scopes in re.findall(r"^\| (`[^|]+) \| ([^|]+) \|", table, re.MULTILINE)
        for name, scope in zip(names.split(","), scopes.split(";"), strict=True)
    }
    scopes = {kind.name: kind.scope.name.lower().replace("_", " ") for kind in job_classes(Job)}
    assert listed == scopes
