"""Syncs on macOS, which is imitated here. Its `fsync` leaves data in the drive's cache."""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from contextlib import closing

import pytest

from objstore.operating_system import machine
from objstore.sqlite.opening import open_reader, open_writer
from objstore.storage.atomic_files import replace_file

F_FULLFSYNC = 51


@pytest.fixture
def syncs(monkeypatch):
    """Return a function that imitates macOS, whose `F_FULLFSYNC` fails with `code`, and returns the list of syncs."""
    calls = []

    def imitate(code=0):
        def control(_descriptor, command):
            assert command == F_FULLFSYNC
            calls.append("full")
            if code:
                raise OSError(code, os.strerror(code))

        monkeypatch.setattr(sys, "platform", "darwin")
        monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
        monkeypatch.setattr(fcntl, "fcntl", control)
        monkeypatch.delattr(os, "fdatasync", raising=False)
        monkeypatch.setattr(os, "fsync", lambda _: calls.append("fsync"))
        return calls

    return imitate


def test_file_and_directory_are_synced_fully(syncs, tmp_path):
    calls = syncs()
    replace_file(tmp_path / "file", b"data")
    machine.sync_content(0)
    assert calls == ["full"] * 3


@pytest.mark.parametrize("code", [errno.ENOTSUP, errno.ENOTTY, errno.EINVAL])
def test_filesystem_without_full_syncs_gets_fsync(syncs, code):
    calls = syncs(code)
    machine.sync_file(0)
    assert calls == ["full", "fsync"]


def test_failed_full_sync_is_not_hidden_by_fsync(syncs):
    calls = syncs(errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        machine.sync_file(0)
    assert calls == ["full"]


def test_sqlite_syncs_fully_in_commits_and_checkpoints(tmp_path):
    """A reader's connection runs the checkpoints of an unreplicated catalog."""
    with (
        closing(open_writer(tmp_path / "db", application_id=1, cache_kib=64)) as writer,
        closing(open_reader(tmp_path / "db", cache_kib=64)) as reader,
    ):
        for connection in (writer, reader):
            assert connection.pragma("fullfsync") == connection.pragma("checkpoint_fullfsync") == 1
