"""Batches of shards: their shared syncs, power failures at each step, and the order of their reads."""

from __future__ import annotations

import errno
import hashlib
import os
from random import Random

import pytest

from objstore.model.errors import DriveUnavailable, StorageFull, Unsupported
from objstore.model.names import DataId, DriveId, linked_data_id
from objstore.operating_system import machine
from objstore.operating_system.machine import filesystems
from objstore.operating_system.machine.mounts import Mount
from objstore.storage import NewShard, ShardId, new_files
from objstore.storage.direct_reads import DirectReads
from objstore.storage.drive import Depth, ShardRequest
from objstore.storage.layout import format_drive, shard_path
from objstore.storage.shard_directory import ShardDirectory
from tests.unit.storage.test_shard_directory import Power, Scripted

COUNT = 10


class Batched(Scripted):
    def __init__(self, **options):
        super().__init__(**options)
        self.written_out = set()

    def write_out(self, fd, *, waits):
        self._step("write_out")
        super().write_out(fd, waits=waits)
        if waits:
            self.written_out.add(os.fstat(fd).st_ino)

    def sync_filesystem(self, _fd):
        """The real call would wait for everything else that the machine writes."""
        self._step("sync_filesystem")
        self.synced |= self.written_out


@pytest.fixture(params=[True, False], ids=["dedicated", "shared"])
def is_dedicated(request, monkeypatch):
    monkeypatch.setattr(new_files, "syncs_as_a_whole", lambda _: request.param)
    monkeypatch.setattr(new_files, "_WHOLE_SYNC_FILES_MIN", COUNT)
    return request.param


@pytest.fixture
def serve(tmp_path, identity, monkeypatch):
    monkeypatch.setattr(new_files, "is_copy_on_write", lambda _: False)
    format_drive(tmp_path, identity)
    return lambda system: ShardDirectory(tmp_path, DriveId("d"), reserve_bytes=0, system=system)


@pytest.fixture
def shards(make_shard):
    ids = (hashlib.sha256(b"%d" % number).digest()[:16] for number in range(COUNT))
    return [make_shard(data_id * 300, data_id=data_id) for data_id in ids]


def nothing():
    pass


def read(drive, shards, depth):
    requests = [ShardRequest(one.header.shard_id, len(one.payload)) for one in shards]
    return drive.read_batch(requests, depth, nothing)


def test_all_data_is_on_the_device_before_the_first_sync(serve, shards, tmp_path, is_dedicated):
    """One journal commit then covers all files, and a second one all names."""
    serve(system := Batched()).write_batch(shards, nothing)
    folders = {path.parent.stat().st_ino for path in tmp_path.glob("shards/*/*")}
    syncs = ["sync_filesystem"] if is_dedicated else ["sync"] * COUNT
    assert system.calls[4 * COUNT :] == [
        *["write_out"] * COUNT,
        *syncs,
        *["link_unnamed"] * COUNT,
        *["sync"] * len(folders),
    ]
    assert folders <= system.synced


@pytest.mark.usefixtures("is_dedicated")
def test_power_failure_leaves_complete_shards_or_none(serve, shards, tmp_path):
    """`Scripted` also rejects a name for a file that was not synced."""
    for fail_at in range(1, 7 * COUNT):
        with pytest.raises(Power):
            serve(Batched(fail_at=fail_at)).write_batch(shards, nothing)
        drive = serve(system := Batched())
        for shard, found in zip(shards, read(drive, shards, Depth.PAYLOAD), strict=True):
            assert found.is_missing or found.payload == shard.payload
        read(drive, shards, Depth.NAME)
        for path in tmp_path.glob("shards/*/*"):
            assert path.parent.stat().st_ino in system.synced, "it would count as healed"
            path.unlink()


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC])
def test_failed_sync_names_no_file(serve, shards, tmp_path, is_dedicated, code):
    call = "sync_filesystem" if is_dedicated else "sync"
    drive = serve(Batched(fail_call=call, error=OSError(code, "failed")))
    with pytest.raises(DriveUnavailable if code == errno.EIO else StorageFull):
        drive.write_batch(shards, nothing)
    assert drive.is_disabled == (code == errno.EIO)
    assert not [*tmp_path.glob("shards/*/*")]


def test_filesystem_without_unnamed_files_declines_a_batch(serve, shards):
    drive = serve(Batched(unnamed=False))
    with pytest.raises(Unsupported):
        drive.write_batch(shards, nothing)
    assert drive.usage().errors_count == 0


def test_names_of_one_origin_share_a_file(serve, shards, tmp_path):
    first = shards[0]
    ids = [
        linked_data_id(DataId(bytes([n]) * 16), first.header.shard_id.data_id, 0) for n in (1, 2)
    ]
    copies = [NewShard(first.header.named(ShardId(one, 0, 0, 0)), first.payload) for one in ids]
    serve(system := Batched()).write_batch([copies[0], first, copies[1], first], nothing)
    assert system.calls.count("write") == 1
    inodes = [path.stat().st_ino for path in tmp_path.glob("shards/*/*")]
    assert inodes == inodes[:1] * 3


@pytest.mark.parametrize("depth", [Depth.VERIFY, Depth.PAYLOAD])
def test_files_are_read_by_their_position(serve, shards, tmp_path, monkeypatch, depth):
    drive = serve(Batched())
    drive.write_batch(shards, nothing)
    inodes = [shard_path(tmp_path, one.header.shard_id).stat().st_ino for one in shards]
    Random(1).shuffle(inodes)
    monkeypatch.setattr(machine, "disk_position", lambda fd: inodes.index(os.fstat(fd).st_ino))
    order, directly = [], DirectReads._directly

    def record(self, fd, work):
        order.append(os.fstat(fd).st_ino)
        return directly(self, fd, work)

    monkeypatch.setattr(DirectReads, "_directly", record)
    assert [one.header for one in read(drive, shards, depth)] == [one.header for one in shards]
    assert order == inodes


@pytest.mark.parametrize(
    ("point", "kind", "source", "directory", "expected"),
    [
        ("/mnt/a", "ext4", "/", "/mnt/a", True),
        ("/mnt/a", "xfs", "/", "/mnt/a/store", True),
        ("/data", "ext4", "/store", "/data", True),
        ("/data", "ext4", "/var/lib/volumes/a", "/data", False),
        ("/home", "ext4", "/", "/home/user/store", False),
        ("/", "ext4", "/", "/store", False),
        ("/mnt/a", "fuse.mergerfs", "/", "/mnt/a", False),
    ],
)
def test_only_a_dedicated_filesystem_is_synced_as_a_whole(
    monkeypatch, point, kind, source, directory, expected
):
    path = machine.ConcretePath
    monkeypatch.setattr(filesystems, "_mount", lambda _: Mount(path(point), kind, source))
    assert filesystems.syncs_as_a_whole(path(directory)) == expected
