"""Followers that acknowledge entries before they apply them, and the formats of entries."""

from __future__ import annotations

import msgspec
import pytest

from objstore.consensus import Entry, EntryKind, Epoch, Membership, ReplicaId
from objstore.consensus.messages import AppendReply, AppendRequest, StateHash
from objstore.metadata.replicas.events import Bootstrap, Damaged, Deliver, Lead
from objstore.metadata.replicas.partition import encode_commands, read_entry
from objstore.metadata.replicas.writer.machine import READERS_MS, ReplicaMachine
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.state_machine.commands import OpenShard, PutVersion
from objstore.model.instant import Instant
from objstore.model.names import BucketId, PartitionId
from tests.kit.catalogues.commands import CommandKit, bucket_record

A, B, C = ReplicaId("a"), ReplicaId("b"), ReplicaId("c")
ALL = Membership((A, B, C))
PARTITION = PartitionId(7)
NOW = Instant(1)
FIRST = Epoch(1)
ONE = "01f80b371f641c0ad49194a94f70656e5368617264c4100000000000076262626200000000000107c41062626262626262626262626262626262"
TWO = (
    "024e8d691372b0eba692099194a94f70656e5368617264c410000000000007626262620000000000"
    "0107c41062626262626262626262626262626262"
)
"""The same command in an entry of each format."""
HASHED = 10_000
"""An index at which replicas compare their states."""


class Effects:
    """Keeps what a machine wants done."""

    def __init__(self):
        self.sent, self.reports = [], []

    def send(self, partition, message):
        self.sent.append(message)

    def report(self, report):
        self.reports.append(report)


class Follower:
    """A replica in a file of its own, and its leader as messages."""

    def __init__(self, path):
        self.connection = open_catalog_writer(path)
        self.effects = Effects()
        self.machine = ReplicaMachine(self.connection, B, self.effects)
        self.take(Bootstrap({PARTITION: ALL}, lambda: None))

    def take(self, event):
        self.machine.take(event, NOW)
        self.work()

    def work(self):
        while self.machine.work(NOW):
            pass

    def append(self, entries, *, after, commit):
        previous = FIRST if after else 0
        message = AppendRequest(A, B, FIRST, after, previous, commit, 0, tuple(entries))
        self.take(Deliver(((PARTITION, message),)))

    def catch_up(self):
        while self.machine.is_behind:
            self.machine.backlog.catch_up()
            self.work()

    def value(self, sql):
        return self.connection.execute(sql).get

    @property
    def cursor(self):
        return self.value(f"SELECT applied FROM partitions WHERE partition={PARTITION}") or 0

    @property
    def stored(self):
        return self.value("SELECT count(*) FROM replica_log")


@pytest.fixture
def follower(tmp_path):
    made = Follower(tmp_path / "catalog.sqlite")
    yield made
    made.connection.close()


def no_ops(first, last):
    return [Entry(1, index, b"", EntryKind.NO_OP) for index in range(first, last + 1)]


def test_follower_acknowledges_an_entry_before_applying_it(follower):
    """The leader needs only durability, and applying each entry would cost a transaction."""
    follower.append(no_ops(1, 3), after=0, commit=3)
    assert follower.effects.sent[-1] == AppendReply(B, A, FIRST, True, 3, 0, 0, 3)
    assert (follower.stored, follower.cursor) == (3, 0)
    assert follower.machine.image_point(PARTITION) is None
    follower.catch_up()
    assert follower.cursor == 3
    assert follower.machine.image_point(PARTITION).index == 3


def test_short_pause_applies_only_a_backlog_that_makes_the_replica_readable(follower):
    machine, later = follower.machine, Instant(NOW + READERS_MS)
    for entries, after, commit, applied in ((no_ops(1, 3), 0, 2, 0), ([], 3, 3, 3)):
        follower.append(entries, after=after, commit=commit)
        assert machine.has_readers(later) == bool(applied)
        machine.use_idle_time(later, is_long=False)
        follower.work()
        assert follower.cursor == applied


def test_backlog_of_committed_but_unapplied_entries_is_bounded(follower):
    """A new leader must apply it before serving, so it bounds the failover time."""
    for index in range(1, 400):
        follower.append(no_ops(index, index), after=index - 1, commit=index)
        assert index - follower.cursor < 128


def test_new_leader_applies_all_committed_entries_before_serving(follower):
    follower.append(no_ops(1, 3), after=0, commit=3)
    assert follower.cursor == 0
    follower.take(Lead(PARTITION, Epoch(2)))
    assert follower.cursor == 3


def test_unapplied_log_entries_are_applied_exactly_once_after_a_restart(follower):
    kit = CommandKit(bucket_record().bucket_id)
    commands = [kit.make(OpenShard), kit.put(b"a", b"1"), kit.put(b"b", b"2")]
    entries = [
        Entry(1, index, encode_commands((command,))) for index, command in enumerate(commands, 1)
    ]
    follower.append(entries[:2], after=0, commit=2)
    follower.catch_up()
    follower.append(entries[2:], after=2, commit=3)
    assert follower.cursor == 2
    effects = Effects()
    follower.machine = ReplicaMachine(follower.connection, B, effects)
    follower.append([], after=3, commit=3)
    follower.catch_up()
    assert follower.cursor == 3
    assert follower.value("SELECT count(*) FROM objects") == 2
    assert follower.value("SELECT objects FROM shards") == 2


def test_log_is_compacted_in_batches_and_stays_bounded(follower):
    for first in range(1, 6_000, 30):
        follower.append(no_ops(first, first + 29), after=first - 1, commit=first + 29)
    follower.catch_up()
    assert follower.stored < 2_500
    assert follower.value("SELECT min(entry) FROM replica_log") == 1 + follower.value(
        f"SELECT compacted_index FROM replicas WHERE partition={PARTITION}"
    )


def test_replica_state_hashes_are_compared_at_the_same_log_index(tmp_path):
    """Replicas apply in batches of different sizes. Comparing different indexes would stop a healthy replica."""
    kit = CommandKit(bucket_record().bucket_id)
    entries = [
        *no_ops(1, HASHED - 1),
        Entry(1, HASHED, encode_commands((kit.make(OpenShard),))),
        Entry(1, HASHED + 1, encode_commands((kit.put(b"k", b"1"),))),
    ]
    one, other = (Follower(tmp_path / name) for name in ("one.sqlite", "other.sqlite"))
    one.append(entries[:-1], after=0, commit=HASHED)
    one.catch_up()
    digest = one.value(f"SELECT state_hash FROM partitions WHERE partition={PARTITION}")
    other.append(entries, after=0, commit=HASHED + 1)
    other.catch_up()
    assert other.cursor == HASHED + 1
    other.effects.reports.clear()
    for told, reports in ((digest, 0), (b"different", 1)):
        message = StateHash(A, B, FIRST, HASHED, told)
        other.take(Deliver(((PARTITION, message),)))
        assert len(other.effects.reports) == reports
    assert isinstance(other.effects.reports[0], Damaged)
    one.connection.close()
    other.connection.close()


def test_command_timestamp_ahead_of_the_leaders_clock_is_lowered_to_the_leaders_time():
    """A gateway with a fast clock would expire stored results early, and date objects in the future."""
    kit = CommandKit(bucket_record().bucket_id)
    ahead = kit.put(b"k", b"1")
    behind = msgspec.structs.replace(ahead, at=Instant(ahead.at - 5_000))
    now = Instant(ahead.at - 1_000)
    payload = encode_commands((ahead, behind), now)
    for stored in (payload, bytes(bytearray(payload))):
        commands, at = read_entry(Entry(1, 1, stored))
        assert at == now
        assert [command.at for command in commands] == [now, behind.at]


def test_log_entries_with_and_without_a_leader_timestamp_are_decoded():
    kit = CommandKit(BucketId(b"b" * 16), at=7)
    (command,) = commands = (kit.make(OpenShard),)
    assert read_entry(Entry(1, 1, bytes.fromhex(ONE))) == (commands, command.at)
    assert read_entry(Entry(1, 1, bytes.fromhex(TWO))) == (commands, Instant(9))


def test_log_entry_yields_the_same_commands_from_its_bytes_as_from_the_proposers_cache():
    """Only an entry that this process proposed keeps its original commands."""
    kit = CommandKit(bucket_record().bucket_id)
    commands = (kit.make(OpenShard), kit.put(b"k", b"1"))
    payload = encode_commands(commands)
    assert read_entry(Entry(1, 1, payload)) == (commands, kit.at)
    again, at = read_entry(Entry(1, 1, bytes(bytearray(payload))))
    assert (again, at) == (commands, kit.at)
    assert isinstance(again[1], PutVersion)
