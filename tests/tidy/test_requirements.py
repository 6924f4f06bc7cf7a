"""The lock files agree with the bounds in pyproject.toml, and with each other."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from objstore.server.library_notices import SECURITY_FIXES

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
NEEDED = [Requirement(line) for line in PROJECT["dependencies"]]
SPEED = [Requirement(line) for line in PROJECT["optional-dependencies"]["speed"]]


def pins(lock):
    """Return the highest version of each package. Intel Macs get lower ones of some."""
    text = (ROOT / f"requirements/{lock}.lock").read_text(encoding="utf-8")
    found = re.findall(r"(?m)^([\w.-]+)==(\S+)", text)
    return dict(sorted((name, Version(version)) for name, version in found))


def lower_bounds(requirements):
    return {
        canonicalize_name(requirement.name): Version(bound.version)
        for requirement in requirements
        for bound in requirement.specifier
        if bound.operator == ">="
    }


def test_the_lowest_lock_has_every_dependency_at_its_bound_and_nothing_optional():
    bounds, locked = lower_bounds(NEEDED), pins("lowest")
    assert {canonicalize_name(one.name): locked.get(one.name) for one in NEEDED} == bounds
    assert not locked.keys() & (lower_bounds(SPEED).keys() - bounds.keys())


@pytest.mark.parametrize("lock", ["run", "otel", "dev"])
def test_locked_installations_are_fast_and_get_no_security_warning(lock):
    locked = pins(lock)
    wanted = [*lower_bounds(NEEDED).items(), *lower_bounds(SPEED).items()]
    wanted += [(fix.library, Version(fix.version)) for fix in SECURITY_FIXES]
    assert [name for name, version in wanted if locked[name] < version] == []
    assert pins("run").items() <= locked.items()
