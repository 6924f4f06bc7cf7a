"""A drive in service restores its removed folders, but not while it may be being wiped."""

from __future__ import annotations

import shutil

import pytest

from objstore.model.errors import DriveUnavailable
from objstore.model.objects import Scheme
from objstore.storage import shard_directory
from objstore.storage.drive import DriveIdentity
from objstore.storage.format import NewShard, ShardHeader, ShardId
from objstore.storage.layout import format_drive
from objstore.storage.system_calls import SYSTEM


def test_shard_write_recreates_deleted_subdirectories_only_once_the_drive_directory_has_stopped_changing(
    tmp_path, monkeypatch
):
    format_drive(tmp_path, DriveIdentity("store", "drive", 0))
    shards = shard_directory.ShardDirectory(tmp_path, "drive", reserve_bytes=0, system=SYSTEM)
    shard = NewShard(ShardHeader(ShardId(bytes(16), 0, 0, 0), Scheme(1, 0), 1, 1), b"x")
    shutil.rmtree(tmp_path / "shards")
    monkeypatch.setattr(shard_directory, "_SETTLED_S", 3600.0)
    with pytest.raises(DriveUnavailable):
        shards.write([shard])
    assert not (tmp_path / "shards").exists()
    monkeypatch.setattr(shard_directory, "_SETTLED_S", 0.0)
    shards.write([shard])
    assert shards.verify(shard.header.shard_id) == shard.header
