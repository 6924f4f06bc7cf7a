"""The recognition of filesystems by the mount table."""

from __future__ import annotations

from functools import partial

import pytest

from objstore.operating_system.machine import filesystems
from objstore.operating_system.machine.mounts import read_mounts


@pytest.mark.parametrize(
    ("entry", "shared", "pool"),
    [
        ("fakeowner /run/host_mark/Users", "fakeowner", ""),
        ("fuse.grpcfuse grpcfuse", "grpcfuse", ""),
        ("fuse osxfs", "osxfs", ""),
        ("virtiofs mac", "virtiofs", ""),
        ("9p C:\\134", "9p", ""),
        ("fuse.sshfs :/Users/me", "sshfs", ""),
        ("9p none", "", ""),
        ("ext4 /dev/vda1", "", ""),
        ("zfs tank/apps/objstore", "", "tank"),
    ],
)
def test_mount_types(tmp_path, monkeypatch, entry, shared, pool):
    (table := tmp_path / "table").write_text(f"9 1 0:44 / {tmp_path.resolve()} rw - {entry} rw\n")
    monkeypatch.setattr(filesystems, "read_mounts", partial(read_mounts, table))
    assert filesystems.shared_folder_type(tmp_path) == shared
    assert filesystems.zfs_pool(tmp_path) == pool
