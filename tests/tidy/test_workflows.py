"""The hosted workflows only call make targets (on Windows, pip and pytest), and get no more than read access.

`make actionlint` checks their syntax.
"""

from __future__ import annotations

import re

import pytest
import yaml

from tests.needs import ROOT

WORKFLOWS = sorted((ROOT / ".github/workflows").iterdir())
MAKE_CALL = re.compile(r"make((?: [a-z-]+)+)(?: [A-Z_]+=[\w=-]+)*")


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: path.name)
def test_workflow_only_calls_make_targets_with_read_access(path) -> None:
    targets = set(re.findall(r"(?m)^([a-z-]+):", (ROOT / "Makefile").read_text(encoding="utf-8")))
    workflow = yaml.safe_load(path.read_text(encoding="utf-8"))
    assert workflow["permissions"] == {"contents": "read"}
    assert [name for name, job in workflow["jobs"].items() if "permissions" in job] == []
    steps = [step for job in workflow["jobs"].values() for step in job.get("steps", ())]
    jobs = [job for job in workflow["jobs"].values() if "steps" in job]
    commands = [(job["runs-on"], s["run"]) for job in jobs for s in job["steps"] if "run" in s]
    assert commands
    for runner, command in commands:
        if runner.startswith("windows"):
            assert re.fullmatch(r"python -m (pip|pytest) .+", command)
            continue
        call = MAKE_CALL.fullmatch(command)
        assert call, f"move this into the Makefile: {command}"
        assert set(call[1].split()) <= targets
    for step in steps:
        if step.get("uses", "").startswith("actions/checkout@"):
            assert step["with"]["persist-credentials"] is False
