"""The wrappers of system calls."""

from __future__ import annotations

import errno
import os
import threading

import pytest

from objstore.storage.atomic_files import create_file
from objstore.storage.system_calls import SYSTEM


@pytest.mark.parametrize(
    "buffers",
    [
        [b""],
        [b"abc"],
        [b"", b"abc", b"", bytearray(b"def"), memoryview(b"xghi")[1:], b""],
        [b"x" * 70_000, b"y" * 200_000],
    ],
)
def test_write_continues_after_short_writes(buffers):
    """A pipe accepts data in pieces, like a nearly full disk."""
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, True)
    expected = b"".join(buffers)
    got = bytearray()

    def drain():
        while piece := os.read(read_end, 1_000):
            got.extend(piece)

    thread = threading.Thread(target=drain)
    thread.start()
    try:
        SYSTEM.write(write_end, buffers)
    finally:
        os.close(write_end)
        thread.join()
        os.close(read_end)
    assert bytes(got) == expected


def test_link_never_replaces_an_existing_file(tmp_path):
    fd = SYSTEM.open_unnamed(tmp_path)
    try:
        SYSTEM.write(fd, [b"first"])
        SYSTEM.link_unnamed(fd, tmp_path / "name")
        with pytest.raises(FileExistsError):
            SYSTEM.link_unnamed(fd, tmp_path / "name")
    finally:
        SYSTEM.close(fd)
    assert (tmp_path / "name").read_bytes() == b"first"


@pytest.mark.parametrize("code", [errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP])
def test_without_hard_links_a_file_is_published_by_rename_and_replaces_none(
    tmp_path, monkeypatch, code
):
    def refuse(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "link", refuse)
    create_file(tmp_path / "a", b"first")
    with pytest.raises(FileExistsError):
        create_file(tmp_path / "a", b"second")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"first"]


def test_unnamed_file_disappears_when_closed(tmp_path):
    """A crash before the link therefore leaves nothing."""
    fd = SYSTEM.open_unnamed(tmp_path)
    SYSTEM.write(fd, [b"x"])
    SYSTEM.close(fd)
    assert list(tmp_path.iterdir()) == []


def test_file_accepts_unaligned_buffered_writes_after_a_direct_write_is_rejected(tmp_path):
    """The fallback write then needs no alignment."""
    fd = SYSTEM.open_unnamed(tmp_path)
    try:
        with pytest.raises(OSError, match="Invalid argument"):
            SYSTEM.write_direct(fd, [memoryview(bytearray(5001))[1:101]])
        SYSTEM.write(fd, [b"abc"])
        assert os.fstat(fd).st_size == 3
    finally:
        SYSTEM.close(fd)
