"""Names of one origin that are written separately share a file, and the index that joins them keeps no space."""

from __future__ import annotations

import errno
import os
from concurrent.futures import ThreadPoolExecutor
from itertools import count, permutations

import pytest

from objstore.model.errors import CorruptShard, DriveUnavailable, ShardMissing, StorageFull
from objstore.model.instant import Instant
from objstore.model.names import DataId, DriveId, linked_data_id
from objstore.storage import origins
from objstore.storage.layout import ORIGINS_NAME, format_drive, shard_path
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import System
from tests.unit.storage.test_shard_directory import Power, Scripted

ORIGIN, BODY = DataId(b"\x01" * 16), b"shared bytes" * 1000
NOW, LATER = Instant(1_000), Instant(2**50)
ORDERS = [*permutations(range(3))]


@pytest.fixture
def root(tmp_path, identity):
    format_drive(tmp_path, identity)
    return tmp_path


@pytest.fixture
def name(make_shard):
    """Builds the shard of the origin for number 0, and that of a linked copy for any other."""

    def _name(number, payload=BODY):
        linked = linked_data_id(DataId(number.to_bytes(16, "big")), ORIGIN, 0)
        return make_shard(payload, data_id=linked if number else ORIGIN)

    return _name


def serve(root, system=None, reserve_bytes=0):
    return ShardDirectory(
        root, DriveId("d"), reserve_bytes=reserve_bytes, system=system or System()
    )


def ids(*shards):
    return [shard.header.shard_id for shard in shards]


def files(root, pattern="shards/*/*"):
    return {path.stat().st_ino for path in root.glob(pattern)}


def index(root):
    return files(root, f"{ORIGINS_NAME}/*/*")


def purge(drive):
    return sum(filter(None, drive.trash.purge(LATER, NOW)))


@pytest.mark.parametrize("order", ORDERS)
def test_names_share_a_file_in_any_order_and_across_restarts(root, name, order):
    for number in order:
        serve(root).write([name(number)])
    assert len(files(root)) == 1
    for shard_id in ids(*map(name, order)):
        assert serve(root).read(shard_id, start=0, length=len(BODY)) == BODY


def test_concurrent_writes_share_a_file(root, name):
    drive = serve(root)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: drive.write([name(number)]), range(40)))
    assert len(files(root)) == 1


def test_a_name_is_shared_after_the_earlier_one_was_deleted_to_the_trash(root, name):
    drive = serve(root)
    drive.write([name(1), name(2)])
    drive.delete(ids(name(1)), at_once=True, now=NOW)
    drive.delete(ids(name(2)), at_once=False, now=NOW)
    drive.write([name(3)])
    assert files(root) == files(root, "trash/dated/*/*")


def test_uploads_and_links_are_not_indexed(root, name):
    drive = serve(root)
    drive.write([name(0)])
    drive.link([tuple(ids(name(0), name(1)))])
    assert not (root / ORIGINS_NAME).exists()


@pytest.mark.parametrize("order", ORDERS)
def test_the_repaired_names_of_a_damaged_file_share_a_new_one(root, name, order):
    drive = serve(root)
    drive.write([*map(name, range(3))])
    with shard_path(root, name(0).header.shard_id).open("r+b") as file:
        file.seek(5000)
        file.write(b"rot")
    for number in order:
        drive.write([name(number)])
        drive.verify(name(number).header.shard_id)
    assert len(files(root)) == len(files(root, "quarantine/*")) == 1


def test_other_bytes_of_the_same_origin_are_never_shared(root, name):
    drive, other = serve(root), BODY[::-1]
    drive.write([name(1), name(2, other)])
    assert drive.read(name(2).header.shard_id, start=0, length=len(BODY)) == other
    with pytest.raises(CorruptShard):
        drive.write([name(1, other)])
    assert drive.read(name(1).header.shard_id, start=0, length=len(BODY)) == BODY


def test_a_further_name_needs_no_space(root, name, make_shard):
    serve(root).write([name(1)])
    full = serve(root, reserve_bytes=2**60)
    full.write([name(0), name(2)])
    with pytest.raises(StorageFull):
        full.write([make_shard(data_id=b"\x02" * 16)])


def test_names_share_a_second_file_at_the_limit_of_links(root, name):
    class Limited(System):
        def link(self, source, path):
            if source.stat().st_nlink >= 6:
                raise OSError(errno.EMLINK, "too many links")
            super().link(source, path)

    serve(root, Limited()).write([*map(name, range(1, 11))])
    assert len(files(root)) == 2


@pytest.mark.parametrize(
    ("code", "expected", "errors_count"),
    [
        (errno.EMLINK, ShardMissing, 0),
        (errno.EOPNOTSUPP, ShardMissing, 0),
        (errno.ENOSPC, StorageFull, 0),
        (errno.EIO, DriveUnavailable, 1),
        (errno.EROFS, DriveUnavailable, 1),
        (errno.EACCES, DriveUnavailable, 1),
    ],
)
def test_a_failed_link_reports_its_cause(root, name, code, expected, errors_count):
    class Failing(System):
        def link(self, source, path):
            raise OSError(code, os.strerror(code))

    serve(root).write([name(0)])
    drive = serve(root, Failing())
    with pytest.raises(expected):
        drive.link([tuple(ids(name(0), name(1)))])
    assert (drive.usage().errors_count, drive.failure) == (errors_count, "")


def test_a_link_to_a_missing_origin_uses_a_written_name(root, name):
    drive, link = serve(root), tuple(ids(name(0), name(2)))
    with pytest.raises(ShardMissing):
        drive.link([link])
    drive.write([name(1)])
    drive.link([link])
    assert drive.read(link[1], start=0, length=len(BODY)) == BODY


@pytest.mark.parametrize("at_once", [False, True])
@pytest.mark.parametrize("last", [0, 2])
def test_the_last_name_frees_the_space(root, name, at_once, last):
    drive = serve(root)
    drive.write([name(1), name(last)])
    size = shard_path(root, name(1).header.shard_id).stat().st_size
    drive.delete(ids(name(1)), at_once=at_once, now=NOW)
    assert sum(drive.trash.sizes()) == 0
    assert index(root)
    drive.delete(ids(name(last)), at_once=at_once, now=NOW)
    if not at_once:
        assert sum(drive.trash.sizes()) == purge(drive) == size
    assert not index(root)


def test_a_purge_frees_what_only_a_deleted_backup_had_kept(root, name):
    drive = serve(root)
    drive.write([name(1)])
    os.link(shard_path(root, name(1).header.shard_id), root / "backup")
    drive.delete(ids(name(1)), at_once=True, now=NOW)
    assert index(root)
    (root / "backup").unlink()
    purge(drive)
    assert not (root / ORIGINS_NAME).exists()


def test_idle_entries_expire_in_bounded_steps(root, make_shard, monkeypatch):
    drive = serve(root)
    for block in range(5):
        drive.write([make_shard(data_id=linked_data_id(ORIGIN, ORIGIN, 0), block=block)])
    purge(drive)
    assert len(index(root)) == 5
    monkeypatch.setattr(origins, "_PRUNE_STEP_FILES", 2)
    monkeypatch.setattr(origins, "time", lambda: root.stat().st_ctime + 31 * 86_400)
    left = []
    for _ in range(3):
        purge(drive)
        left.append(len(index(root)))
    assert left == [3, 1, 0]
    assert len(files(root)) == 5


def test_a_power_failure_at_any_call_leaves_whole_names_and_no_lost_space(root, name):
    shards = [name(1), name(2), name(0)]
    for call in count(1):
        try:
            serve(root, Scripted(fail_at=call)).write(shards)
        except Power:
            drive = serve(root)
        else:
            break
        drive.write(shards)
        for shard_id in ids(*shards):
            drive.verify(shard_id)
        assert len(files(root)) == 1
        drive.delete(ids(*shards), at_once=True, now=NOW)
        assert not index(root)
    assert call > 8
