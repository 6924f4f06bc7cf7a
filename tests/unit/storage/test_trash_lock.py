"""The lock between a backup and the purge of a drive's trash."""

from __future__ import annotations

from objstore.storage.trash_lock import lock_for_purge, suspend_purge


def test_trash_purge_is_blocked_until_the_last_lock_holder_releases(tmp_path):
    """Backups into two folders may overlap."""
    with suspend_purge(tmp_path):
        with suspend_purge(tmp_path):
            pass
        with lock_for_purge(tmp_path) as is_allowed:
            assert not is_allowed
    with lock_for_purge(tmp_path) as is_allowed:
        assert is_allowed


def test_trash_is_purged_even_if_its_directory_cannot_be_locked(tmp_path):
    """The purge itself reports what is wrong with the drive."""
    with lock_for_purge(tmp_path / "missing") as is_allowed:
        assert is_allowed
