"""Skips and tiers: every missing prerequisite is reported, and the fast tier needs nothing extra."""

from __future__ import annotations

import ast
import re
from types import SimpleNamespace

import pytest

from tests.core import CORE_PATHS
from tests.needs import FAST, NEEDS, Need, closing_lines, require
from tests.tiers import long_tests_first

SKIPPING = {"skip", "skipif", "importorskip", "SkipTest"}


def test_only_the_table_of_needs_skips_tests(sources) -> None:
    """A skip of its own is seen by nobody: `make test` does not tell of it."""
    skips = [
        f"{source.path}:{node.lineno}"
        for source in sources
        if source.path.startswith("tests/") and source.path != "tests/needs.py"
        if "skip" in source.text.lower()
        for node in ast.walk(source.tree)
        if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in SKIPPING
    ]
    assert skips == [], "add a row to tests/needs.py and call require()"


def test_every_need_is_one_of_a_test(sources) -> None:
    """The start of `make test` would ask a user for something that nothing uses."""
    texts = "".join(source.text for source in sources if source.path.startswith("tests/"))
    asked = set(re.findall(r"""(?:require|built)\("([\w-]+)"\)""", texts))
    assert asked == set(NEEDS)


def test_every_core_path_has_tests(files) -> None:
    """A renamed file would silently leave `make test`."""
    tests = [path for path in files if "/test_" in path]
    assert [core for core in CORE_PATHS if not any(path.startswith(core) for path in tests)] == []


def test_the_end_of_a_report_counts_what_was_left_out(monkeypatch) -> None:
    """One line for each thing that is missing, however many tests wanted it."""
    name = "clock"
    absent = Need("clocks", lambda: "no clock", "buy one", tiers=(FAST,))
    monkeypatch.setitem(NEEDS, name, absent)
    with pytest.raises(pytest.skip.Exception) as skipped:
        require(name)
    assert closing_lines(["other", *[str(skipped.value)] * 2]) == [
        "clocks: no clock; buy one (2 tests)"
    ]


def test_a_fast_test_may_not_require_what_only_the_system_tier_fetches() -> None:
    """It would pass in CI, which has etcd, and be skipped on a fresh clone."""
    with pytest.raises(pytest.fail.Exception, match="pytest.mark.system"):
        require("etcd")


@pytest.mark.parametrize(
    ("names", "workers", "expected"),
    [("abcdefXYZW", 3, "XZaYWbcdef"), ("XYZW", 4, "XZYW"), ("aX", 3, "Xa"), ("abc", 2, "abc")],
)
def test_half_of_the_workers_start_with_long_tests_and_none_is_lost(
    names, workers, expected
) -> None:
    ordered = long_tests_first([item(name) for name in names], workers)
    assert "".join(test.name for test in ordered) == expected


def test_long_tests_with_a_module_fixture_go_to_one_worker() -> None:
    items = [item(name, "module" if name in "XY" else "function") for name in "abcdefXYZ"]
    assert "".join(test.name for test in long_tests_first(items, 3)) == "XYaZbcdef"


def item(name, scope="function"):
    """Capital letters are long tests. All are in one file, and have one fixture."""
    marker = pytest.mark.system(long=name.isupper())
    fixtures = SimpleNamespace(name2fixturedefs={"store": [SimpleNamespace(scope=scope)]})
    return SimpleNamespace(
        name=name, nodeid=name, path="file", iter_markers=lambda _: [marker], _fixtureinfo=fixtures
    )
