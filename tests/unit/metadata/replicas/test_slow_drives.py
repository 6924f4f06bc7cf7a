"""Replicas on a drive that seeks: small transactions, and a backlog that is limited in time."""

from __future__ import annotations

import asyncio
from contextlib import closing
from hashlib import sha1
from math import inf

import pytest

from objstore.consensus import Entry, Epoch, Membership, ReplicaId
from objstore.consensus.messages import AppendReply, AppendRequest
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.replicas import partition
from objstore.metadata.replicas.events import Bootstrap, Deliver
from objstore.metadata.replicas.partition import encode_commands
from objstore.metadata.replicas.writer import apply_speed as pace
from objstore.metadata.replicas.writer.backlog import BEHIND_S
from objstore.metadata.replicas.writer.machine import ReplicaMachine
from objstore.metadata.replicas.writer.prefetch import Prefetcher
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.instant import Instant
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.digests import digest_of
from tests.kit.catalogues.replica_group import open_group
from tests.kit.catalogues.tiny_stores import BUCKET
from tests.kit.waiting import until

A, B, C = (ReplicaId(f"{name}@1") for name in "abc")
PARTITION = partitions_of(BUCKET.bucket_id, BUCKET.spread)[0]
NOW = Instant(0)
CLIENTS = 16
COMMAND_S = 0.025
ALLOWED_COMMANDS = BEHIND_S / COMMAND_S


def key_of(number):
    return sha1(b"%d" % number, usedforsecurity=False).hexdigest().encode()


class Follower:
    """A replica whose leader sends one entry for each round of its clients, with the commit index of the last round."""

    def __init__(self, connection):
        self.connection, self.kit = connection, CommandKit(BUCKET.bucket_id)
        self.sent_index = self.acknowledged_index = self.commands_count = 0
        self.machine = ReplicaMachine(connection, B, self)
        self.prefetcher = Prefetcher(connection, self.machine.backlog)
        self.machine.take(Bootstrap({PARTITION: Membership((A, B, C))}, lambda: None), NOW)
        self.work()
        self.append([self.kit.make(OpenShard)])

    def send(self, _partition, message):
        assert isinstance(message, AppendReply)
        self.acknowledged_index = message.index

    def report(self, _report):
        pass

    def work(self):
        while self.machine.work(NOW):
            pass

    def append(self, commands=(), *, leader=A, epoch=1):
        first, self.commands_count = self.commands_count, self.commands_count + CLIENTS
        commands = commands or [self.kit.put(key_of(first + n), b"x") for n in range(CLIENTS)]
        last, self.sent_index = self.sent_index, self.sent_index + 1
        entry = Entry(epoch, last + 1, encode_commands(tuple(commands)))
        message = AppendRequest(leader, B, Epoch(epoch), last, min(last, 1), last, 0, (entry,))
        self.machine.take(Deliver(((PARTITION, message),)), NOW)
        self.work()

    def step(self):
        """Do what the writer thread does if no event waits. Return the number of objects that this added."""
        before = self.objects_count
        self.prefetcher.advance(lambda: False)
        self.work()
        return self.objects_count - before

    @property
    def objects_count(self):
        return self.connection.execute("SELECT count(*) FROM objects").get


@pytest.fixture
def follower(connection):
    follower = Follower(connection)
    follower.machine.backlog.pace.write_s = COMMAND_S
    follower.append()
    follower.append()
    follower.step()
    return follower


def test_acknowledgement_on_a_seeking_drive_applies_nothing(follower):
    before = follower.objects_count
    for _ in range(4):
        follower.append()
        assert follower.acknowledged_index == follower.sent_index
    assert follower.objects_count == before
    assert [follower.step() for _ in range(4)] == [CLIENTS] * 4


def test_prefetching_stops_for_an_event_after_each_key(follower):
    follower.append()
    steps_count = 0
    while not follower.machine.backlog.applying:
        follower.prefetcher.advance(lambda: True)
        steps_count += 1
    assert steps_count == CLIENTS + 1


def test_backlog_stays_limited_in_time_under_a_leader_that_is_faster(follower):
    for _ in range(30):
        follower.append()
        applied_count = 0
        while follower.acknowledged_index < follower.sent_index:
            applied_count += follower.step()
        assert applied_count <= 2 * CLIENTS
        assert follower.commands_count - follower.objects_count <= ALLOWED_COMMANDS + 3 * CLIENTS


def test_long_backlog_shrinks_without_stopping_the_acknowledgements(connection):
    """It can form while the pages are still cached."""
    follower = Follower(connection)
    for _ in range(40):
        follower.append()
    follower.machine.backlog.pace.write_s = COMMAND_S
    for _ in range(40):
        follower.append()
        for _ in range(2):
            if follower.acknowledged_index < follower.sent_index:
                follower.step()
        assert follower.acknowledged_index == follower.sent_index
    assert follower.commands_count - follower.objects_count <= ALLOWED_COMMANDS + 3 * CLIENTS


def test_new_leader_gets_a_response_despite_an_overdue_backlog(follower):
    while follower.acknowledged_index == follower.sent_index:
        follower.append()
    follower.append(leader=C, epoch=2)
    assert follower.acknowledged_index == follower.sent_index


def test_log_is_compacted_under_a_lasting_backlog_but_keeps_what_is_not_applied(
    monkeypatch, connection
):
    monkeypatch.setattr(partition, "RETAINED_BYTES", 1_000)
    monkeypatch.setattr(partition, "COMPACT_EVERY", 1)
    follower = Follower(connection)
    follower.machine.backlog.pace.write_s = COMMAND_S
    for _ in range(4):
        follower.append()
    for _ in range(10):
        follower.append()
        follower.step()
        applied = connection.execute("SELECT applied FROM partitions").get
        first = connection.execute("SELECT min(entry) FROM replica_log").get
        assert first == applied + 1 < follower.sent_index


def test_replicas_that_apply_in_small_groups_equal_their_leader(tmp_path, monkeypatch, tiny_layout):
    """Every drive counts as seeking and as overdue, so every response of a follower with a backlog is withheld."""
    monkeypatch.setattr(pace.ApplyPace, "is_seeking", True)
    monkeypatch.setattr(pace.ApplyPace, "command_s", inf)

    def digest(name):
        with closing(open_catalog_reader(tmp_path / name / "catalog.sqlite")) as reader:
            return digest_of(reader, PARTITION)

    async def scenario():
        async with open_group(tmp_path) as group:
            kit = CommandKit(BUCKET.bucket_id)
            await group.catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)

            async def client(number):
                for key in (key_of(number * 3 + n) for n in range(3)):
                    await group.catalog.submit(BUCKET, key, kit.put(key, key))
                await group.catalog.submit(BUCKET, key, kit.delete(key))

            await asyncio.gather(*map(client, range(100)))
            assert (await group.catalog.usage(BUCKET)).objects == 200
            await until(lambda: len(set(map(digest, group.names))) == 1)

    asyncio.run(scenario())
