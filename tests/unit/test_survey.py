"""A step of the start on a drive that begins to hang after the survey."""

from __future__ import annotations

from threading import Event

import pytest

from objstore.survey import attempt, hangs, survey
from tests.kit.waiting import wait_until


def test_a_hung_step_fails_and_is_undone_before_its_drive_returns(tmp_path, set_timeouts):
    hung, works, undone = tmp_path / "a", Event(), []
    works.set()
    survey([hung, tmp_path / "b"], needed=1, test=lambda path: path != hung or works.wait())
    assert attempt(hung / "file", lambda: 1) == 1
    with pytest.raises(FileNotFoundError):
        attempt(hung, hung.stat)
    set_timeouts(survey_s=0.05)
    works.clear()
    for _ in range(2):
        with pytest.raises(TimeoutError, match="drive hangs"):
            attempt(hung / "file", works.wait, undone.append)
    works.set()
    wait_until(lambda: not hangs(hung), lambda: "the drive still hangs")
    assert undone == [True]
