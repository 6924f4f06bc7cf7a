"""Copies of a partition to a new or lagging replica, while clients write."""

from __future__ import annotations

import asyncio
import threading
from contextlib import asynccontextmanager, closing
from itertools import count

import pytest

from objstore.metadata.partitioning import partitions_of
from objstore.metadata.replicas import local_coordinator, partition, store
from objstore.metadata.replicas.events import InspectLogs
from objstore.metadata.replicas.leaders_and_voters.leader_balance import LeaderBalance
from objstore.metadata.replicas.transfer import copy_status, image_sender, image_transfer
from objstore.metadata.replicas.transfer.image_receiver import LocalReceiver
from objstore.metadata.replicas.writer import image_installer
from objstore.metadata.sqlite import image_stage, partition_rows
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.image_stage import staged
from objstore.metadata.sqlite.partition_rows import Removal
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import DriveUnavailable
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.digests import digest_of
from tests.kit.catalogues.replica_group import open_group
from tests.kit.catalogues.tiny_stores import BUCKET
from tests.kit.waiting import until

pytestmark = pytest.mark.usefixtures("tiny_layout")

PARTITION = partitions_of(BUCKET.bucket_id, BUCKET.spread)[0]
OBJECTS = 600


class Bucket:
    """A bucket whose log no longer reaches back to its creation."""

    def __init__(self, group):
        self.group, self.keeper, self.kit = group, group.keeper, CommandKit(BUCKET.bucket_id)
        self.keeper.balance = LeaderBalance(steady_s=1_000)
        self.members, self._numbers = group.names, count()

    async def fill(self):
        await self.group.catalog.submit_all(BUCKET, OpenShard, op_id=self.kit.next_id(), at=1)
        for start in range(0, OBJECTS, 10):
            keys = [b"%04d" % number for number in range(start, start + 10)]
            await asyncio.gather(*(self.submit(k, self.kit.put(k, bytes(1000))) for k in keys))

    async def submit(self, key, command):
        await self.group.catalog.submit(BUCKET, key, command)

    async def write(self):
        """Overwrite or delete a key anywhere in the bucket. An extent with a lost shard also changes the queues."""
        number, kit = next(self._numbers), self.kit
        key = b"%04d" % (number * 37 % OBJECTS)
        commands = [kit.put(key, bytes(4000)), kit.put_extent(key, 9, lost=True), kit.delete(key)]
        await self.submit(key, commands[number % 3])

    @property
    def leader(self):
        return self.keeper.at(PARTITION)

    def add_replica(self):
        self.keeper.add(self.group.open("new"))
        self.members = (*self.group.names, "new")
        self.keeper.want(self.group.wanted(self.group.names) | {PARTITION: self.members})

    def query(self, name, read):
        with closing(open_catalog_reader(self.group.directory / name / "catalog.sqlite")) as reader:
            return read(reader)

    async def converge(self):
        await until(lambda: not self.keeper.unaligned())
        await until(
            lambda: (
                len({self.query(n, lambda r: digest_of(r, PARTITION)) for n in self.members}) == 1
            )
        )


@asynccontextmanager
async def open_bucket(directory):
    async with open_group(directory) as group:
        bucket = Bucket(group)
        await bucket.fill()
        yield bucket


@pytest.fixture(autouse=True)
def small_steps(monkeypatch, set_timeouts):
    """Each round sends one batch of 20 rows, and the log is compacted at once. Slow tests must not change leaders."""
    monkeypatch.setattr(image_transfer, "ROUND_S", 0.0)
    monkeypatch.setattr(partition_rows, "ROWS_MAX", 20)
    monkeypatch.setattr(partition, "RETAINED_BYTES", 1)
    monkeypatch.setattr(partition, "COMPACT_EVERY", 1)
    set_timeouts(stall_s=20.0, takeover_s=local_coordinator.TAKEOVER_S_MAX)


def write_during_transfer(monkeypatch, bucket, *, after_each=lambda _piece: None):
    """Commit two writes before the target gets each batch of objects. Return the list of all batches."""
    loop, stage, pieces = asyncio.get_running_loop(), LocalReceiver.stage, []

    def staging(self, partition, copy, piece):
        pieces.append(piece)
        if piece is None or piece.table == "partitions" or len(piece.rows) == 20:
            for _ in range(2):
                asyncio.run_coroutine_threadsafe(bucket.write(), loop).result()
        is_stored = stage(self, partition, copy, piece)
        after_each(piece)
        return is_stored

    monkeypatch.setattr(LocalReceiver, "stage", staging)
    return pieces


def test_new_replica_needs_one_transfer_with_a_bounded_log_and_wal(tmp_path, monkeypatch):
    monkeypatch.setattr(store, "COPY_WAL_BYTES", 0)
    entries, wal_bytes = [], []

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            leader = bucket.leader

            def measure(piece):
                if piece is not None and len(pieces) > 2:
                    query = f"SELECT count(*) FROM replica_log WHERE partition={PARTITION}"
                    entries.append(bucket.query(leader.replica, lambda r: r.execute(query).get))
                    wal_bytes.append(leader.stats.wal_bytes)

            pieces = write_during_transfer(monkeypatch, bucket, after_each=measure)
            bucket.add_replica()
            await bucket.converge()
            assert pieces.count(None) == 1
            assert any(isinstance(piece, Removal) for piece in pieces)
            assert OBJECTS * 0.9 < leader.copies.copied_rows < OBJECTS * 1.5
            assert bucket.keeper.statistics().copy_problems == []

    asyncio.run(scenario())
    assert max(entries) < 15, "60 entries were written during the transfer"
    assert max(wal_bytes) < 500_000


@pytest.mark.parametrize("is_sender_damaged", [False, True])
def test_copy_survives_a_change_of_leader_unless_its_sender_is_damaged(
    tmp_path, monkeypatch, is_sender_damaged
):
    monkeypatch.setattr(image_sender, "BUSY_RETRY_S", 0.02)
    monkeypatch.setattr(image_installer, "RESERVED_MS", 100 if is_sender_damaged else 600_000)

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            first, loop = bucket.leader, asyncio.get_running_loop()
            second = next(one for one in bucket.keeper.stores if one is not first)

            async def change_leader():
                # Only the coordinator's own loop may assign: it replaces a leader that another task is assigning.
                bucket.keeper._ready_transfers[PARTITION] = second.replica
                await until(lambda: bucket.keeper._serving.get(PARTITION) is second)
                if is_sender_damaged:
                    bucket.keeper.condemn(first.replica)
                await until(lambda: None in pieces[1:])

            def change_leader_once(piece):
                if len(pieces) == 20 and piece is not None:
                    asyncio.run_coroutine_threadsafe(change_leader(), loop).result()

            pieces = write_during_transfer(monkeypatch, bucket, after_each=change_leader_once)
            bucket.add_replica()
            await bucket.converge()
            assert bucket.leader is second
            sender, other = (second, first) if is_sender_damaged else (first, second)
            assert other.copies.copied_rows < OBJECTS / 2 < sender.copies.copied_rows

    asyncio.run(scenario())


def test_replica_of_an_earlier_release_gets_one_state_without_removals(tmp_path, monkeypatch):
    """It computes the digest from the rows that it has stored."""

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            monkeypatch.setattr(LocalReceiver, "can_remove", lambda *_: False)
            monkeypatch.setattr(
                LocalReceiver,
                "digest",
                lambda _, p: bucket.query("new", lambda r: digest_of(r, staged(p))),
            )
            pieces = write_during_transfer(monkeypatch, bucket)
            bucket.add_replica()
            await bucket.converge()
            assert pieces.count(None) == 1
            assert not any(isinstance(piece, Removal) for piece in pieces)

    asyncio.run(scenario())


def test_writer_pauses_while_clients_change_rows_faster_than_they_are_sent(tmp_path, monkeypatch):
    monkeypatch.setattr(image_sender, "PAUSE_S_MAX", 0.004)

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            loop, pauses = asyncio.get_running_loop(), []

            def write_more(_piece):
                pauses.append(bucket.leader.copies.pause_s)
                for _ in range(10 if len(pauses) < 6 else 0):
                    asyncio.run_coroutine_threadsafe(bucket.write(), loop).result()

            write_during_transfer(monkeypatch, bucket, after_each=write_more)
            bucket.add_replica()
            await bucket.converge()
            assert (pauses[0], max(pauses), pauses[-1]) == (0.0, 0.004, 0.0)

    asyncio.run(scenario())


def test_stalled_follower_catches_up_from_the_log(tmp_path):
    """A few seconds without a response must not cost a copy of the whole partition."""

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            leader, resumes = bucket.leader, threading.Event()
            follower = next(one for one in bucket.keeper.stores if one is not leader)
            bucket.group.transport.leave(follower.replica)
            follower.post(InspectLogs(lambda _logs: resumes.wait()))
            try:
                await bucket.write()
                await until(
                    lambda: (
                        dict(leader.log_of(PARTITION).followers())[follower.replica].is_unresponsive
                    )
                )
                for _ in range(30):
                    await bucket.write()
            finally:
                resumes.set()
            bucket.group.transport.join(follower.replica, follower)
            await bucket.converge()
            assert leader.copies.copied_rows == 0

    asyncio.run(scenario())


def test_image_with_long_queues_is_installed_in_steps_under_writes(tmp_path, monkeypatch):
    monkeypatch.setattr(image_installer, "QUEUE_ROWS_MAX", 5)
    monkeypatch.setattr(image_stage, "PURGED_ROWS", 2)

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            pieces = write_during_transfer(monkeypatch, bucket)
            bucket.add_replica()
            while bucket.keeper.unaligned():
                await bucket.write()
                await asyncio.sleep(0.02)
            await bucket.converge()
            assert pieces.count(None) == 1

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("failing_table", "stalled_s", "text"),
    [("objects", 600.0, "has started"), (None, 0.05, "has made no progress")],
)
def test_copy_that_repeats_or_stands_still_is_a_problem_until_it_succeeds(
    tmp_path, monkeypatch, set_timeouts, failing_table, stalled_s, text
):
    set_timeouts(copy_stall_s=stalled_s)
    stage = LocalReceiver.stage

    def failing(self, partition, copy, piece):
        if (piece and piece.table) == failing_table:
            raise DriveUnavailable("the cable is loose")
        return stage(self, partition, copy, piece)

    async def scenario():
        async with open_bucket(tmp_path) as bucket:
            monkeypatch.setattr(LocalReceiver, "stage", failing)
            bucket.add_replica()
            await until(
                lambda: "the cable is loose" in "".join(bucket.keeper.statistics().copy_problems)
            )
            notice = copy_status.copies_notice(bucket.keeper.statistics().copy_problems)
            assert f"partition {PARTITION} to drive new {text}" in notice
            monkeypatch.setattr(LocalReceiver, "stage", stage)
            await bucket.converge()
            await until(lambda: not bucket.keeper.statistics().copy_problems)

    asyncio.run(scenario())
