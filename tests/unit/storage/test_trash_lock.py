"""The lock between a backup and the purge of a drive's trash."""

from __future__ import annotations

from objstore.storage.trash_lock import lock_for_purge, suspend_purge


def test_purge_is_suspended_until_the_last_holder_releases(tmp_path):
    """Backups into two folders may overlap."""
    with suspend_purge(tmp_path):
        with suspend_purge(tmp_path):
            pass
        with lock_for_purge(tmp_path) as is_allowed:
            assert not is_allowed
    with lock_for_purge(tmp_path) as is_allowed:
        assert is_allowed


def test_unlockable_directory_does_not_block_the_purge(tmp_path):
    """The purge itself reports what is wrong with the drive."""
    with lock_for_purge(tmp_path / "missing") as is_allowed:
        assert is_allowed
