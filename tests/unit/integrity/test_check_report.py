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
