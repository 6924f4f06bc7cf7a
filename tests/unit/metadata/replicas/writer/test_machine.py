"""One partition replica in one file, driven round by round."""

from __future__ import annotations

import pytest

from objstore.consensus import Entry, EntryKind, Epoch, Membership, ReplicaId, ReplicaImage
from objstore.consensus.messages import AppendReply, AppendRequest, InstallImage
from objstore.metadata.replicas.events import Bootstrap, Damaged, Deliver, Stage
from objstore.metadata.replicas.writer import image_installer
from objstore.metadata.replicas.writer.machine import ReplicaMachine
from objstore.metadata.sqlite import image_stage
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.image_stage import staged
from objstore.metadata.sqlite.partition_rows import Slice
from objstore.model.instant import Instant
from objstore.model.names import PartitionId

A, B, C = (ReplicaId(f"{name}@1") for name in "abc")
ALL = Membership((A, B, C))
PARTITION = PartitionId(7)
NOW = Instant(0)
NORMAL, FULL = 1, 2
"""What SQLite syncs: the log before it is brought into the file, or each commit."""


class Effects:
    """Keeps what the machine sends and reports."""

    def __init__(self):
        self.sent, self.reports = [], []

    def send(self, partition, message):
        self.sent.append(message)

    def report(self, report):
        self.reports.append(report)


@pytest.fixture
def connection(tmp_path):
    connection = open_catalog_writer(tmp_path / "catalog.sqlite")
    yield connection
    connection.close()


@pytest.fixture
def effects():
    return Effects()


@pytest.fixture
def machine(connection, effects):
    """A follower that has applied three entries of its leader."""
    machine = ReplicaMachine(connection, B, effects)
    machine.take(Bootstrap({PARTITION: ALL}, lambda: None), NOW)
    machine.work(NOW)
    entries = tuple(Entry(1, index, b"", EntryKind.NO_OP) for index in (1, 2, 3))
    deliver(machine, AppendRequest(A, B, Epoch(1), 0, 0, 3, 0, entries))
    machine.backlog.catch_up()
    machine.work(NOW)
    effects.reports.clear()
    return machine


def deliver(machine, message):
    machine.take(Deliver(((PARTITION, message),)), NOW)
    while machine.work(NOW):
        pass


def cursor_of(connection):
    return connection.execute("SELECT applied FROM partitions WHERE partition=?", (PARTITION,)).get


def stage(connection, index):
    """Put a copy of the partition's own row there, as the copy of a leader at that index would be."""
    columns = [row[1] for row in connection.execute("PRAGMA table_info(partitions)")]
    values = [
        "?1" if name == "partition" else "?2" if name == "applied" else name for name in columns
    ]
    connection.execute(
        f"INSERT INTO partitions ({', '.join(columns)}) SELECT {', '.join(values)}"
        " FROM partitions WHERE partition=?3",
        (staged(PARTITION), index, PARTITION),
    )


def test_image_newer_than_the_applied_index_replaces_the_partition_rows(
    machine, effects, connection
):
    """Rule 7: a follower that lacks compacted entries continues after the image."""
    stage(connection, 5)
    deliver(machine, InstallImage(A, B, Epoch(1), ReplicaImage(5, 1, ALL)))
    assert cursor_of(connection) == 5
    assert effects.sent[-1] == AppendReply(B, A, Epoch(1), True, 5, 0, 0, 5)
    assert [report.membership for report in effects.reports] == [ALL]


def test_image_older_than_the_applied_index_is_not_installed(machine, effects, connection):
    """Rule 7: applied state never goes back."""
    stage(connection, 2)
    deliver(machine, InstallImage(A, B, Epoch(1), ReplicaImage(2, 1, ALL)))
    assert cursor_of(connection) == 3
    assert effects.sent[-1] == AppendReply(B, A, Epoch(1), True, 3, 0, 0, 3)
    assert effects.reports == []


def test_image_message_that_does_not_match_the_staged_rows_is_dropped(machine, effects, connection):
    """Installing those rows would skip or repeat entries."""
    stage(connection, 6)
    sent = list(effects.sent)
    deliver(machine, InstallImage(A, B, Epoch(1), ReplicaImage(5, 1, ALL)))
    assert cursor_of(connection) == 3
    assert effects.sent == sent
    assert machine.replicas()[PARTITION].last_index == 3


def test_replica_stops_as_damaged_if_told_to_install_an_image_older_than_its_applied_state(
    machine, effects, connection
):
    """The applied index in the file is authoritative, even against the in-memory log."""
    stage(connection, 5)
    connection.execute("UPDATE partitions SET applied=9 WHERE partition=?", (PARTITION,))
    deliver(machine, InstallImage(A, B, Epoch(1), ReplicaImage(5, 1, ALL)))
    assert cursor_of(connection) == 9
    assert effects.reports == [
        Damaged(PARTITION, "the replica image to install is older than the replica")
    ]
    assert PARTITION not in machine.replicas()


def shard(objects):
    """The row of a bucket with so many objects."""
    return Slice("shards", b"bucket", [(1, "off", objects, 0, 0, 0, 0, 0)])


def objects(*names):
    """Rows of objects of nothing, each with a byte in the row."""
    version = (0, "null", 0, 0, 1, "etag", "STANDARD", None, None, "owner")
    return Slice("objects", b"bucket", [(name, *version, b"digest", b"x", b"") for name in names])


def end_of_copy(index):
    return Slice("partitions", b"", [(index, 1, 0, b"hash")])


class Copy:
    """A copy of a partition on its way into the machine."""

    def __init__(self, machine, source, number):
        self.machine, self.id, self.answers = machine, (source, number), []
        self.send(None)

    def send(self, *pieces):
        """Send slices, a round for each."""
        for piece in pieces:
            self.machine.take(Stage(PARTITION, self.id, piece, self.answers.append), NOW)
            self.machine.work(NOW)


def keys_of(connection):
    """The keys that are in sight."""
    return connection.execute(
        "SELECT group_concat(key) FROM objects JOIN shards ON shard=number WHERE partition=?",
        (PARTITION,),
    ).get


def test_newer_image_transfer_replaces_the_older_one(machine, effects, connection):
    """An old and a new leader may both send an image, and their rows must not be mixed."""
    first = Copy(machine, A, 0)
    first.send(shard(2), objects(b"a"))
    second = Copy(machine, C, 0)
    second.send(shard(2))
    first.send(objects(b"a"), end_of_copy(4))
    second.send(objects(b"a", b"b"), end_of_copy(5))
    assert first.answers == [True, True, True, False, False]
    assert second.answers == [True] * 4
    deliver(machine, InstallImage(C, B, Epoch(2), ReplicaImage(5, 1, ALL)))
    assert (cursor_of(connection), keys_of(connection)) == (5, "a,b")
    first.send(objects(b"c"))
    assert first.answers[-1] is False
    assert connection.execute("SELECT count(*) FROM objects").get == 2


def test_cleanup_of_old_image_rows_keeps_those_of_a_new_transfer(machine, effects, connection):
    Copy(machine, A, 0).send(shard(1), objects(b"left"))
    again = ReplicaMachine(connection, B, effects)
    assert again.has_cleanup(NOW)
    copy = Copy(again, A, 0)
    copy.send(shard(1), objects(b"a"), end_of_copy(5))
    while again.has_cleanup(NOW):
        again.clean_up(NOW)
    deliver(again, InstallImage(A, B, Epoch(1), ReplicaImage(5, 1, ALL)))
    assert (cursor_of(connection), keys_of(connection)) == (5, "a")


def test_image_can_be_installed_while_rows_replaced_by_the_previous_one_await_deletion(
    machine, effects, connection
):
    """A busy store may have no idle time between two images."""
    for index in (5, 9, 13):
        copy = Copy(machine, A, index)
        copy.send(shard(1), objects(b"%d" % index), end_of_copy(index))
        deliver(machine, InstallImage(A, B, Epoch(1), ReplicaImage(index, 1, ALL)))
    assert {report.membership for report in effects.reports} == {ALL}
    assert (cursor_of(connection), keys_of(connection)) == (13, "13")
    while machine.has_cleanup(NOW):
        machine.clean_up(NOW)
    assert connection.execute("SELECT count(*) FROM objects").get == 1


def garbage(numbers):
    return Slice("gc", b"", [(number, 0, 0, b"extent") for number in numbers])


def garbage_of(connection):
    return [
        n for (n,) in connection.execute("SELECT sequence FROM gc WHERE partition=?", (PARTITION,))
    ]


@pytest.mark.parametrize("steps_before_restart", range(1, 12, 2))
def test_installation_of_long_queues_takes_small_steps_and_continues_after_a_restart(
    machine, effects, connection, monkeypatch, steps_before_restart
):
    """Until the last step, the replica responds to nobody, and the file shows its old objects and log index."""
    Copy(machine, A, 0).send(shard(1), objects(b"old"), garbage(range(40)), end_of_copy(4))
    deliver(machine, InstallImage(A, B, Epoch(1), ReplicaImage(4, 1, ALL)))
    monkeypatch.setattr(image_installer, "QUEUE_ROWS_MAX", 8)
    monkeypatch.setattr(image_stage, "PURGED_ROWS", 1)
    Copy(machine, A, 1).send(shard(1), objects(b"new"), garbage(range(20, 70)), end_of_copy(9))
    effects.sent.clear()
    deliver(machine, InstallImage(C, B, Epoch(2), ReplicaImage(9, 2, ALL)))
    for step in range(100):
        if step == steps_before_restart:
            machine = ReplicaMachine(connection, B, effects)
        deliver(machine, AppendRequest(C, B, Epoch(2), 9, 2, 9, 0, ()))
        if effects.sent:
            break
        assert (cursor_of(connection), keys_of(connection)) == (4, "old")
        assert Copy(machine, A, 2).answers == [False]
        changes = connection.total_changes()
        machine.clean_up(NOW)
        assert connection.total_changes() - changes < 20
    assert step > steps_before_restart
    assert effects.sent == [AppendReply(B, C, Epoch(2), True, 9, 0, 0, 9)] * 2
    assert (cursor_of(connection), keys_of(connection)) == (9, "new")
    assert garbage_of(connection) == list(range(20, 70))
    while machine.has_cleanup(NOW):
        machine.clean_up(NOW)
    assert connection.execute("SELECT group_concat(partition) FROM partitions").get == "7"


def test_transfer_waits_until_the_rows_of_an_abandoned_one_are_deleted_in_steps(
    machine, connection, monkeypatch
):
    monkeypatch.setattr(image_stage, "PURGED_ROWS", 1)
    Copy(machine, A, 0).send(shard(30), objects(*(b"%d" % number for number in range(30))))
    assert Copy(machine, C, 0).answers == [False]
    assert 0 < connection.execute("SELECT count(*) FROM objects").get < 30
    while machine.has_cleanup(NOW):
        machine.clean_up(NOW)
    assert Copy(machine, C, 1).answers == [True]


def test_rows_of_a_transfer_are_deleted_when_its_sender_stays_silent(machine, connection):
    copy = Copy(machine, A, 0)
    copy.send(shard(2), objects(b"a"))
    assert not machine.has_cleanup(NOW + image_installer.ABANDONED_MS)
    later = NOW + image_installer.ABANDONED_MS + 1
    while machine.has_cleanup(later):
        machine.clean_up(later)
    copy.send(objects(b"b"))
    assert copy.answers[-1] is False
    assert connection.execute("SELECT count(*) FROM objects").get == 0


def test_follower_persists_a_log_entry_with_a_single_insert_in_full_sync_mode(machine, connection):
    """Every SQLite call must reacquire the GIL. The entry is synced even if the previous round was not."""
    statements = []
    connection.exec_trace = lambda _cursor, text, _values: statements.append(text) or True
    entry = Entry(1, 4, b"", EntryKind.NO_OP)
    assert connection.pragma("synchronous") == NORMAL
    statements.clear()
    deliver(machine, AppendRequest(A, B, Epoch(1), 3, 1, 3, 0, (entry,)))
    assert [text.split()[0] for text in statements] == ["PRAGMA", "INSERT"]
    assert connection.pragma("synchronous") == FULL
    assert not connection.in_transaction
    assert connection.execute("SELECT max(entry) FROM replica_log").get == 4
