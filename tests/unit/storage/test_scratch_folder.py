"""Temporary folders end with whoever made them, also where he had no time to remove them."""

from __future__ import annotations

import tempfile

from objstore.storage.scratch_folder import ScratchFolder


def test_the_next_one_takes_away_what_a_killed_process_left(tmp_path, monkeypatch):
    """A gateway that is killed every night would fill the drive of the system in a year. What others use stays."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    first = ScratchFolder()
    (first.path / "file").touch()
    left = tmp_path / first.path.name.replace(first.path.name[-4:], "left")
    left.mkdir()
    (left / "file").touch()
    (tmp_path / "of-somebody-else").mkdir()
    second = ScratchFolder()
    assert not left.exists()
    assert (first.path / "file").exists()
    first.close()
    second.close()
    assert [path.name for path in tmp_path.iterdir()] == ["of-somebody-else"]
