"""The open file cache: cached reads return the same bytes as reads by name, and idle files are closed."""

from __future__ import annotations

import errno
import gc
import os

import pytest

from objstore.model.errors import CorruptShard, DriveUnavailable, ShardMissing
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.operating_system import machine
from objstore.storage import DriveIdentity, format_drive, shard_directory
from objstore.storage.format import CHUNK_BYTES, PREFIX_BYTES, directory_name
from objstore.storage.open_shards import GENERATION_MAX, OpenShard, OpenShards
from objstore.storage.read_history import DIRECT_READS_MAX
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import SYSTEM, System

PAYLOAD = os.urandom(3 * CHUNK_BYTES + 1000)


@pytest.fixture
def root(tmp_path):
    directory = tmp_path / "drive"
    format_drive(directory, DriveIdentity("c", DriveId("d"), Instant(1)))
    return directory


@pytest.fixture
def now(monkeypatch):
    """The drive's monotonic clock, which only the test advances."""
    time = [1000.0]
    monkeypatch.setattr(shard_directory, "monotonic", lambda: time[0])
    return time


@pytest.fixture
def drive(root, now):
    return ShardDirectory(root, DriveId("d"), reserve_bytes=0, system=SYSTEM)


@pytest.fixture
def shard(drive, make_shard):
    """A shard that has been read often enough to be cached."""
    made = make_shard(PAYLOAD)
    drive.write([made])
    shard_id = made.header.shard_id
    assert drive.read_cached(shard_id, start=0, length=1) is None, "nothing was read yet"
    for _ in range(DIRECT_READS_MAX + 1):
        drive.read(shard_id, start=0, length=len(PAYLOAD))
    assert drive.read_cached(shard_id, start=0, length=1) == PAYLOAD[:1]
    return shard_id


def path_of(root, shard_id):
    return root / "shards" / directory_name(shard_id) / shard_id.name


def open_files(root):
    """Return the files below a directory that this process has open, including deleted ones."""
    found = []
    for name in os.listdir("/proc/self/fd"):
        try:
            target = os.readlink(f"/proc/self/fd/{name}")
        except OSError:
            continue
        if target.startswith(f"{root}/"):
            found.append(target)
    return found


@pytest.mark.parametrize(
    ("start", "length"),
    [
        (0, 1),
        (0, CHUNK_BYTES),
        (CHUNK_BYTES - 1, 2),
        (5, 2 * CHUNK_BYTES),
        (len(PAYLOAD) - 7, 7),
        (3 * CHUNK_BYTES, 1000),
        (0, len(PAYLOAD)),
    ],
)
def test_page_cache_read_returns_the_requested_range(drive, shard, start, length):
    assert drive.read_cached(shard, start=start, length=length) == PAYLOAD[start : start + length]


def test_page_cache_read_beyond_the_end_of_a_shard_returns_none_and_normal_read_raises(
    drive, shard
):
    """`read` reports the shard as corrupt."""
    assert drive.read_cached(shard, start=len(PAYLOAD) - 1, length=2) is None
    with pytest.raises(CorruptShard, match="shorter than the requested range"):
        drive.read(shard, start=len(PAYLOAD) - 1, length=2)


def test_page_cache_read_uses_the_nowait_flag(drive, shard, monkeypatch):
    """The event loop must never wait for a drive."""
    asked = []

    def read_into(descriptor, buffer, offset, flags=0):
        asked.append(flags)
        return real(descriptor, buffer, offset, flags)

    real = machine.read_into
    monkeypatch.setattr(machine, "read_into", read_into)
    assert drive.read_cached(shard, start=0, length=1) == PAYLOAD[:1]
    assert asked == [machine.READ_AT_ONCE]


def test_page_cache_read_is_not_tried_again_on_a_filesystem_without_nowait(
    drive, shard, monkeypatch
):
    """On a network filesystem, even `fstat` could block the event loop."""
    asked = []

    def refuse(*_):
        asked.append(1)
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr(OpenShard, "read_cached", refuse)
    for _ in range(3):
        assert drive.read_cached(shard, start=0, length=1) is None
    assert len(asked) == 1
    assert drive.read(shard, start=0, length=1) == PAYLOAD[:1]


def test_page_cache_miss_does_not_disable_later_page_cache_reads(drive, shard, monkeypatch):

    def not_there(*_):
        raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")

    with monkeypatch.context() as patch:
        patch.setattr(OpenShard, "read_cached", not_there)
        assert drive.read_cached(shard, start=0, length=1) is None
    assert drive.read_cached(shard, start=0, length=1) == PAYLOAD[:1]


@pytest.mark.parametrize("keeps_time", [False, True], ids=["noticed", "silent"])
def test_payload_corruption_in_a_cached_file_is_detected(drive, shard, root, keeps_time):
    """Every read verifies, even if the file was opened before the corruption."""
    path = path_of(root, shard)
    before = path.stat()
    with path.open("r+b") as file:
        file.seek(PREFIX_BYTES + CHUNK_BYTES)
        file.write(bytes([PAYLOAD[CHUNK_BYTES] ^ 1]))
    if keeps_time:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert drive.read_cached(shard, start=CHUNK_BYTES, length=1) is None
    with pytest.raises(CorruptShard):
        drive.read(shard, start=CHUNK_BYTES, length=1)
    assert drive.read(shard, start=0, length=CHUNK_BYTES) == PAYLOAD[:CHUNK_BYTES]


def test_header_corruption_in_a_cached_file_is_detected(drive, shard, root):
    """The header is decoded once per open, so an overwritten file must be reopened."""
    with path_of(root, shard).open("r+b") as file:
        file.seek(20)
        file.write(b"\xff")
    assert drive.read_cached(shard, start=0, length=1) is None
    with pytest.raises(CorruptShard, match="header"):
        drive.read(shard, start=0, length=1)


def test_read_opens_the_repaired_shard_if_the_cached_descriptor_points_to_the_corrupt_file(
    drive, shard, root
):
    """Another process has repaired the shard, and the open descriptor refers to the quarantined file."""
    path = path_of(root, shard)
    sound, status = path.read_bytes(), path.stat()
    with path.open("r+b") as file:
        file.seek(PREFIX_BYTES)
        file.write(bytes([PAYLOAD[0] ^ 1]))
    path.rename(root / "quarantine" / path.name)
    moved = root / "quarantine" / path.name
    os.utime(moved, ns=(status.st_atime_ns, status.st_mtime_ns))
    path.write_bytes(sound)
    assert drive.read_cached(shard, start=0, length=1) is None
    assert drive.read(shard, start=0, length=1) == PAYLOAD[:1]


def test_deleted_shard_is_readable_until_the_trash_is_purged(drive, shard, root):
    """A download that began before the delete can finish. The purge frees the space immediately."""
    drive.delete([shard], at_once=False, now=Instant(5_000))
    assert drive.read(shard, start=0, length=10) == PAYLOAD[:10]
    drive.trash.free(lambda: False)
    assert drive.read_cached(shard, start=0, length=10) is None
    with pytest.raises(ShardMissing):
        drive.read(shard, start=0, length=10)
    assert open_files(root / "trash") == []


def test_shard_deleted_without_using_the_trash_is_unreadable_at_once_and_its_file_is_closed(
    drive, shard, root
):
    drive.delete([shard], at_once=True, now=Instant(5_000))
    assert drive.read_cached(shard, start=0, length=1) is None
    with pytest.raises(ShardMissing):
        drive.read(shard, start=0, length=1)
    assert open_files(root / "shards") == []


def test_externally_removed_shard_is_missing_although_its_file_is_still_open(drive, shard, root):
    """Open descriptors must not hide a loss from repair."""
    path_of(root, shard).unlink()
    assert drive.read_cached(shard, start=0, length=1) is None
    with pytest.raises(ShardMissing):
        drive.read(shard, start=0, length=1)
    assert open_files(root / "shards") == []


def test_removed_drive_directory_is_detected_although_shard_files_are_still_open(
    drive, shard, root, now
):
    """Open files keep working, but the drive must fail at its next identity check."""
    root.rename(root.with_name("away"))
    now[0] += 0.2
    assert drive.read_cached(shard, start=0, length=1) is None
    with pytest.raises(DriveUnavailable, match="is missing"):
        drive.read(shard, start=0, length=1)


def test_page_cache_read_after_a_failed_fsync_returns_none(root, now, make_shard):

    class Failing(System):
        fails = False

        def sync(self, fd):
            if self.fails:
                raise OSError(5, "medium error")
            super().sync(fd)

    system = Failing()
    drive = ShardDirectory(root, DriveId("d"), reserve_bytes=0, system=system)
    shard = make_shard(PAYLOAD)
    drive.write([shard])
    for _ in range(DIRECT_READS_MAX + 1):
        drive.read(shard.header.shard_id, start=0, length=1)
    system.fails = True
    with pytest.raises(DriveUnavailable):
        drive.write([make_shard(block=1)])
    assert drive.read_cached(shard.header.shard_id, start=0, length=1) is None
    with pytest.raises(DriveUnavailable):
        drive.read(shard.header.shard_id, start=0, length=1)


def test_cached_file_is_closed_once_it_goes_unread_between_two_eviction_passes(drive, shard, root):
    drive.close_idle()
    assert drive.read_cached(shard, start=0, length=1) == PAYLOAD[:1]
    drive.close_idle()
    assert len(open_files(root / "shards")) == 1
    drive.close_idle()
    assert open_files(root / "shards") == []
    assert drive.open_files_count == 0
    assert drive.read(shard, start=0, length=9) == PAYLOAD[:9]


def test_open_file_count_is_bounded(drive, root, make_shard):
    shards = [make_shard(b"x", block=block) for block in range(3 * GENERATION_MAX)]
    for start in range(0, len(shards), 64):
        drive.write(shards[start : start + 64])
    for shard in shards * (DIRECT_READS_MAX + 1):
        drive.read(shard.header.shard_id, start=0, length=1)
    assert 0 < drive.open_files_count <= 2 * GENERATION_MAX
    assert len(open_files(root / "shards")) <= 2 * GENERATION_MAX


def test_evicted_file_stays_open_while_it_is_in_use(tmp_path):
    """If it were closed during a read, its descriptor number could be reused for another file."""
    (tmp_path / "f").write_bytes(b"x")
    cache, shard_id = OpenShards(), object()
    opened = OpenShard(os.open(tmp_path / "f", os.O_RDONLY))
    cache.add(shard_id, opened)
    cache.drop([shard_id])
    assert len(open_files(tmp_path)) == 1
    del opened
    gc.collect()
    assert open_files(tmp_path) == []


def test_read_that_runs_out_of_file_descriptors_closes_cached_files_and_succeeds(
    drive, shard, monkeypatch, make_shard
):
    other = make_shard(b"y", block=1)
    drive.write([other])
    real, opened = os.open, []

    def scarce(path, flags, *mode, **named):
        if not opened and drive.open_files_count:
            opened.append(path)
            raise OSError(24, "Too many open files")
        return real(path, flags, *mode, **named)

    monkeypatch.setattr(shard_directory.os, "open", scarce)
    assert drive.read(other.header.shard_id, start=0, length=1) == b"y"
    assert opened
    assert drive.read_cached(shard, start=0, length=1) is None
