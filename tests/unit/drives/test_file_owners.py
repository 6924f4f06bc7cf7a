"""Files of a store that belong to somebody else."""

from __future__ import annotations

import os

import pytest

from objstore.drives.file_owners import foreign_files, refuse_foreign, require_readable
from objstore.model.startup import StartupError


def test_a_file_of_another_user_is_named_with_its_owner_and_what_helps(tmp_path, monkeypatch):
    """A restore as root is the usual cause, and "unable to open database file" leads nobody there."""
    for name in ("a", "b"):
        (tmp_path / name / "shards").mkdir(parents=True)
        (tmp_path / name / "catalog.sqlite").touch()
    closed = tmp_path / "b" / "catalog.sqlite"
    monkeypatch.setattr(os, "access", lambda path, _how, **_: path != closed)
    monkeypatch.setattr(os, "supports_effective_ids", {os.access})
    found = foreign_files([tmp_path / "a", tmp_path / "b", tmp_path / "new"])
    assert list(found) == [tmp_path / "b"]
    refusal = refuse_foreign(found)
    assert f"{closed} belongs to " in str(refusal)
    assert f"{tmp_path}/b;" in refusal.next_step
    assert "chown -R" in refusal.next_step


def test_a_command_of_another_user_says_whose_store_it_is(tmp_path, monkeypatch):
    """`check` and `backup` run by hand, or from somebody's crontab, ended in a traceback."""
    require_readable([tmp_path, tmp_path / "not-there"])
    monkeypatch.setattr(os, "access", lambda *_, **__: False)
    with pytest.raises(StartupError, match=f"{tmp_path} belongs to .* may not read it"):
        require_readable([tmp_path])
