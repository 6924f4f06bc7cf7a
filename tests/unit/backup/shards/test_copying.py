"""A shard gets into a backup by a link or as a copy, and never a damaged one."""

from __future__ import annotations

import errno
import os

import pytest

from objstore.backup.shards.copying import copy_shard, link
from objstore.model.errors import Corrupt
from objstore.model.names import DataId
from objstore.model.objects import Scheme
from objstore.storage.format import NewShard, ShardHeader, ShardId, encode_prefix

SHARD = ShardId(DataId(b"\x01" * 16), 0, 0, 0)


@pytest.fixture
def shard(tmp_path):
    """The file of a shard."""
    payload = b"payload" * 1000
    header = ShardHeader(SHARD, Scheme(1, 0), len(payload), len(payload))
    path = tmp_path / "shard"
    path.write_bytes(encode_prefix(NewShard(header, payload)) + payload)
    return path


def test_a_disk_of_its_own_gets_copies(shard, tmp_path, monkeypatch):
    """Links do not lead from one filesystem to another; a full disk is no reason to copy."""
    assert link(shard, tmp_path / "second")
    assert os.path.samefile(shard, tmp_path / "second")

    def fail(number):
        def call(*_):
            raise OSError(number, "no link")

        return call

    monkeypatch.setattr(os, "link", fail(errno.EXDEV))
    assert not link(shard, tmp_path / "third")
    monkeypatch.setattr(os, "link", fail(errno.ENOSPC))
    with pytest.raises(OSError, match="no link"):
        link(shard, tmp_path / "third")


def test_a_damaged_shard_leaves_nothing(shard, tmp_path):
    """It would be found again only when it is needed."""
    assert copy_shard(shard, tmp_path / "copy", SHARD) == 7000
    data = bytearray(shard.read_bytes())
    data[-1] ^= 1
    shard.write_bytes(data)
    with pytest.raises(Corrupt):
        copy_shard(shard, tmp_path / "bad", SHARD)
    assert not (tmp_path / "bad").exists()
