"""Direct reads: the first reads of a shard bypass the page cache, and verify as much as any other read."""

from __future__ import annotations

import errno
import os

import pytest

from objstore.model.errors import CorruptShard
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.operating_system import machine
from objstore.storage import DriveIdentity, format_drive
from objstore.storage.format import CHUNK_BYTES, PREFIX_BYTES
from objstore.storage.layout import shard_path
from objstore.storage.read_history import DIRECT_READS_MAX
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import SYSTEM

PAYLOAD = os.urandom(MIB)
RANGES = [(0, MIB), (0, 1), (CHUNK_BYTES - 1, 2), (9 * CHUNK_BYTES + 5, 70_000), (MIB - 1, 1)]


@pytest.fixture
def shard_id(tmp_path, make_shard):
    format_drive(tmp_path, DriveIdentity("c", DriveId("d"), Instant(1)))
    shard = make_shard(PAYLOAD)
    opened(tmp_path).write([shard])
    return shard.header.shard_id


def opened(root):
    return ShardDirectory(root, DriveId("d"), reserve_bytes=0, system=SYSTEM)


@pytest.mark.parametrize(("start", "length"), RANGES)
def test_shard_is_read_with_direct_io_at_first_and_through_the_page_cache_after_repeated_reads(
    tmp_path, shard_id, start, length
):
    drive = opened(tmp_path)
    for _ in range(DIRECT_READS_MAX + 1):
        assert drive.open_files_count == 0
        assert drive.read(shard_id, start=start, length=length) == PAYLOAD[start : start + length]
    assert drive.open_files_count == 1


@pytest.mark.parametrize(("start", "length"), RANGES)
@pytest.mark.parametrize("damage", ["header", "payload", "longer", "shorter", "half", "empty"])
def test_direct_read_detects_corruption(tmp_path, shard_id, start, length, damage):
    path = shard_path(tmp_path, shard_id)
    data = bytearray(path.read_bytes())
    if damage in ("header", "payload"):
        data[20 if damage == "header" else PREFIX_BYTES + start] ^= 1
    else:
        data = {"longer": data + b"\0", "shorter": data[:-1], "half": data[: MIB // 2]}.get(damage)
    path.write_bytes(data or b"")
    with pytest.raises(CorruptShard):
        opened(tmp_path).read(shard_id, start=start, length=length)


def test_direct_read_is_not_retried_on_a_filesystem_without_direct_io(
    tmp_path, shard_id, monkeypatch
):
    real, refused = os.open, []

    def refusing(path, flags, *mode):
        if flags & machine.DIRECT:
            refused.append(path)
            raise OSError(errno.EINVAL, "Invalid argument")
        return real(path, flags, *mode)

    monkeypatch.setattr(os, "open", refusing)
    drive = opened(tmp_path)
    for _ in range(2):
        assert drive.read(shard_id, start=0, length=9) == PAYLOAD[:9]
        drive.close_files()
    assert len(refused) == 1
    assert drive.usage().errors_count == 0
