"""The committed results of the public suites, and the verdicts of their runner."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.conformance import run_iceberg_kit, run_s3_tests
from tests.conformance.page import PAGE, render
from tests.conformance.results import FAILED, HERE, PASSED, SKIPPED, Reason, read_list
from tests.conformance.sdks.record import Record
from tests.conformance.sdks.suite import all_suites


def test_the_page_is_current() -> None:
    assert PAGE.read_text() == render(), "run `make docs`"


@pytest.mark.parametrize("name", all_suites())
def test_every_gap_has_a_reason_and_no_reason_is_obsolete(name) -> None:
    record = Record.load(all_suites()[name])
    assert record.problems(record.ours) == {}
    others = [test for test, result in record.ours.items() if result != PASSED]
    assert [reason.text for reason in record.reasons if not any(map(reason.fits, others))] == []


def test_every_failure_in_the_iceberg_kit_has_a_reason() -> None:
    recorded = read_list(run_iceberg_kit.RESULTS)
    assert PASSED in recorded.values()
    assert run_iceberg_kit.unexplained(recorded) == []


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, set()),
        ({"explained": PASSED, "new": FAILED}, set()),
        ({"both": SKIPPED}, {"LOST", "NOT EXPLAINED"}),
        ({"ours": FAILED}, {"LOST"}),
        ({"explained": None}, {"MISSING"}),
        ({"both": None, "ours": None}, {"EMPTY", "MISSING"}),
    ],
)
def test_a_run_is_compared_with_the_record(changes, expected) -> None:
    record = Record(
        peer={"both": PASSED, "explained": PASSED, "ours": FAILED},
        ours={"both": PASSED, "explained": SKIPPED, "ours": PASSED},
        reasons=[Reason("", "deliberate", ("^explained$",), ())],
    )
    found = {name: result for name, result in (record.ours | changes).items() if result}
    assert record.problems(found).keys() == expected


def test_nothing_is_installed_or_run_without_a_namespace(tmp_path) -> None:
    command = [sys.executable, "-m", "tests.conformance.sdks", tmp_path / "suites"]
    options = {"cwd": HERE.parent.parent, "env": {"PATH": str(tmp_path)}, "text": True}
    ended = subprocess.run(command, capture_output=True, check=False, **options)
    assert ended.returncode == 2
    assert "cannot create a network namespace" in ended.stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("found", "options", "code"),
    [
        ({"f::old": True, "f::new": True}, [], 0),
        ({"f::old": True, "f::new": True}, ["--update"], 0),
        ({"f::old": False}, [], 1),
        ({"f::new": True}, [], 1),
        ({"f::new": False}, ["--slice=1/2"], 0),
        ({}, ["--slice=2/2"], 1),
    ],
)
def test_s3_tests_are_recorded_only_on_request_and_a_skip_is_a_loss(
    tmp_path, monkeypatch, found, options, code
) -> None:
    for file in run_s3_tests.FILES:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).touch()
    (listed := tmp_path / "list").write_text("f::new\taws: differs\nf::old\tpassed\n")
    monkeypatch.setattr(run_s3_tests, "S3_TESTS_RESULTS", listed)
    monkeypatch.setattr(run_s3_tests, "run_suite", lambda *_: found)
    monkeypatch.setattr(run_s3_tests, "write_page", lambda: None)
    assert run_s3_tests.main([str(tmp_path), *options]) == code
    assert (read_list(listed)["f::new"] == PASSED) == ("--update" in options)
