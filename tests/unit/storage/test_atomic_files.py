"""Atomic, durable writes of small files."""

from __future__ import annotations

import pytest

from objstore.storage.atomic_files import (
    create_directory,
    create_file,
    replace_file,
    sync_directory,
)
from objstore.storage.system_calls import System


class Recorder(System):
    """Records the order of system calls, and simulates a crash at the nth."""

    def __init__(self, stop_at=0):
        self.calls = []
        self.stop_at = stop_at

    def _note(self, call):
        self.calls.append(call)
        if self.stop_at and len(self.calls) >= self.stop_at:
            raise KeyboardInterrupt

    def write(self, fd, buffers):
        self._note("write")
        super().write(fd, buffers)

    def sync(self, fd):
        self._note("sync")
        super().sync(fd)

    def rename(self, source, path):
        self._note("rename")
        super().rename(source, path)

    def link(self, source, path):
        self._note("link")
        super().link(source, path)

    def unlink(self, path):
        self._note("unlink")
        super().unlink(path)

    def make_directory(self, path):
        self._note("mkdir")
        super().make_directory(path)


def test_replace_file_syncs_before_and_after_the_rename(tmp_path):
    """A rename before the sync can leave an empty file after a power failure."""
    system = Recorder()
    replace_file(tmp_path / "key", b"new", system)
    assert system.calls == ["write", "sync", "rename", "sync"]
    assert (tmp_path / "key").read_bytes() == b"new"
    assert (tmp_path / "key").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("stop_at", [1, 2, 3, 4])
def test_crash_during_replace_leaves_the_old_or_new_content(tmp_path, stop_at):
    """A leftover temporary file does not block the next attempt."""
    path = tmp_path / "key"
    path.write_bytes(b"old")
    with pytest.raises(KeyboardInterrupt):
        replace_file(path, b"new", Recorder(stop_at))
    assert path.read_bytes() in (b"old", b"new")
    replace_file(path, b"newer")
    assert path.read_bytes() == b"newer"
    assert [entry.name for entry in tmp_path.iterdir()] == ["key"]


def test_create_file_never_replaces_an_existing_one(tmp_path):
    """If two processes format one directory concurrently, one must fail."""
    create_file(tmp_path / "identity", b"first")
    with pytest.raises(FileExistsError):
        create_file(tmp_path / "identity", b"second")
    assert (tmp_path / "identity").read_bytes() == b"first"
    assert [entry.name for entry in tmp_path.iterdir()] == ["identity"]


def test_create_directory_syncs_the_parent(tmp_path):
    """Otherwise a power failure could lose the directory with everything synced inside it."""
    system = Recorder()
    create_directory(tmp_path / "d", system)
    assert system.calls == ["mkdir", "sync"]
    create_directory(tmp_path / "d", system)
    assert system.calls == ["mkdir", "sync"]


def test_sync_of_a_missing_directory_raises(tmp_path):
    with pytest.raises(FileNotFoundError):
        sync_directory(tmp_path / "gone")
