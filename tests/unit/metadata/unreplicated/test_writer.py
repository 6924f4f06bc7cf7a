"""The unreplicated writer: group commit, queue limits, failing commands and the WAL."""

from __future__ import annotations

import asyncio
import threading
from hashlib import sha1
from queue import SimpleQueue
from types import SimpleNamespace

import apsw
import pytest
from msgspec.structs import replace

from objstore.metadata.partitioning import partition_of
from objstore.metadata.sqlite import wal_limiter as wal_keeper
from objstore.metadata.sqlite.checkpointer import Checkpointer
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import (
    AbortIdleUpload,
    ApplyLifecycle,
    CloseShard,
    Deleted,
    Done,
    OpenShard,
    ReopenShard,
    SetTags,
    Written,
)
from objstore.metadata.state_machine.due import UPLOAD
from objstore.metadata.unreplicated import loop_guard
from objstore.metadata.unreplicated import writer as log_driver
from objstore.metadata.unreplicated.transaction import Transactor
from objstore.metadata.unreplicated.writer import CatalogWriter
from objstore.model.errors import (
    CorruptRecord,
    DriveUnavailable,
    InvariantError,
    PreconditionFailed,
    SlowDown,
    StorageFull,
)
from objstore.model.limits import PART_BYTES_MIN
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.waiting import until

BUCKET = bucket_record()
PARTITION = partition_of(BUCKET.bucket_id, 1, b"k")


def run(tmp_path, scenario, **options):
    """Run a scenario on a writer with one open bucket."""

    async def inside():
        failures = []
        writer = CatalogWriter(tmp_path / "catalog.sqlite", on_fatal=failures.append)
        writer.start(**options)
        kit = CommandKit(BUCKET.bucket_id)
        assert await writer.submit(PARTITION, kit.make(OpenShard)) == Done()
        try:
            await scenario(writer, kit)
        finally:
            await writer.close()
        return failures

    return asyncio.run(inside())


def test_queued_commands_share_a_commit(tmp_path):
    """Sharing an fsync makes small writes fast. A single command does not wait for others."""

    async def scenario(writer, kit):
        before = writer.stats.batches
        pending = [writer.submit(PARTITION, kit.put(b"%d" % number)) for number in range(100)]
        await asyncio.gather(*pending)
        assert writer.stats.batches - before < 20
        before = writer.stats.batches
        await writer.submit(PARTITION, kit.put(b"alone"))
        assert writer.stats.batches - before == 1

    assert run(tmp_path, scenario) == []


def test_rejected_command_does_not_affect_its_batch(tmp_path):
    """A failed precondition must not fail other commands or store anything (s3 rule 4.5.4)."""

    async def scenario(writer, kit):
        pending = [
            writer.submit(PARTITION, kit.put(b"k", b"1", if_none_match=True)),
            writer.submit(PARTITION, kit.put(b"k", b"2", if_none_match=True)),
            writer.submit(PARTITION, kit.put(b"k", b"3")),
        ]
        first, second, third = await asyncio.gather(*pending, return_exceptions=True)
        assert isinstance(first, Written)
        assert second == PreconditionFailed(condition="If-None-Match")
        assert isinstance(third, Written)
        assert third.last_modified > first.last_modified

    assert run(tmp_path, scenario) == []


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_invalid_command_does_not_fail_its_batch(tmp_path, is_dedicated):

    async def scenario(writer, kit):
        broken = kit.make(OpenShard, at="not a time", bucket_id=object())
        pending = [
            writer.submit(PARTITION, kit.put(b"a")),
            writer.submit(PARTITION, broken),
            writer.submit(PARTITION, kit.put(b"b")),
        ]
        first, second, third = await asyncio.gather(*pending, return_exceptions=True)
        assert isinstance(second, InvariantError)
        assert isinstance(first, Written)
        assert isinstance(third, Written)

    assert run(tmp_path, scenario, is_dedicated=is_dedicated) == []


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_row_that_sqlite_rejects_fails_only_its_own_command_in_a_batch(tmp_path, is_dedicated):
    """Rows share statements, so the writer must isolate the one that SQLite rejects."""

    async def scenario(writer, kit):
        broken = kit.put(b"x")
        broken = replace(broken, version=replace(broken.version, owner=2**70))
        commands = [kit.put(b"a"), broken, kit.put(b"b")]
        pending = [writer.submit(PARTITION, command) for command in commands]
        first, second, third = await asyncio.gather(*pending, return_exceptions=True)
        assert isinstance(second, InvariantError)
        assert isinstance(first, Written)
        assert isinstance(third, Written)
        with pytest.raises(InvariantError):
            await writer.submit(PARTITION, broken)
        rows = writer._connection.execute("SELECT key FROM objects ORDER BY key").fetchall()
        assert rows == [(b"a",), (b"b",)]

    assert run(tmp_path, scenario, is_dedicated=is_dedicated) == []


def test_damaged_row_fails_only_commands_that_read_it(tmp_path):
    """A damaged record is reported as corrupt, never treated as absent."""

    async def scenario(writer, kit):
        await writer.submit(PARTITION, kit.put_extent(b"damaged", 5))
        await asyncio.to_thread(
            writer._connection.execute, "UPDATE objects SET record=x'01020304050607080910'"
        )
        pending = [
            writer.submit(PARTITION, kit.put(b"fine")),
            writer.submit(PARTITION, kit.make(SetTags, key=b"damaged", version_id=None, tags=())),
        ]
        fine, damaged = await asyncio.gather(*pending, return_exceptions=True)
        assert isinstance(fine, Written)
        assert isinstance(damaged, CorruptRecord)

    assert run(tmp_path, scenario) == []


def test_submit_to_a_full_command_queue_raises_slow_down(tmp_path, monkeypatch):
    """Without a limit, a slow drive would exhaust the memory (trap T17)."""
    monkeypatch.setattr(log_driver, "QUEUE_COMMANDS_MAX", 3)

    async def scenario(writer, kit):
        pending = [writer.submit(PARTITION, kit.put(b"k")) for _ in range(3)]
        with pytest.raises(SlowDown):
            writer.submit(PARTITION, kit.put(b"k"))
        await asyncio.gather(*pending)
        await writer.submit(PARTITION, kit.put(b"k"))
        assert writer.stats.slow_downs == 1

    assert run(tmp_path, scenario) == []


def test_close_commits_queued_commands_and_rejects_later_ones(tmp_path):

    async def scenario(writer, kit):
        pending = [writer.submit(PARTITION, kit.put(b"%d" % number)) for number in range(20)]
        _, *results = await asyncio.gather(writer.close(), *pending)
        assert all(isinstance(result, Written) for result in results)
        with pytest.raises(DriveUnavailable):
            writer.submit(PARTITION, kit.put(b"late"))

    assert run(tmp_path, scenario) == []


def test_duplicate_command_in_the_same_batch_gets_the_original_result(tmp_path):
    """A retry may catch up with its original in the queue (trap T7)."""

    async def scenario(writer, kit):
        command = kit.put(b"k", b"1", if_none_match=True)
        pending = [writer.submit(PARTITION, command) for _ in range(3)]
        first, *others = await asyncio.gather(*pending)
        assert others == [first, first]

    assert run(tmp_path, scenario) == []


def test_wal_under_continuous_writes_stays_bounded(tmp_path, monkeypatch):
    """An unbounded WAL fills the drive and slows every read."""
    monkeypatch.setattr(wal_keeper, "CHECKPOINT_BYTES", 256 * 1024)

    async def scenario(writer, kit):
        for _ in range(5):
            while writer.stats.wal_bytes < wal_keeper.CHECKPOINT_BYTES:
                await writer.submit(PARTITION, kit.put(b"large", bytes(64 * 1024)))
            while writer.stats.wal_bytes >= wal_keeper.CHECKPOINT_BYTES:
                await writer.submit(PARTITION, kit.put(b"small"))

    assert run(tmp_path, scenario) == []
    assert (tmp_path / "catalog.sqlite-wal").stat().st_size == 0


def test_open_read_transaction_does_not_block_writes(tmp_path, monkeypatch):
    """The WAL cannot be truncated while a reader holds an old read transaction, so it grows."""
    monkeypatch.setattr(wal_keeper, "CHECKPOINT_BYTES", 64 * 1024)
    monkeypatch.setattr(wal_keeper, "TRUNCATE_BYTES", 256 * 1024)

    async def scenario(writer, kit):
        await writer.submit(PARTITION, kit.put(b"before"))
        reader = open_catalog_reader(tmp_path / "catalog.sqlite")
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM partitions").fetchall()
        for number in range(30):
            write = writer.submit(PARTITION, kit.put(b"%d" % number, bytes(32 * 1024)))
            assert isinstance(await asyncio.wait_for(write, 30), Written)
        assert writer.stats.wal_bytes > 2 * wal_keeper.TRUNCATE_BYTES
        reader.close()

    assert run(tmp_path, scenario) == []


def test_free_space_reserve_rejects_puts_and_allows_deletes(tmp_path):
    """Small objects are stored in the catalog. On a completely full drive it could not record a delete."""

    async def scenario(writer, kit):
        await writer.submit(PARTITION, kit.put(b"k"))
        writer._reserve = SimpleNamespace(is_reached=lambda _weight: True)
        with pytest.raises(StorageFull):
            writer.submit(PARTITION, kit.put(b"k"))
        assert (await writer.submit(PARTITION, kit.delete(b"k"))).found

    assert run(tmp_path, scenario) == []


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_full_drive_rejects_puts_and_allows_deletes(tmp_path, is_dedicated):
    """Otherwise a full store could never be emptied. Puts must work again once there is space."""

    async def scenario(writer, kit):
        for number in range(20):
            await writer.submit(PARTITION, kit.put(b"%d" % number, bytes(4000)))
        pages = await asyncio.to_thread(writer._connection.pragma, "page_count")
        await asyncio.to_thread(writer._connection.pragma, "max_page_count", pages)
        pending = [
            writer.submit(PARTITION, kit.put(b"big", bytes(100_000))),
            *(writer.submit(PARTITION, kit.delete(b"%d" % number)) for number in range(10)),
        ]
        refused, *deleted = await asyncio.gather(*pending, return_exceptions=True)
        assert isinstance(refused, StorageFull)
        assert all(isinstance(outcome, Deleted) and outcome.found for outcome in deleted)
        assert isinstance(await writer.submit(PARTITION, kit.put(b"fits", bytes(4000))), Written)

    assert run(tmp_path, scenario, is_dedicated=is_dedicated) == []


def test_full_drive_lets_a_failed_bucket_deletion_reopen_its_partition(tmp_path):
    async def scenario(writer, kit):
        pages = await asyncio.to_thread(writer._connection.pragma, "page_count")
        await asyncio.to_thread(writer._connection.pragma, "max_page_count", pages)
        commands = [kit.put(b"big", bytes(100_000)), kit.make(CloseShard), kit.make(ReopenShard)]
        pending = [writer.submit(PARTITION, command) for command in commands]
        refused, *others = await asyncio.gather(*pending, return_exceptions=True)
        assert (type(refused), others) == (StorageFull, [Done(), Done()])

    assert run(tmp_path, scenario) == []


def test_idle_writer_checkpoints_the_wal(tmp_path, monkeypatch):
    """Reads and backups are faster without a WAL. Writes that arrive during the checkpoint still succeed."""
    monkeypatch.setattr(log_driver, "IDLE_S", 0.05)

    async def scenario(writer, kit):
        for number in range(5):
            await writer.submit(PARTITION, kit.put(b"%d" % number, bytes(4000)))
            assert writer.stats.wal_bytes > 0
            for _ in range(1_000):
                if not writer.stats.wal_bytes:
                    break
                await asyncio.sleep(0.01)
            assert writer.stats.wal_bytes == 0
            pending = [writer.submit(PARTITION, kit.put(b"%d" % n)) for n in range(3)]
            assert all(isinstance(result, Written) for result in await asyncio.gather(*pending))

    assert run(tmp_path, scenario) == []


class PausingVfs(apsw.VFS):
    """The real filesystem, except that while `is_pausing` each sync waits for `finish_sync`."""

    def __init__(self):
        self.is_pausing = False
        self.is_syncing = False
        self.outcomes = SimpleQueue()
        super().__init__("pausing", base="")

    def xOpen(self, name, flags):  # noqa: N802 - the name of APSW
        return PausingFile(self, name, flags)

    def finish_sync(self, error=None):
        self.is_syncing = False
        self.outcomes.put(error)


class PausingFile(apsw.VFSFile):
    def __init__(self, vfs, name, flags):
        self.vfs = vfs
        super().__init__("", name, flags)

    def xSync(self, flags):  # noqa: N802 - the name of APSW
        if self.vfs.is_pausing:
            self.vfs.is_syncing = True
            if error := self.vfs.outcomes.get(timeout=60):
                raise error
        super().xSync(flags)


def run_with_paused_syncs(tmp_path, monkeypatch, scenario):
    """Run a scenario on a writer that has one object and a reader, and whose syncs wait for the test."""
    monkeypatch.setattr(log_driver, "IDLE_S", 3600.0)  # an idle checkpoint would sync, too
    vfs = PausingVfs()

    async def inside():
        failures = []
        path = tmp_path / "catalog.sqlite"
        writer = CatalogWriter(path, on_fatal=failures.append, vfs="pausing")
        reader = CatalogReader(path)
        writer.start()
        kit = CommandKit(BUCKET.bucket_id)
        await writer.submit(PARTITION, kit.make(OpenShard))
        await writer.submit(PARTITION, kit.put(b"k", b"old"))
        vfs.is_pausing = True

        def read():
            return reader.find(BUCKET.bucket_id, PARTITION, b"k", None)[1].body.data

        try:
            await scenario(writer, kit, read, vfs)
        finally:
            vfs.is_pausing = False
            reader.close()
            await writer.close()
        return failures

    return asyncio.run(inside())


def test_commit_is_neither_visible_nor_acknowledged_until_its_fsync_completes(
    tmp_path, monkeypatch
):
    """A client must not read a value that a power failure could undo."""

    async def scenario(writer, kit, read, vfs):
        for number in range(3):
            before = read()
            write = writer.submit(PARTITION, kit.put(b"k", b"%d" % number))
            await until(lambda: vfs.is_syncing)
            assert read() == before
            assert not write.done()
            vfs.finish_sync()
            assert isinstance(await write, Written)
            assert read() == b"%d" % number

    assert run_with_paused_syncs(tmp_path, monkeypatch, scenario) == []


def test_closing_the_writer_during_an_fsync_still_commits_the_queued_commands(
    tmp_path, monkeypatch
):
    async def scenario(writer, kit, _read, vfs):
        first = writer.submit(PARTITION, kit.put(b"k"))
        await until(lambda: vfs.is_syncing)
        others = [writer.submit(PARTITION, kit.put(b"%d" % n)) for n in range(5)]
        vfs.is_pausing = False
        asyncio.get_running_loop().call_soon(vfs.finish_sync)
        await writer.close()
        results = await asyncio.gather(first, *others)
        assert all(isinstance(result, Written) for result in results)

    assert run_with_paused_syncs(tmp_path, monkeypatch, scenario) == []


def test_failed_fsync_fails_all_pending_commands_and_hides_their_writes_from_readers(
    tmp_path, monkeypatch
):
    """Only WAL recovery at the next start can decide whether the row is on the drive."""

    async def scenario(writer, kit, read, vfs):
        write = writer.submit(PARTITION, kit.put(b"k", b"new"))
        await until(lambda: vfs.is_syncing)
        late = writer.submit(PARTITION, kit.put(b"k", b"late"))
        vfs.finish_sync(apsw.IOError("injected"))
        outcomes = await asyncio.gather(write, late, return_exceptions=True)
        assert [type(outcome) for outcome in outcomes] == [DriveUnavailable] * 2
        assert read() == b"old"

    [failure] = run_with_paused_syncs(tmp_path, monkeypatch, scenario)
    assert isinstance(failure, apsw.IOError)


def test_completion_of_a_large_multipart_upload_runs_on_the_writer_thread(tmp_path, monkeypatch):
    """With 10,000 parts it would block the event loop for 0.1 s."""
    monkeypatch.setattr(log_driver, "LOOP_PARTS_MAX", 1)
    threads = set()
    apply = Transactor.apply
    monkeypatch.setattr(
        Transactor,
        "apply",
        lambda *given, **more: threads.add(threading.current_thread()) or apply(*given, **more),
    )

    async def scenario(writer, kit):
        create = kit.create_upload(b"k")
        await writer.submit(PARTITION, create)
        parts = [kit.put_part(create.upload, number, PART_BYTES_MIN) for number in (1, 2)]
        for part in parts:
            await writer.submit(PARTITION, part)
        assert threads == {threading.main_thread()}
        threads.clear()
        end = kit.complete(create.upload, [part.part for part in parts])
        assert (await writer.submit(PARTITION, end)).size == 2 * PART_BYTES_MIN
        assert threads
        assert threading.main_thread() not in threads

    assert run(tmp_path, scenario) == []


@pytest.mark.parametrize("is_idle", [False, True])
def test_abort_of_an_upload_by_a_job_runs_on_the_writer_thread(tmp_path, monkeypatch, is_idle):
    """Like a client's abort, it may free 10,000 parts."""
    threads = []
    apply = Transactor.apply
    monkeypatch.setattr(
        Transactor,
        "apply",
        lambda *given, **more: threads.append(threading.current_thread()) or apply(*given, **more),
    )

    async def scenario(writer, kit):
        create = kit.create_upload(b"k")
        await writer.submit(PARTITION, create)
        upload_id = create.upload.upload_id
        if is_idle:
            abort = kit.make(AbortIdleUpload, key=b"k", upload_id=upload_id, idle_since=kit.at)
        else:
            entry = {"key": b"k", "entry_kind": UPLOAD, "entry_id": upload_id}
            abort = kit.make(ApplyLifecycle, **entry, now=kit.at, marker_id="")
        await writer.submit(PARTITION, abort)
        assert [thread is threading.main_thread() for thread in threads[-2:]] == [True, False]

    assert run(tmp_path, scenario) == []


def test_background_checkpoint_failure_stops_commits(tmp_path, monkeypatch):
    monkeypatch.setattr(wal_keeper, "CHECKPOINT_BYTES", 64 * 1024)

    def fail(_self):
        raise apsw.IOError("injected")

    monkeypatch.setattr(Checkpointer, "_checkpoint", fail)

    async def scenario(writer, kit):
        await writer.submit(PARTITION, kit.put(b"k", bytes(100_000)))
        await until(lambda: writer._failure is not None)
        with pytest.raises(DriveUnavailable):
            await writer.submit(PARTITION, kit.put(b"late"))

    [failure] = run(tmp_path, scenario)
    assert isinstance(failure, apsw.IOError)


def test_all_checkpoints_run_in_the_background_if_writes_pause_long_enough_for_each_to_finish(
    tmp_path, monkeypatch
):
    """Every checkpoint runs in the background, not only every second one."""
    monkeypatch.setattr(wal_keeper, "CHECKPOINT_BYTES", 256 * 1024)

    async def scenario(writer, kit):
        waited = []
        monkeypatch.setattr(writer._wal, "checkpoint", waited.append)
        for number in range(60):
            await writer.submit(PARTITION, kit.put(b"%d" % number, bytes(32 * 1024)))
            await until(lambda: not writer._wal._background.is_running)
        assert writer.stats.checkpoints > 5
        assert not waited

    assert run(tmp_path, scenario) == []


class WaitingReads:
    """Stands in for the kernel's account of waits: every page that SQLite reads takes a seek while `is_cold`."""

    def __init__(self, connection):
        self.connection, self.is_cold, self.before, self.loop_reads = connection, False, 0, 0

    def _reads(self):
        return self.connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0]

    def start(self):
        self.before = self._reads()

    def exceeds(self, limit_s):
        reads = self.is_cold * (self._reads() - self.before)
        if threading.current_thread() is threading.main_thread():
            self.loop_reads = max(self.loop_reads, reads)
        return reads * 0.007 > limit_s


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_batch_that_needs_seeks_leaves_the_event_loop_after_a_few(
    tmp_path, monkeypatch, is_dedicated
):
    monkeypatch.setattr(log_driver, "IDLE_S", 3600.0)
    monkeypatch.setattr(loop_guard, "CACHED_BATCHES", 4)
    keys = [
        sha1(b"%d" % number, usedforsecurity=False).hexdigest().encode() for number in range(3_000)
    ]

    async def scenario(writer, kit):
        waits = WaitingReads(writer._connection)
        writer._guard._waits = waits
        await asyncio.gather(*(writer.submit(PARTITION, kit.put(key, key)) for key in keys))
        assert not writer._guard.thread_batches
        await writer.between_batches(lambda connection: connection.release_memory())
        waits.is_cold = True
        deletes = [writer.submit(PARTITION, kit.delete(key)) for key in keys[:200]]
        assert all(deleted.found for deleted in await asyncio.gather(*deletes))
        assert 0 < waits.loop_reads < 20
        waits.is_cold = False
        for key in keys[:4]:
            assert not (await writer.submit(PARTITION, kit.delete(key))).found
        assert not writer._guard.thread_batches

    assert run(tmp_path, scenario, is_dedicated=is_dedicated) == []
