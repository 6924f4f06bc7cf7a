"""The guard against hung directories. `tests/e2e/test_hung_mounts.py` tests it with real mounts."""

from __future__ import annotations

import os
from threading import Event

import pytest

from objstore.operating_system.hung_directories import (
    attempt,
    guarded,
    hangs,
    leaving_out,
    responding,
    survey,
)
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


def test_a_guarded_path_and_its_relatives_fail_instead_of_looking_empty(tmp_path):
    volume = tmp_path / "mount/data"
    volume.mkdir(parents=True)
    with leaving_out([volume]):
        path = guarded(volume)
        for use in (path.stat, (path / "file").read_bytes, lambda: os.listdir(path.parent)):
            with pytest.raises(TimeoutError, match="drive hangs"):
                use()
        assert responding([volume, tmp_path]) == [tmp_path]
    assert path == volume
    assert path.is_dir()
