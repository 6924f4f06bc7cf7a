"""Detection of store files that belong to another user."""

from __future__ import annotations

import os

import pytest

from objstore.drive_management.startup.file_owners import (
    foreign_files,
    foreign_files_error,
    require_readable,
)
from objstore.model.startup import StartupError


def test_inaccessible_file_error_names_the_owner_and_suggests_chown(tmp_path, monkeypatch):
    """A restore as root is the usual cause, and "unable to open database file" does not reveal that."""
    for name in ("a", "b"):
        (tmp_path / name / "shards").mkdir(parents=True)
        (tmp_path / name / "catalog.sqlite").touch()
    closed = tmp_path / "b" / "catalog.sqlite"
    monkeypatch.setattr(os, "access", lambda path, _how, **_: path != closed)
    monkeypatch.setattr(os, "supports_effective_ids", {os.access})
    found = foreign_files([tmp_path / "a", tmp_path / "b", tmp_path / "new"])
    assert list(found) == [tmp_path / "b"]
    refusal = foreign_files_error(found)
    assert f"{closed} belongs to " in str(refusal)
    assert f"{tmp_path}/b;" in refusal.next_step
    assert "chown -R" in refusal.next_step


def test_error_for_an_unreadable_data_directory_names_its_owner(tmp_path, monkeypatch):
    """`check` and `backup` must not end in a traceback when another user runs them."""
    require_readable([tmp_path, tmp_path / "not-there"])
    monkeypatch.setattr(os, "access", lambda *_, **__: False)
    with pytest.raises(StartupError, match=f"{tmp_path} belongs to .* may not read it"):
        require_readable([tmp_path])
