"""Verification reads from the drive, and falls back to the page cache where the filesystem has no direct I/O."""

from __future__ import annotations

import errno
import fcntl
import os

import pytest

from objstore.model.errors import CorruptShard
from objstore.model.objects import Scheme
from objstore.storage.drive import DriveIdentity
from objstore.storage.format import NewShard, ShardHeader, ShardId
from objstore.storage.layout import format_drive, shard_path
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import SYSTEM
from tests.kit.machines.corruptions import flip


@pytest.mark.parametrize("has_direct_io", [True, False])
def test_shard_verification_uses_direct_io_if_supported(tmp_path, monkeypatch, has_direct_io):
    format_drive(tmp_path, DriveIdentity("store", "drive", 0))
    shards = ShardDirectory(tmp_path, "drive", reserve_bytes=0, system=SYSTEM)
    size = (1 << 20) + 5
    header = ShardHeader(ShardId(bytes(16), 0, 0, 0), Scheme(1, 0), size, size)
    shards.write([NewShard(header, bytes(size))])
    modes, reads = {}, []
    control, preadv = fcntl.fcntl, os.preadv

    def set_flags(fd, command, flags=0):
        if command != fcntl.F_SETFL:
            return control(fd, command, flags)
        if flags & os.O_DIRECT and not has_direct_io:
            raise OSError(errno.EINVAL, "Invalid argument")
        modes[fd] = bool(flags & os.O_DIRECT)
        return 0

    def read(fd, buffers, offset, flags):
        reads.append((modes[fd], offset % 4096, len(buffers[0]) % 4096))
        return preadv(fd, buffers, offset, flags)

    with monkeypatch.context() as patch:
        patch.setattr(fcntl, "fcntl", set_flags)
        patch.setattr(os, "preadv", read)
        assert shards.verify(header.shard_id) == header
    assert reads == [(has_direct_io, 0, 0)] * 3
    flip(shard_path(tmp_path, header.shard_id), 4096 + size - 1)
    with pytest.raises(CorruptShard):
        shards.verify(header.shard_id)
