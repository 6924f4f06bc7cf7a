"""What the catalogue acknowledged survives the death of its process and errors of its drive."""

from __future__ import annotations

import asyncio
import errno
import shutil
import subprocess
import sys
from contextlib import asynccontextmanager, closing
from pathlib import Path

import apsw
import pytest

from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partition_of
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import OpenShard
from objstore.metadata.unreplicated import writer as log_driver
from objstore.metadata.unreplicated.writer import CatalogWriter
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.operating_system import machine
from tests.kit.catalogues.commands import CommandKit, bucket_record

CHILD = Path(__file__).with_name("catalog_child.py")
LINES_BEFORE_KILL = 200


def run_child_until_killed(directory, round_number):
    """Return the keys that the child saw acknowledged before it was killed in the middle of its work."""
    with subprocess.Popen(
        [sys.executable, str(CHILD), str(directory), str(round_number)],
        stdout=subprocess.PIPE,
        text=True,
    ) as child:
        lines = [child.stdout.readline() for _ in range(LINES_BEFORE_KILL)]
        child.kill()
        lines += child.stdout.readlines()
    # The last line may have been cut off by the kill.
    return [line.strip().encode() for line in lines if line.endswith("\n")]


async def missing_keys(directory, keys):
    bucket = bucket_record()
    async with CatalogStore(directory / "catalog.sqlite", on_fatal=lambda _error: None) as store:
        catalog = SqlCatalog([store])
        found = [(key, (await catalog.find(bucket, key)).version) for key in keys]
        usage = await catalog.usage(bucket)
        page = await catalog.list_current(
            bucket, prefix=b"", delimiter=b"", after=b"", limit=1_000_000
        )
        assert usage.objects == len(page.rows)
        assert usage.size_bytes == sum(row[3] for row in page.rows)
    return [key for key, version in found if version is None or version.body.data != key * 100]


def test_a_killed_process_loses_nothing_that_it_acknowledged(tmp_path):
    """SIGKILL during group commits, three times over on the same file (traps T5 and T11)."""
    acknowledged = []
    for round_number in range(3):
        acknowledged += run_child_until_killed(tmp_path, round_number)
        assert asyncio.run(missing_keys(tmp_path, acknowledged)) == []
    assert len(acknowledged) >= 3 * LINES_BEFORE_KILL


def size_of(file):
    return Path(file).stat().st_size


@asynccontextmanager
async def opened(path, partition, kit, **options):
    """Open a catalog with one bucket partition and an idle reader."""
    writer = CatalogWriter(path, **options)
    reader = CatalogReader(path)
    writer.start()
    await writer.submit(partition, kit.make(OpenShard))
    yield writer
    reader.close()
    await writer.close()


@pytest.fixture
def never_idle(monkeypatch):
    """Keep a slow test from counting as an idle period, in which the WAL is truncated."""
    monkeypatch.setattr(log_driver, "IDLE_S", 3600.0)


@pytest.mark.usefixtures("never_idle")
def test_a_power_cut_takes_nothing_that_was_answered(tmp_path):
    """The files as they were at the last sync of the WAL contain every acknowledged write."""
    bucket = bucket_record()
    kit = CommandKit(bucket.bucket_id)
    partition = partition_of(bucket.bucket_id, 1, b"k")
    path = tmp_path / "catalog.sqlite"
    (tmp_path / "kept").mkdir()
    vfs = FailingVfs()

    def copy_files():
        for suffix in ("", "-wal"):
            shutil.copy(f"{path}{suffix}", tmp_path / "kept")

    async def scenario():
        async with opened(path, partition, kit, on_fatal=print, vfs="failing") as writer:
            vfs.on_wal_sync = copy_files
            for number in range(30):
                keys = [b"%d/%d" % (number, n) for n in range(4)]
                await asyncio.gather(*(writer.submit(partition, kit.put(key)) for key in keys))
                shutil.rmtree(tmp_path / "after", ignore_errors=True)
                shutil.copytree(tmp_path / "kept", tmp_path / "after")
                with closing(CatalogReader(tmp_path / "after" / path.name)) as found:
                    for key in keys:
                        assert found.find(bucket.bucket_id, partition, key, None)[1] is not None

    asyncio.run(scenario())


class FailingVfs(apsw.VFS):
    """Passes everything to the real file system, but for the syncs and the growth of the WAL that it is told to refuse."""

    def __init__(self):
        self.is_failing = False
        self.on_wal_sync = None
        self.wal_bytes_max = None
        self.has_quota = False
        """Whether it is a quota that is reached, which SQLite takes for an I/O error."""
        super().__init__("failing", base="")

    def xOpen(self, name, flags):  # noqa: N802 - the name of APSW
        return FailingFile(self, name, flags)

    def xGetLastError(self):  # noqa: N802 - the name of APSW
        return (errno.EDQUOT if self.has_quota else 0), ""


class FailingFile(apsw.VFSFile):
    def __init__(self, vfs, name, flags):
        self.vfs = vfs
        self.is_wal = bool(flags[0] & apsw.SQLITE_OPEN_WAL)
        super().__init__("", name, flags)

    def xWrite(self, data, offset):  # noqa: N802 - the name of APSW
        limit = self.vfs.wal_bytes_max
        if self.is_wal and limit is not None and offset + len(data) > limit:
            raise (apsw.IOError if self.vfs.has_quota else apsw.FullError)("injected")
        super().xWrite(data, offset)

    def xSync(self, flags):  # noqa: N802 - the name of APSW
        if self.vfs.is_failing:
            error = apsw.IOError("injected")
            error.extendedresult = apsw.SQLITE_IOERR_FSYNC
            raise error
        super().xSync(flags)
        if self.is_wal and self.vfs.on_wal_sync is not None:
            self.vfs.on_wal_sync()


def test_after_a_failed_sync_nobody_is_answered_and_recovery_decides(tmp_path):
    """The row of a failed commit may come back after a restart: "no" would be a lie."""
    vfs = FailingVfs()
    failures = []
    bucket = bucket_record()
    kit = CommandKit(bucket.bucket_id)
    partition = partition_of(bucket.bucket_id, 1, b"before")
    path = tmp_path / "catalog.sqlite"

    async def scenario():
        writer = CatalogWriter(path, on_fatal=failures.append, vfs="failing")
        writer.start()
        await writer.submit(partition, kit.make(OpenShard))
        await writer.submit(partition, kit.put(b"before", b"x"))
        vfs.is_failing = True
        waiting = [writer.submit(partition, kit.put(b"during", b"x")) for _ in range(5)]
        outcomes = await asyncio.gather(*waiting, return_exceptions=True)
        assert [type(outcome) for outcome in outcomes] == [DriveUnavailable] * 5
        vfs.is_failing = False
        with pytest.raises(DriveUnavailable):
            writer.submit(partition, kit.put(b"after", b"x"))
        await writer.close()

    asyncio.run(scenario())
    assert len(failures) == 1
    assert isinstance(failures[0], apsw.IOError)
    reader = CatalogReader(path)
    _, before = reader.find(bucket.bucket_id, partition, b"before", None)
    _, after = reader.find(bucket.bucket_id, partition, b"after", None)
    reader.close()
    assert before is not None
    assert after is None


@pytest.mark.usefixtures("never_idle")
def test_recovery_does_not_find_a_commit_that_a_late_quota_error_rejected(tmp_path, monkeypatch):
    """The frames reach the file although their sync fails. The caller removes the shards of a rejected write."""
    monkeypatch.setattr(machine, "reports_errors_at_sync", lambda _directory: True)
    vfs = FailingVfs()
    bucket = bucket_record()
    kit = CommandKit(bucket.bucket_id)
    partition = partition_of(bucket.bucket_id, 1, b"k")
    path = tmp_path / "catalog.sqlite"
    (tmp_path / "crashed").mkdir()

    async def scenario():
        async with opened(path, partition, kit, on_fatal=print, vfs="failing") as writer:
            await writer.submit(partition, kit.put(b"before"))
            vfs.is_failing = vfs.has_quota = True
            with pytest.raises(StorageFull):
                await writer.submit(partition, kit.put(b"rejected"))
            for suffix in ("", "-wal"):
                shutil.copy(f"{path}{suffix}", tmp_path / "crashed")
            vfs.is_failing = False
            await writer.submit(partition, kit.put(b"after"))

    def keys_in(file):
        with closing(CatalogReader(file)) as reader:
            keys = (b"before", b"rejected", b"after")
            return [key for key in keys if reader.find(bucket.bucket_id, partition, key, None)[1]]

    asyncio.run(scenario())
    assert keys_in(tmp_path / "crashed" / path.name) == [b"before"]
    assert keys_in(path) == [b"before", b"after"]


@pytest.mark.parametrize("has_quota", [False, True], ids=["disk", "quota"])
@pytest.mark.usefixtures("never_idle")
def test_deletes_get_through_a_full_drive(tmp_path, has_quota):
    """A delete needs a WAL page, so the writer checkpoints and reuses the WAL."""
    vfs = FailingVfs()
    failures = []
    bucket = bucket_record()
    kit = CommandKit(bucket.bucket_id)
    partition = partition_of(bucket.bucket_id, 1, b"k")
    path = tmp_path / "catalog.sqlite"
    options = {"on_fatal": failures.append, "vfs": "failing"}

    async def scenario():
        async with opened(path, partition, kit, **options) as writer:
            for number in range(20):
                await writer.submit(partition, kit.put(b"%d" % number, bytes(4000)))
            vfs.wal_bytes_max, vfs.has_quota = size_of(f"{path}-wal"), has_quota
            for number in range(3):
                deleted = await writer.submit(partition, kit.delete(b"%d" % number))
                assert deleted.found
            vfs.wal_bytes_max = None

    asyncio.run(scenario())
    assert failures == []
