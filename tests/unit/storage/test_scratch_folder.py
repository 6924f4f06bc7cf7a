"""Scratch folders, which are removed even if their process is killed."""

from __future__ import annotations

import tempfile

from objstore.storage.scratch_folder import ScratchFolder


def test_new_scratch_folder_removes_only_the_folders_of_dead_processes(tmp_path, monkeypatch):
    """A gateway that is killed regularly would otherwise fill the system drive."""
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
