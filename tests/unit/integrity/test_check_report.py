"""The report of `check` on catalog replicas that are moving."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from objstore.integrity.store_check import CheckedDirectory, StoreCheck
from objstore.metadata.replicas.inspection.comparison import Agreement


@pytest.mark.parametrize(
    ("state", "problem", "is_explained"),
    [
        (Agreement.MISSING, "", True),
        (Agreement.JOINING, "", True),
        (Agreement.BEHIND, "", False),
        (Agreement.MISSING, "there is no such directory", False),
    ],
)
def test_an_unfinished_move_has_a_next_step(state, problem, is_explained):
    drive = CheckedDirectory(directory=Path("ssd"), problem=problem)
    *_, last = StoreCheck([drive], Counter([state])).lines()
    assert last.startswith("Next step: catalog replicas") is is_explained


@pytest.mark.parametrize(
    ("fields", "verdict"),
    [
        ({}, "No damage was found."),
        (
            {"partitions": Counter([Agreement.BEHIND])},
            "No damage was found. Replicas that are behind",
        ),
        ({"partitions": Counter([Agreement.DAMAGED])}, "The check has found the problems"),
        ({"unreadable": ["photos/cat"]}, "Some objects are unreadable."),
    ],
)
def test_only_next_steps_follow_the_verdict(fields, verdict):
    lines = [line for line in StoreCheck([], **fields).lines() if not line.startswith("Next step")]
    assert lines[-1].startswith(f"Result: {verdict}")


@pytest.mark.parametrize(
    ("count", "last"), [(20, "  finding"), (21, "  and 1 more, which `check --json` lists")]
)
def test_a_shortened_list_says_so(count, last):
    assert list(StoreCheck([], findings=["finding"] * count).lines())[-2] == last
