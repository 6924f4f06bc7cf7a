"""Formatting and identity of data directories. Foreign content is never formatted or served."""

from __future__ import annotations

import json

import pytest

from objstore.model.errors import DriveUnavailable
from objstore.model.names import NodeId
from objstore.storage.layout import format_drive, read_identity
from objstore.storage.node_mark import write_node
from objstore.storage.system_calls import System


def test_format_creates_the_identity_file_and_all_shard_subdirectories(tmp_path, identity):
    """Missing parent directories are created too."""
    directory = tmp_path / "a" / "b"
    format_drive(directory, identity)
    assert read_identity(directory) == identity
    assert len(list((directory / "shards").iterdir())) == 256
    assert (directory / "objstore-drive.json").stat().st_mode & 0o077 == 0


def test_directory_with_only_system_folders_like_lost_and_found_counts_as_blank(tmp_path, identity):
    """A fresh ext4 filesystem is not empty."""
    for name in ("lost+found", "@eaDir", ".snapshots"):
        (tmp_path / name).mkdir()
    assert read_identity(tmp_path) is None
    format_drive(tmp_path, identity)


def test_wiped_directory_with_only_a_node_id_file_counts_as_blank(tmp_path, identity):
    """A running node may write its mark just after the wipe, which must not block the reformat."""
    write_node(tmp_path, "store", NodeId("node"))
    assert read_identity(tmp_path) is None
    format_drive(tmp_path, identity)


def test_subdirectories_count_as_content_only_if_they_contain_files(tmp_path):
    (tmp_path / "photos" / "2026").mkdir(parents=True)
    assert read_identity(tmp_path) is None
    (tmp_path / "photos" / "2026" / "a.jpg").touch()
    with pytest.raises(DriveUnavailable, match="not empty"):
        read_identity(tmp_path)


@pytest.mark.parametrize("name", ["photos", "shards/00/something", "objstore-drive.json.bak"])
def test_directory_with_foreign_files_is_never_formatted(tmp_path, identity, name):
    """A mistyped path, or a drive that lost its identity file, must not become a new drive."""
    path = tmp_path / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"precious")
    with pytest.raises(DriveUnavailable, match="not an objstore data directory"):
        read_identity(tmp_path)
    with pytest.raises(DriveUnavailable):
        format_drive(tmp_path, identity)
    assert path.read_bytes() == b"precious"
    assert not (tmp_path / "objstore-drive.json").exists()


def test_formatted_drive_is_not_formatted_again(tmp_path, identity):
    """A second identity would orphan everything on the drive."""
    format_drive(tmp_path, identity)
    with pytest.raises(DriveUnavailable):
        format_drive(tmp_path, identity)
    assert read_identity(tmp_path) == identity


class StopsAt(System):
    """Simulates a power failure at the nth system call."""

    def __init__(self, nth):
        self.left = nth

    def _step(self):
        self.left -= 1
        if self.left <= 0:
            raise KeyboardInterrupt

    def make_directory(self, path):
        self._step()
        super().make_directory(path)

    def sync(self, fd):
        self._step()
        super().sync(fd)

    def link(self, source, path):
        self._step()
        super().link(source, path)

    def unlink(self, path):
        self._step()
        super().unlink(path)


@pytest.mark.parametrize("nth", [*range(1, 12), 100, 263, 264, 265, 266, 267, 268])
def test_interrupted_format_can_be_repeated(tmp_path, identity, nth):
    """The identity comes last, so a crash leaves a blank directory or a whole drive."""
    directory = tmp_path / "drive"
    system = StopsAt(nth)
    with pytest.raises(KeyboardInterrupt):
        format_drive(directory, identity, system)
    if read_identity(directory) is None:
        format_drive(directory, identity)
    assert read_identity(directory) == identity
    assert len(list((directory / "shards").iterdir())) == 256


def test_edited_identity_file_is_rejected(tmp_path, identity):
    """With an edited drive ID, one drive's shards would be served as another's."""
    format_drive(tmp_path, identity)
    path = tmp_path / "objstore-drive.json"
    record = json.loads(path.read_text())
    path.write_text(json.dumps(record | {"drive_id": "drive-2"}))
    with pytest.raises(DriveUnavailable, match="damaged"):
        read_identity(tmp_path)
    path.write_text(json.dumps(record | {"format_version": 2}))
    with pytest.raises(DriveUnavailable, match="incompatible objstore version"):
        read_identity(tmp_path)
    path.write_text("{")
    with pytest.raises(DriveUnavailable, match="damaged"):
        read_identity(tmp_path)


def test_format_below_a_regular_file_raises_drive_unavailable(tmp_path, identity):
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(DriveUnavailable):
        format_drive(tmp_path / "file" / "drive", identity)
    with pytest.raises(DriveUnavailable):
        read_identity(tmp_path / "file")
