"""Blocking shard I/O under power failures, full disks and failed syncs."""

from __future__ import annotations

import errno
import os
import resource
import shutil
from contextlib import suppress
from functools import cache

import pytest
from msgspec.structs import replace

from objstore.model.errors import CorruptShard, DriveUnavailable, ShardMissing, StorageFull
from objstore.model.instant import Instant
from objstore.model.limits import GIB, MIB
from objstore.model.names import DriveId
from objstore.storage import space_guard
from objstore.storage.aligned import AlignedBuffers
from objstore.storage.drive import DriveUsage
from objstore.storage.format import PREFIX_BYTES, directory_name, encode_prefix
from objstore.storage.layout import format_drive
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import System

CALLS = (
    "open_unnamed",
    "open_named",
    "allocate",
    "write",
    "write_direct",
    "write_at",
    "sync",
    "link_unnamed",
    "link",
    "unlink",
)


class Power(BaseException):
    """A simulated power failure. It is a `BaseException` so that no error handler runs."""


class Scripted(System):
    """Records system calls, injects a failure into one, and tracks which files are synced."""

    def __init__(self, *, fail_at=0, error=None, fail_call="", unnamed=True):
        self.number = 0
        self.fail_at = fail_at
        self.error = error or Power()
        self.fail_call = fail_call
        self.unnamed = unnamed
        self.is_dead = False
        self.calls = []
        self.synced = set()

    def _step(self, call):
        if self.is_dead:
            raise Power
        self.number += 1
        self.calls.append(call)
        if self.number == self.fail_at or call == self.fail_call:
            self.is_dead = isinstance(self.error, Power)
            raise self.error

    def open_unnamed(self, directory):
        self._step("open_unnamed")
        if not self.unnamed:
            raise OSError(errno.EOPNOTSUPP, "no O_TMPFILE here")
        return super().open_unnamed(directory)

    def open_named(self, path):
        self._step("open_named")
        return super().open_named(path)

    def allocate(self, fd, size_bytes):
        self._step("allocate")
        super().allocate(fd, size_bytes)

    def write(self, fd, buffers):
        if self.number + 1 == self.fail_at:
            # The crash or full disk interrupts the write halfway.
            super().write(fd, [buffers[0][:100]])
        self._step("write")
        super().write(fd, buffers)
        self.synced.discard(os.fstat(fd).st_ino)

    def write_direct(self, fd, buffers):
        if self.number + 1 == self.fail_at:
            super().write_direct(fd, buffers[:1])
        self._step("write_direct")
        super().write_direct(fd, buffers)
        self.synced.discard(os.fstat(fd).st_ino)

    def write_at(self, fd, data, offset):
        if data:
            self._step("write_at")
        super().write_at(fd, data, offset)
        self.synced.discard(os.fstat(fd).st_ino)

    def sync(self, fd):
        self._step("sync")
        super().sync(fd)
        self.synced.add(os.fstat(fd).st_ino)

    def link_unnamed(self, fd, path):
        self._step("link_unnamed")
        assert os.fstat(fd).st_ino in self.synced, "a name was given to bytes that may be lost"
        super().link_unnamed(fd, path)

    def link(self, source, path):
        self._step("link")
        assert source.stat().st_ino in self.synced, "a name was given to bytes that may be lost"
        super().link(source, path)

    def unlink(self, path):
        self._step("unlink")
        super().unlink(path)


@pytest.fixture(scope="module")
def formatted(module_disk_path):
    """One formatted directory for all tests of the module."""
    from objstore.model.instant import Instant
    from objstore.storage import DriveIdentity

    directory = module_disk_path / "d"
    format_drive(directory, DriveIdentity("c", DriveId("d"), Instant(1)))
    return directory


@pytest.fixture
def serve(formatted):
    def _serve(system=None, reserve_bytes=0):
        return ShardDirectory(
            formatted, DriveId("d"), reserve_bytes=reserve_bytes, system=system or System()
        )

    yield _serve
    for path in [
        *formatted.glob("shards/*/*"),
        *formatted.glob("tmp/*"),
        *formatted.glob("quarantine/*"),
    ]:
        path.unlink()
    shutil.rmtree(formatted / "trash")
    (formatted / "trash").mkdir()


def files(directory):
    return sorted(path.name for path in directory.glob("shards/*/*"))


def test_write_syncs_the_file_before_the_link_and_the_directory_after(serve, make_shard):
    system = Scripted()
    serve(system).write([make_shard()])
    assert system.calls == ["open_unnamed", "allocate", "write", "sync", "link_unnamed", "sync"]


def test_upload_writes_its_shard_under_the_final_name(serve, make_shard):
    system = Scripted()
    serve(system).write([replace(make_shard(), is_fresh=True)])
    assert system.calls == ["open_named", "allocate", "write", "sync", "sync"]


@pytest.mark.parametrize("is_fresh", [True, False], ids=["retry", "repair"])
@pytest.mark.parametrize("is_direct", [True, False], ids=["direct", "cached"])
@pytest.mark.parametrize("fail_at", range(2, 6))
def test_file_of_an_interrupted_upload_is_replaced_or_synced_by_the_next_write(
    formatted, serve, make_shard, aligned, fail_at, is_direct, is_fresh
):
    shard = make_shard(aligned(300_000) if is_direct else b"x" * 5000)
    with pytest.raises(Power):
        serve(Scripted(fail_at=fail_at)).write([replace(shard, is_fresh=True)])
    (path,) = formatted.glob("shards/*/*")
    drive = serve(system := Scripted())
    with suppress(CorruptShard):
        drive.stat(shard.header.shard_id)  # as the sweep does
    drive.write([replace(shard, is_fresh=is_fresh)])
    assert drive.verify(shard.header.shard_id) == shard.header
    assert {path.stat().st_ino, path.parent.stat().st_ino} <= system.synced
    assert drive.usage().errors_count == 0


@pytest.mark.parametrize("call", ["open_named", "allocate", "write", "sync"])
def test_upload_on_full_disk_leaves_no_file(formatted, serve, make_shard, call):
    system = Scripted(fail_call=call, error=OSError(errno.ENOSPC, "full"))
    with pytest.raises(StorageFull):
        serve(system).write([replace(make_shard(), is_fresh=True)])
    assert files(formatted) == []


def test_slow_upload_that_fails_keeps_the_shard_that_a_repair_wrote_meanwhile(serve, make_shard):
    shard = make_shard()

    class Overtaken(System):
        def write(self, _fd, _buffers):
            serve().write([shard])
            raise OSError(errno.EIO, "medium error")

    with pytest.raises(DriveUnavailable):
        serve(Overtaken()).write([replace(shard, is_fresh=True)])
    assert serve().verify(shard.header.shard_id) == shard.header


@cache
def counting(size):
    return b"".join(number.to_bytes(4, "big") for number in range(size // 4 + 1))[:size]


@pytest.fixture
def aligned():
    """Allocates aligned buffers, like those of an upload."""
    buffers = AlignedBuffers(arena_bytes=4 * MIB)

    def _aligned(size):
        view = buffers.take(size)
        view[:] = counting(size)
        return view

    return _aligned


@pytest.mark.parametrize(
    ("size", "writes"),
    [
        (4096, ["write_direct"]),
        (200_704, ["write_direct"]),
        (4097, ["allocate", "write"]),
        (262_143, ["allocate", "write"]),
        (262_145, ["write_at", "write_direct"]),
        (MIB - 1, ["write_at", "write_direct"]),
    ],
)
def test_aligned_payload_is_written_with_direct_io_unless_it_is_small_and_ends_within_a_page(
    formatted, serve, make_shard, aligned, size, writes
):
    """The file's contents and the order of syncs are the same either way."""
    system = Scripted()
    drive, shard = serve(system), make_shard(aligned(size))
    drive.write([shard])
    assert system.calls == ["open_unnamed", *writes, "sync", "link_unnamed", "sync"]
    path = formatted / "shards" / directory_name(shard.header.shard_id) / shard.header.shard_id.name
    assert path.read_bytes() == encode_prefix(shard) + bytes(shard.payload)
    assert drive.verify(shard.header.shard_id) == shard.header


def test_direct_write_reads_nothing_back_from_the_device(serve, make_shard, aligned):
    """On a hard disk, reading and rewriting the last page would cost two seeks for each shard."""
    drive = serve()
    shards = [make_shard(aligned(300_000), block=block) for block in range(10)]
    reading = []
    for shard in shards:
        before = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        drive.write([shard])
        reading.append(resource.getrusage(resource.RUSAGE_THREAD).ru_inblock > before)
    assert not all(reading)  # Some writes may read a bitmap of the filesystem.


@pytest.mark.parametrize("code", [errno.EINVAL, errno.EOPNOTSUPP])
def test_drive_switches_permanently_to_buffered_writes_if_direct_io_is_unsupported(
    serve, make_shard, aligned, code
):
    system = Scripted(fail_call="write_direct", error=OSError(code, "not here"))
    drive = serve(system)
    for block in range(2):
        shard = make_shard(aligned(300_000), block=block)
        drive.write([shard])
        assert drive.verify(shard.header.shard_id) == shard.header
    assert system.calls.count("write_direct") == 1


def test_write_falls_back_to_buffered_io_if_direct_io_fails_partway_through_the_shard(
    serve, make_shard, aligned
):
    """A filesystem may reject the alignment of a later buffer."""

    class Halfway(System):
        def write_direct(self, fd, buffers):
            super().write_direct(fd, buffers[:1])
            super().write_direct(fd, [buffers[1][1:4097]])

    drive, shard = serve(Halfway()), make_shard(aligned(300_000))
    drive.write([shard])
    assert drive.verify(shard.header.shard_id) == shard.header


@pytest.mark.parametrize("call", ["write_direct", "write_at"])
def test_direct_write_on_full_disk_leaves_no_file(formatted, serve, make_shard, aligned, call):
    system = Scripted(fail_call=call, error=OSError(errno.ENOSPC, "full"))
    with pytest.raises(StorageFull):
        serve(system).write([make_shard(aligned(300_000))])
    assert files(formatted) == []


def test_io_error_in_direct_write_does_not_cause_a_switch_to_buffered_writes(
    serve, make_shard, aligned
):
    system = Scripted(fail_call="write_direct", error=OSError(errno.EIO, "medium error"))
    with pytest.raises(DriveUnavailable):
        serve(system).write([make_shard(aligned(300_000))])
    assert "write" not in system.calls


def test_batch_of_shards_in_the_same_directory_syncs_that_directory_only_once(serve, make_shard):
    """Syncs dominate the cost of a write on a real disk."""
    system = Scripted()
    serve(system).write([make_shard(block=block) for block in range(4)])
    assert system.calls.count("sync") == 4 + 1


@pytest.mark.parametrize("unnamed", [True, False], ids=["O_TMPFILE", "named"])
@pytest.mark.parametrize("is_direct", [True, False], ids=["direct", "cached"])
@pytest.mark.parametrize("fail_at", range(1, 21))
def test_power_failure_leaves_complete_shards_or_none(
    formatted, serve, make_shard, aligned, fail_at, is_direct, unnamed
):
    payloads = [aligned(300_000) if is_direct else bytes([block]) * 5000 for block in range(2)]
    shards = [make_shard(payload, block=block) for block, payload in enumerate(payloads)]
    system = Scripted(fail_at=fail_at, unnamed=unnamed)
    try:
        serve(system).write(shards)
        crashed = False
    except Power:
        crashed = True
    after = serve()
    after.empty_work_directory()
    assert list(formatted.glob("tmp/*")) == []
    names = files(formatted)
    for shard in shards:
        if shard.header.shard_id.name in names:
            assert after.verify(shard.header.shard_id) == shard.header
        else:
            assert crashed
    after.write(shards)
    assert len(files(formatted)) == 2


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize("call", ["open_unnamed", "allocate", "write", "sync", "link_unnamed"])
def test_write_on_full_disk_leaves_no_file(formatted, serve, make_shard, call, code):
    system = Scripted(fail_call=call, error=OSError(code, "full"))
    drive = serve(system)
    with pytest.raises(StorageFull):
        drive.write([make_shard()])
    assert files(formatted) == []
    system.fail_call = ""
    drive.write([make_shard()])
    assert len(files(formatted)) == 1


def test_failed_batch_removes_the_shards_it_already_wrote(formatted, serve, make_shard):
    """They would otherwise use space until the sweep."""
    system = Scripted(fail_at=7, error=OSError(errno.ENOSPC, "full"))
    with pytest.raises(StorageFull):
        serve(system).write([make_shard(block=0), make_shard(block=1)])
    assert files(formatted) == []


@pytest.mark.parametrize("fail_at", [4, 6], ids=["file", "directory"])
def test_failed_fsync_disables_the_drive(formatted, serve, make_shard, fail_at):
    """The next fsync could report success for pages that the kernel has dropped."""
    system = Scripted(fail_at=fail_at, error=OSError(errno.EIO, "medium error"))
    drive = serve(system)
    with pytest.raises(DriveUnavailable, match="out of service"):
        drive.write([make_shard()])
    assert files(formatted) == []
    system.fail_at = 0
    for call in (
        lambda: drive.write([make_shard()]),
        lambda: drive.read(make_shard().header.shard_id, start=0, length=1),
        drive.check_in_service,
    ):
        with pytest.raises(DriveUnavailable, match="out of service"):
            call()


def test_read_only_filesystem_raises_drive_unavailable(serve, make_shard):
    """It is neither a full disk nor shard corruption."""
    system = Scripted(fail_call="open_unnamed", error=OSError(errno.EROFS, "read-only"))
    drive = serve(system)
    with pytest.raises(DriveUnavailable):
        drive.write([make_shard()])
    assert drive.usage().errors_count == 1


def test_write_without_o_tmpfile_uses_named_temporary_files(formatted, serve, make_shard):
    """Some network and FUSE filesystems lack O_TMPFILE. It is tried only once."""
    system = Scripted(unnamed=False)
    drive = serve(system)
    drive.write([make_shard(block=0)])
    drive.write([make_shard(block=1)])
    assert system.calls.count("open_unnamed") == 1
    assert len(files(formatted)) == 2
    assert list(formatted.glob("tmp/*")) == []


def test_writing_a_shard_again_quarantines_its_corrupt_copy(formatted, serve, make_shard):
    """An operator can then inspect it."""
    drive, shard = serve(), make_shard(b"x" * 100)
    drive.write([shard])
    path = formatted / "shards" / directory_name(shard.header.shard_id) / shard.header.shard_id.name
    path.write_bytes(b"garbage")
    drive.write([shard])
    assert (formatted / "quarantine" / path.name).read_bytes() == b"garbage"
    assert path.read_bytes() == encode_prefix(shard) + shard.payload


@pytest.mark.parametrize("size", [0, 100, PREFIX_BYTES, PREFIX_BYTES + 99])
def test_truncated_shard_is_corrupt(formatted, serve, make_shard, size):
    """fsck may truncate files, and repair must restore them."""
    drive, shard = serve(), make_shard(b"x" * 100)
    drive.write([shard])
    path = formatted / "shards" / directory_name(shard.header.shard_id) / shard.header.shard_id.name
    os.truncate(path, size)
    for call in (drive.verify, drive.stat):
        with pytest.raises(CorruptShard) as caught:
            call(shard.header.shard_id)
        assert caught.value.detail["drive"] == "d"
    with pytest.raises(CorruptShard):
        drive.read(shard.header.shard_id, start=0, length=1)


def test_unreadable_shard_is_corrupt(formatted, serve, make_shard):
    """A bad sector costs one shard, not the drive."""
    drive, shard = serve(), make_shard()
    path = formatted / "shards" / directory_name(shard.header.shard_id) / shard.header.shard_id.name
    path.mkdir()
    try:
        with pytest.raises(CorruptShard, match="cannot be read"):
            drive.read(shard.header.shard_id, start=0, length=1)
    finally:
        path.rmdir()


def test_writes_deletes_and_reads_of_missing_shards_fail_after_the_drive_identity_file_is_replaced(
    formatted, serve, make_shard
):
    """Another drive mounted over this one must not receive its shards."""
    drive = serve()
    drive.write([make_shard()])
    path = formatted / "objstore-drive.json"
    kept = path.read_bytes()
    path.unlink()
    path.write_bytes(kept)
    for call in (
        lambda: drive.write([make_shard(block=1)]),
        lambda: drive.delete([make_shard().header.shard_id], at_once=False, now=1),
        lambda: drive.read(make_shard(block=9).header.shard_id, start=0, length=1),
    ):
        with pytest.raises(DriveUnavailable, match="changed"):
            call()
    assert len(files(formatted)) == 1


def test_vanished_mount_is_an_offline_drive_not_a_missing_shard(
    formatted, serve, make_shard, tmp_path
):
    drive = serve()
    away = tmp_path / "away"
    formatted.rename(away)
    formatted.mkdir()
    try:
        with pytest.raises(DriveUnavailable):
            drive.write([make_shard()])
        with pytest.raises(DriveUnavailable):
            drive.read(make_shard().header.shard_id, start=0, length=1)
        assert list(formatted.iterdir()) == []
    finally:
        formatted.rmdir()
        away.rename(formatted)
    with pytest.raises(ShardMissing):
        drive.read(make_shard().header.shard_id, start=0, length=1)


def test_write_to_a_nearly_full_drive_empties_the_trash_first(formatted, serve, make_shard):
    trash = formatted / "trash" / make_shard(block=7).header.shard_id.name
    with trash.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, 512 * MIB)
    free = serve().usage().free_bytes
    serve(reserve_bytes=free + 256 * MIB).write([make_shard()])
    assert not trash.exists()
    assert len(files(formatted)) == 1


def test_delete_removes_the_shard_at_once_if_moving_it_to_the_trash_fails_for_lack_of_space(
    formatted, serve, make_shard
):
    class Full(System):
        def rename(self, _source, _target):
            raise OSError(errno.ENOSPC, "full")

    drive, shard = serve(Full()), make_shard()
    drive.write([shard])
    assert drive.delete([shard.header.shard_id], at_once=False, now=Instant(1)) == 1
    assert files(formatted) == []


def test_folders_that_other_software_creates_in_tmp_and_trash_are_ignored(
    formatted, serve, make_shard
):
    """A NAS re-creates its index folder everywhere. That must not break startup or the purge."""
    indexes = [formatted / name / "@eaDir" for name in ("tmp", "trash")]
    for index in indexes:
        index.mkdir()
    drive, shard = serve(), make_shard()
    drive.empty_work_directory()
    drive.write([shard])
    drive.delete([shard.header.shard_id], at_once=False, now=Instant(1))
    assert len(list(drive.trash.purge(Instant(2**50), Instant(2)))) == 1
    for index in indexes:
        index.rmdir()  # the next test uses the same directory


def test_inode_exhaustion_error_mentions_inodes(monkeypatch, serve, make_shard):
    """`df` shows free space in that case, so the message points to `df -i`."""
    used_up = DriveUsage(GIB, GIB // 2, MIB, total_files=400, free_files=4, reserve_files=4)
    monkeypatch.setattr(space_guard, "usage_of", lambda *_: used_up)
    with pytest.raises(StorageFull, match=r"out of inodes.*free_files=4"):
        serve().write([make_shard()])


@pytest.mark.parametrize(
    ("free_bytes", "is_noticed_at_once"), [(2 * GIB, True), (100 * GIB, False)]
)
def test_write_reuses_a_recent_free_space_measurement_only_if_it_showed_ample_space(
    monkeypatch, serve, make_shard, free_bytes, is_noticed_at_once
):
    state = {"now": 1000.0, "free": free_bytes}
    monkeypatch.setattr(space_guard, "monotonic", lambda: state["now"])
    monkeypatch.setattr(
        space_guard, "usage_of", lambda *_: DriveUsage(200 * GIB, state["free"], GIB, 0, 0, 0)
    )
    drive = serve()
    drive.write([make_shard()])
    state["free"] = GIB
    if not is_noticed_at_once:
        drive.write([make_shard(block=1)])
        state["now"] += 0.2
    with pytest.raises(StorageFull):
        drive.write([make_shard(block=2)])
