"""Reads of the leaders' catalog files from a worker process, guided by the serving board."""

from __future__ import annotations

import asyncio
import os
import shutil
from contextlib import asynccontextmanager
from types import SimpleNamespace

import apsw
import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.consensus import ReplicaId
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.writer.transaction import Transaction
from objstore.metadata.sqlite.file import identity_of
from objstore.metadata.state_machine.commands import OpenShard
from objstore.metadata.workers.replicated_catalog import WorkerReplicas
from objstore.metadata.workers.serving_board import SERVING_WORD, ServingBoard
from objstore.metadata.workers.writer import register_replica_writer
from objstore.model.errors import CorruptRecord, DriveUnavailable, StorageFull
from objstore.rpc.shared_page import PageReader, SharedPage
from objstore.sqlite import opening as file
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.replica_group import open_group
from tests.kit.fakes.framed_pair import beside
from tests.kit.fakes.router_client import router_with
from tests.kit.waiting import until

BUCKET = bucket_record()
(PARTITION,) = partitions_of(BUCKET.bucket_id, BUCKET.spread)


@asynccontextmanager
async def opened(directory):
    """A group, and what another process has of it."""
    page = SharedPage()
    reader = PageReader(os.dup(page.descriptor), owner_pid=os.getppid())
    async with open_group(directory) as group:
        board = ServingBoard(page, group.keeper.suspect)
        group.keeper.publish_to(board.show, board.show_full)
        router = router_with(board.register)
        register_replica_writer(router, group.keeper)
        async with beside(directory, router) as owner:
            followed = WorkerReplicas(reader, owner)
            catalog = ReplicatedCatalog(followed)
            catalog.retry_timeout_s = group.catalog.retry_timeout_s
            kit = CommandKit(BUCKET.bucket_id)
            await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            yield SimpleNamespace(
                group=group, followed=followed, catalog=catalog, kit=kit, page=page, board=board
            )
            followed.close()
    reader.close()
    page.close()


async def write(side, body):
    await side.catalog.submit(BUCKET, b"k", side.kit.put(b"k", body))


async def suspected(side):
    """A look-up of the worker fails as it does on a drive that goes bad, or because of something here."""
    error = apsw.CantOpenError("broken")
    assert await side.followed.suspect(side.followed.at(PARTITION), (PARTITION,), error)


async def found(side):
    state = await side.catalog.find(BUCKET, b"k")
    return state.version.body.data


def test_worker_read_waits_until_the_partition_has_a_leader(tmp_path) -> None:
    """During a leader change, the old file may lack writes that the new leader acknowledges."""

    async def scenario():
        async with opened(tmp_path) as side:
            await write(side, b"1")
            served = side.page[SERVING_WORD + PARTITION]
            assert served
            side.board.show(PARTITION, None)
            assert not side.followed.is_serving(PARTITION)
            with pytest.raises(DriveUnavailable):
                side.followed.at(PARTITION)
            reading = asyncio.get_running_loop().create_task(found(side))
            for _ in range(20):
                await asyncio.sleep(0)
            assert not reading.done()
            side.page[SERVING_WORD + PARTITION] = served
            assert await reading == b"1"

    asyncio.run(scenario())


def test_worker_write_fails_immediately_if_drives_are_full_and_there_is_no_leader(
    tmp_path, monkeypatch
) -> None:
    """The leader is lost, and the control store has no space to record another one."""

    async def put(*_, **__):
        raise StorageFull("full")

    async def scenario():
        async with opened(tmp_path) as side:
            await write(side, b"1")
            lost = side.group.keeper.at(PARTITION)
            with monkeypatch.context() as patch:
                patch.setattr(SqliteControlStore, "put", put)
                side.group.keeper.remove(lost.replica)
                lost.abandon(DriveUnavailable("gone"))
                await until(lambda: side.group.keeper.refusal(PARTITION))
                with pytest.raises(StorageFull):
                    await write(side, b"2")
            await until(lambda: side.followed.refusal(PARTITION) is None)
            await write(side, b"3")
            assert await found(side) == b"3"

    asyncio.run(scenario())


def test_worker_reads_the_catalog_file_of_the_new_leader_after_a_leader_change(tmp_path) -> None:
    """A write that the new leader acknowledged is not in the old leader's file."""

    async def scenario():
        async with opened(tmp_path) as side:
            for body in (b"1", b"2"):
                await write(side, body)
                assert await found(side) == body
                keeper = side.group.keeper
                leader = keeper.at(PARTITION)
                assert side.followed.at(PARTITION).number == side.page[SERVING_WORD + PARTITION]
                lost = keeper.remove(leader.replica)
                lost.abandon(DriveUnavailable("lost"))
                assert not side.followed.is_serving(PARTITION)
                if body == b"2":
                    break
                await write(side, b"after")
                assert await found(side) == b"after"
                keeper.add(side.group.open(leader.replica))

    asyncio.run(scenario())


def test_worker_does_not_open_a_catalog_file_that_was_replaced_on_disk(tmp_path) -> None:
    """After a wipe the path may lead to a new file, or to one without its WAL. Both lack acknowledged writes."""

    async def scenario():
        async with opened(tmp_path) as side:
            await write(side, b"1")
            leader = side.group.keeper.at(PARTITION)
            own = leader.identity
            assert identity_of(leader.path) == own
            side.followed.close()
            wal = leader.path.with_name(leader.path.name + "-wal")
            shutil.copyfile(wal, tmp_path / "copy")
            wal.unlink()
            shutil.copyfile(tmp_path / "copy", wal)
            await side.followed.open()
            assert not side.followed.is_serving(PARTITION)
            side.group.keeper.remove(ReplicaId(leader.replica)).abandon(DriveUnavailable("wiped"))
            assert await found(side) == b"1"
            assert side.followed.at(PARTITION).number != 0

    asyncio.run(scenario())


def test_worker_reports_a_failed_read_and_reopens_the_catalog_file(tmp_path) -> None:
    """The main process checks the drive, and a healthy drive keeps serving."""

    async def scenario():
        async with opened(tmp_path) as side:
            await write(side, b"1")
            assert await found(side) == b"1"
            before = side.followed.at(PARTITION)
            await suspected(side)
            assert not side.followed.is_serving(PARTITION)
            assert await found(side) == b"1"
            after = side.followed.at(PARTITION)
            assert (after.number, after is before) == (before.number, False)
            leader = side.group.keeper.at(PARTITION)
            leader.reader.close()
            await suspected(side)
            assert await found(side) == b"1"
            assert leader.failure is not None
            assert side.followed.at(PARTITION).number != before.number

    asyncio.run(scenario())


@pytest.fixture
def _second_writer(monkeypatch):
    """Let the stores wait for the lock that `damage` holds. In the product, no other connection writes their files."""
    original, writers = file._set, []

    def with_timeout(connection, *arguments, **pragmas):
        original(connection, *arguments, **pragmas)
        if pragmas.get("busy_timeout") == 0:
            connection.set_busy_timeout(20_000)
            writers.append(connection.filename)

    def begin_with_lock(self, *, begin=Transaction.begin, **options):
        """A deferred transaction that has read does not wait for the lock, whatever the timeout."""
        begin(self, **options)
        if self._connection.in_transaction:
            self._connection.execute("ROLLBACK; BEGIN IMMEDIATE")

    monkeypatch.setattr(file, "_set", with_timeout)
    monkeypatch.setattr(Transaction, "begin", begin_with_lock)
    yield
    assert len(set(writers)) >= 3


def damage(path):
    """Change a byte of the record, as a faulty drive does."""
    connection = apsw.Connection(str(path))
    connection.set_busy_timeout(20_000)
    connection.execute("PRAGMA synchronous=OFF")
    record = bytearray(connection.execute("SELECT record FROM objects").get)
    record[-1] ^= 1
    connection.execute("UPDATE objects SET record=?", (bytes(record),))
    connection.close()


@pytest.mark.usefixtures("_second_writer")
def test_damaged_row_found_by_a_worker_moves_leadership_to_another_replica(tmp_path) -> None:
    """The next leader serves the lookup and the replica is marked as damaged, whichever process found the row."""

    async def scenario():
        async with opened(tmp_path) as side:
            await write(side, b"1")
            keeper = side.group.keeper
            leader = keeper.at(PARTITION)
            damage(leader.path)
            assert await found(side) == b"1"
            assert keeper.at(PARTITION) is not leader
            async with asyncio.timeout(600):
                while keeper.fault_of(leader.replica) is None:  # noqa: ASYNC110 - a time that passes
                    await asyncio.sleep(0.05)
            assert isinstance(keeper.fault_of(leader.replica), CorruptRecord)
            assert keeper.can_spare(leader.replica)
            state = await side.group.catalog.find(BUCKET, b"k")
            assert state.version.body.data == b"1"

    asyncio.run(scenario())


@pytest.mark.usefixtures("_second_writer")
def test_row_damaged_on_all_replicas_is_reported_as_corrupt(tmp_path) -> None:
    """Each replica is tried once, without waiting, and none is ranked below the others."""

    async def scenario():
        async with opened(tmp_path) as side:
            await write(side, b"1")
            keeper = side.group.keeper
            for store in keeper.stores:
                await applied(store.path)
                damage(store.path)
            for catalog in (side.catalog, side.group.catalog):
                with pytest.raises(CorruptRecord):
                    await catalog.find(BUCKET, b"k")
            assert [keeper.fault_of(store.replica) for store in keeper.stores] == [None] * 3

    asyncio.run(scenario())


async def applied(path):
    """Wait until a follower has the row."""
    connection = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)
    connection.set_busy_timeout(20_000)
    async with asyncio.timeout(600):
        while connection.execute("SELECT 1 FROM objects").get is None:  # noqa: ASYNC110 - another thread applies
            await asyncio.sleep(0.01)
    connection.close()
