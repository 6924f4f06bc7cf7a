"""The local drive: locking, opening, suspension, read deadlines and closing."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import gc
import itertools
import os
import subprocess
import sys
import threading
import weakref
from contextlib import suppress

import anyio
import pytest

from objstore.model.errors import DriveUnavailable, ShardMissing, StorageFull
from objstore.storage import DriveSettings, PosixDrive
from objstore.storage.read_history import DIRECT_READS_MAX
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import System


def test_second_open_of_a_directory_is_rejected(open_drive, tmp_path):
    drive = open_drive()
    with pytest.raises(DriveUnavailable, match="another process"):
        open_drive()
    drive.close()
    open_drive()


def test_directory_lock_blocks_another_process(open_drive, tmp_path):
    open_drive()
    script = "import fcntl,sys;f=open(sys.argv[1]);fcntl.flock(f,fcntl.LOCK_EX|fcntl.LOCK_NB)"
    path = tmp_path / "drive" / "objstore-drive.json"
    result = subprocess.run(
        [sys.executable, "-c", script, str(path)], capture_output=True, check=False, timeout=600
    )
    assert b"BlockingIOError" in result.stderr


def test_filesystem_without_locks_is_rejected(open_drive, monkeypatch):
    """Two nodes serving one directory would destroy each other's data."""

    def refuse(*_):
        raise OSError(errno.ENOLCK, "no locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)
    with pytest.raises(DriveUnavailable, match="does not support file locks"):
        open_drive()


def test_drive_of_another_cluster_is_rejected(open_drive):
    """A disk that was moved between clusters keeps its data."""
    with pytest.raises(DriveUnavailable, match="another cluster"):
        open_drive(cluster_id="cluster-2")


def test_blank_directory_is_not_opened(tmp_path, clock):
    """A missing mount looks blank, so only the caller may decide to format."""
    with pytest.raises(DriveUnavailable, match="not an objstore data directory"):
        PosixDrive.open(tmp_path, cluster_id="c", clock=clock, settings=DriveSettings())


def test_open_removes_temporary_files_of_a_crash(open_drive, tmp_path, identity):
    """Filesystems without O_TMPFILE leave them behind."""
    drive = open_drive()
    drive.close()
    (tmp_path / "drive" / "tmp" / "half").write_bytes(b"x")
    assert open_drive().drive_id == identity.drive_id
    assert list((tmp_path / "drive" / "tmp").iterdir()) == []


def test_write_that_would_use_the_free_space_reserve_is_rejected(open_drive, make_shard):
    """Space must remain for deletes."""
    drive = open_drive(reserve_bytes=2**60)
    with pytest.raises(StorageFull, match="reserve"):
        anyio.run(drive.write, [make_shard()])


def test_shards_survive_a_restart(open_drive, make_shard):
    drive, shard = open_drive(), make_shard(b"kept")
    anyio.run(drive.write, [shard])
    drive.close()
    again = open_drive()
    assert anyio.run(again.verify, shard.header.shard_id) == shard.header


def test_worker_process_can_share_a_drive_that_the_main_process_has_locked(
    open_drive, make_shard, tmp_path, clock
):
    drive, shard = open_drive(), make_shard(b"shared")
    settings = DriveSettings(reserve_bytes=0)
    where = {"cluster_id": "cluster-1", "clock": clock, "settings": settings}
    joined = PosixDrive.join(tmp_path / "drive", **where)
    anyio.run(joined.write, [shard])
    assert anyio.run(drive.verify, shard.header.shard_id) == shard.header
    joined.close()
    with pytest.raises(DriveUnavailable, match="another process"):
        open_drive()


def test_worker_cannot_attach_to_a_drive_that_no_main_process_has_locked(
    open_drive, tmp_path, clock
):
    """A worker that outlived its main process must not write beside the next one."""
    drive = open_drive()
    drive.close()
    where = {"cluster_id": "cluster-1", "clock": clock, "settings": DriveSettings()}
    with pytest.raises(DriveUnavailable, match="no server has the drive open"):
        PosixDrive.join(tmp_path / "drive", **where)
    open_drive()


class HangingSystem(System):
    """Blocks every fsync until the test releases it."""

    def __init__(self):
        self.reached, self.released = threading.Event(), threading.Event()

    def sync(self, fd):
        self.reached.set()
        assert self.released.wait(30)
        super().sync(fd)


def test_a_read_that_is_queued_behind_moving_writes_is_no_stall(
    open_drive, make_shard, monkeypatch
):
    drive, seconds = open_drive(), itertools.count()
    shards = [make_shard(b"data", block=number) for number in range(40)]
    monkeypatch.setattr("objstore.storage.posix_drive.monotonic", lambda: next(seconds))
    monkeypatch.setattr(ShardDirectory, "write", lambda *_: turns.acquire(timeout=30))
    turns = threading.Semaphore(0)

    async def scenario():
        writes = [asyncio.get_running_loop().create_task(drive.write([shard])) for shard in shards]
        read = asyncio.get_running_loop().create_task(drive.stat(shards[0].header.shard_id))
        pending = set(writes)
        for _ in range(20):
            turns.release()
            _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        stalled_s = drive.stalled_s
        turns.release(20)
        await asyncio.gather(*writes, read, return_exceptions=True)
        assert stalled_s <= 2

    asyncio.run(scenario())


def test_suspending_a_drive_fails_pending_and_new_calls_immediately(open_drive, make_shard):
    """Other drives hold the data, so requests must not wait for a hung one."""
    system, shard = HangingSystem(), make_shard(b"late")
    drive = open_drive(system=system)

    async def scenario():
        async def hang():
            assert await asyncio.to_thread(system.reached.wait, 30)
            assert drive.stalled_s > 0
            drive.suspend("hangs")

        writing, _ = await asyncio.gather(drive.write([shard]), hang(), return_exceptions=True)
        assert isinstance(writing, DriveUnavailable)
        with pytest.raises(DriveUnavailable, match="hangs"):
            await drive.read(shard.header.shard_id, start=0, length=1)
        assert not drive.resume()
        system.released.set()
        while not drive.resume():  # noqa: ASYNC110 - polls like the drive monitor
            await asyncio.sleep(0)
        assert drive.stalled_s == 0
        # The write was reported as failed but completed later. Its unreferenced shard must be removed.
        with pytest.raises(ShardMissing):
            await drive.verify(shard.header.shard_id)
        await drive.write([shard])
        return await drive.verify(shard.header.shard_id)

    assert asyncio.run(scenario()) == shard.header


@pytest.mark.parametrize("is_closed", [False, True])
def test_hung_read_fails_at_its_deadline(open_drive, make_shard, monkeypatch, is_closed):
    """The caller sets no timeout when it reads the last copy of a block."""
    monkeypatch.setattr("objstore.storage.posix_drive._IDLE_S", 0.01)
    drive, shard, released = open_drive(), make_shard(), threading.Event()
    monkeypatch.setattr(ShardDirectory, "read", lambda *_, **__: released.wait(600))

    async def read():
        with pytest.raises(DriveUnavailable, match="did not respond in time"):
            await drive.read(shard.header.shard_id, start=0, length=1)

    async def scenario():
        async with asyncio.TaskGroup() as group:
            group.create_task(read())
            await asyncio.sleep(0)
            if is_closed:
                drive.close(cancels=False)

    try:
        asyncio.run(scenario())
    finally:
        released.set()


def test_suspended_drive_accepts_calls_after_a_forced_resume(open_drive, make_shard):
    """If many drives hang together, there is no other drive to use."""
    drive = open_drive()
    drive.suspend("hangs")
    assert drive.is_suspended
    assert drive.resume(waits=True)
    anyio.run(drive.write, [make_shard()])


def test_read_buffer_is_freed_without_the_garbage_collector(open_drive, make_shard):
    """The collector runs rarely: a reference cycle once made a server retain 160 MiB of sent data."""

    async def story():
        drive, shard = open_drive(), make_shard(b"x" * 100_000)
        await drive.write([shard])
        piece = await drive.read(shard.header.shard_id, start=0, length=100_000)
        seen = weakref.ref(piece)
        del piece
        for _ in range(1000):  # the thread may briefly hold the result after passing it on
            if seen() is None:
                break
            await drive.ping()
        return seen()

    gc.disable()
    try:
        assert asyncio.run(story()) is None
    finally:
        gc.enable()


def test_page_cache_read_on_a_suspended_or_closed_drive_returns_none(open_drive, make_shard):
    """Cached data must not make such a drive look healthy."""
    drive = open_drive()
    shard = make_shard(b"x" * 100)

    async def story():
        await drive.write([shard])
        for _ in range(DIRECT_READS_MAX + 1):
            await drive.read(shard.header.shard_id, start=0, length=1)

    def at_hand():
        return drive.read_cached(shard.header.shard_id, start=0, length=1)

    anyio.run(story)
    assert at_hand() == b"x"
    drive.suspend("hangs")
    assert at_hand() is None
    drive.resume(waits=True)
    assert at_hand() == b"x"
    drive.close()
    assert at_hand() is None


def test_cached_files_are_closed_by_the_maintenance_timer(
    open_drive, make_shard, tmp_path, monkeypatch
):
    """Another process may have deleted them, and their space must be freed without a further read."""
    monkeypatch.setattr("objstore.storage.posix_drive._IDLE_S", 0.5)
    drive = open_drive()
    shard = make_shard(b"x" * 100)

    def is_open():
        targets = []
        for name in os.listdir("/proc/self/fd"):
            with suppress(OSError):
                targets.append(os.readlink(f"/proc/self/fd/{name}"))
        # Earlier tests use the same shard names, and their drives may still wait for the garbage collector.
        own = [target for target in targets if target.startswith(f"{tmp_path}/")]
        return any(shard.header.shard_id.name in target for target in own)

    async def story():
        await drive.write([shard])
        for _ in range(DIRECT_READS_MAX + 1):
            await drive.read(shard.header.shard_id, start=0, length=1)
        assert is_open()
        with anyio.fail_after(600):
            while is_open():  # noqa: ASYNC110 -- nothing tells of a closed file
                await anyio.sleep(0.02)

    anyio.run(story)
