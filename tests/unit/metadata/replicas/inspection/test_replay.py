"""The newest state of a partition in catalog files whose logs differ."""

from __future__ import annotations

from contextlib import closing
from itertools import permutations

import pytest

from objstore.consensus import EntryKind, Membership, ReplicaId
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.replicas.inspection.replay import catch_up, read_positions, replicas_of
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.replicas.partition import encode_commands
from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import CorruptRecord
from objstore.model.names import PartitionId
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.digests import digest_of

BUCKET = bucket_record()
PARTITION = partitions_of(BUCKET.bucket_id, BUCKET.spread)[0]
VOTERS = Membership(tuple(map(ReplicaId, "abc")))
_DAMAGE = "UPDATE replica_log SET payload=x'ff' WHERE entry=?"


class Files:
    """Catalog files with one partition. A log is a list of entries, each with its epoch, kind and payload."""

    def __init__(self, folder):
        self._folder, self.kit = folder, CommandKit(BUCKET.bucket_id)
        self.start = [self.entry(1, self.kit.make(OpenShard))]

    @staticmethod
    def entry(epoch, *commands):
        return epoch, int(EntryKind.COMMAND), bytes(encode_commands(commands))

    def puts(self, epoch, *keys):
        return [self.entry(epoch, self.kit.put(key.encode(), b"body")) for key in keys]

    def create(self, name, entries, applied=0):
        path = self._folder / f"{name}.sqlite"
        with closing(open_catalog_writer(path)) as connection:
            log = ReplicaLog(connection)
            log.create()
            log.bootstrap({PARTITION: VOTERS})
        rows = [(PARTITION, index, *entry) for index, entry in enumerate(entries, 1)]
        add_entries(path, rows[:applied])
        catch_up(path, PARTITION, positions(path))
        add_entries(path, rows[applied:])
        return path


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path)


def add_entries(path, rows):
    with closing(open_catalog_writer(path)) as connection, connection:
        connection.executemany("INSERT INTO replica_log VALUES (?,?,?,?,?)", rows)


def change(path, statement, *values):
    with closing(open_catalog_writer(path)) as connection:
        connection.execute(statement, values)


def compact(path, index):
    with closing(open_catalog_writer(path)) as connection:
        ReplicaLog(connection).compact(PARTITION, index)


def positions(*paths):
    return {path: read_positions(path) for path in paths}


def keys_in(path):
    with closing(open_catalog_reader(path)) as connection:
        return {key.decode() for (key,) in connection.execute("SELECT key FROM objects")}


def digest(path):
    with closing(open_catalog_reader(path)) as connection:
        return digest_of(connection, PARTITION)


def test_every_replica_reaches_the_state_of_the_longest_log(files):
    """The log is longer than one flush, and its deletion depends on an earlier entry."""
    keys = [f"key-{number}" for number in range(150)]
    log = [*files.start, *files.puts(1, *keys), files.entry(2, files.kit.delete(b"key-7"))]
    log += files.puts(2, "last")
    paths = [
        files.create("a", log[:3], applied=1),
        files.create("b", log, applied=70),
        files.create("c", log[:-1], applied=100),
    ]
    found = positions(*paths)
    assert replicas_of(PARTITION, found) == paths[::-1]
    for path in paths:
        catch_up(path, PARTITION, found)
        assert keys_in(path) == {*keys, "last"} - {"key-7"}
        assert found[path].applied == read_positions(path).applied == {PARTITION: len(log)}
    assert len({*map(digest, paths)}) == 1


@pytest.mark.parametrize("order", ["".join(one) for one in permutations("abc")])
def test_the_longer_log_of_a_deposed_leader_is_ignored(files, order):
    """Its entries were never committed, and the next leader has put others at their indexes."""
    shared = [*files.start, *files.puts(1, "shared")]
    current = [*shared, *files.puts(2, "acknowledged")]
    logs = {"a": [*shared, *files.puts(1, "x", "y", "z")], "b": current, "c": current}
    found = positions(*(files.create(name, logs[name], applied=1) for name in order))
    for path in found:
        catch_up(path, PARTITION, found)
        assert keys_in(path) == {"shared", "acknowledged"}


def test_a_new_leader_that_has_logged_no_command_still_deposes_the_old_one(files):
    shared = [*files.start, *files.puts(1, "shared")]
    old = files.create("a", [*shared, *files.puts(1, "x", "y")])
    new = files.create("b", [*shared, (2, int(EntryKind.NO_OP), b"")])
    catch_up(old, PARTITION, positions(old, new))
    assert (keys_in(old), read_positions(old).applied) == ({"shared"}, {PARTITION: 3})


@pytest.mark.parametrize("missing", "abc")
def test_any_majority_has_an_acknowledged_write(files, missing):
    log = [*files.start, *files.puts(2, "acknowledged")]
    logs = {"a": log, "b": log, "c": [*files.start, *files.puts(1, "x", "y")]}
    found = positions(*(files.create(name, logs[name]) for name in logs if name != missing))
    for path in found:
        catch_up(path, PARTITION, found)
        assert keys_in(path) == {"acknowledged"}


@pytest.mark.parametrize("loss", ["compacted", "damaged"])
def test_an_entry_that_the_longest_log_has_lost_comes_from_another(files, loss):
    log = [*files.start, *files.puts(1, "one", "two", "three")]
    longest, behind = files.create("a", log, applied=3), files.create("b", log[:3], applied=1)
    if loss == "compacted":
        compact(longest, 3)
    else:
        change(longest, _DAMAGE, 2)
    catch_up(behind, PARTITION, positions(longest, behind))
    assert keys_in(behind) == {"one", "two", "three"}


def test_a_lost_entry_is_not_replaced_by_a_deposed_leaders_and_changes_nothing(files):
    shared = [*files.start, *files.puts(1, *map(str, range(100)))]
    current = files.create("a", [*shared, *files.puts(2, "lost", "last")], applied=1)
    deposed = files.create("b", [*shared, *files.puts(1, "x", "y", "z")], applied=1)
    change(current, _DAMAGE, len(shared) + 1)
    found, before = positions(current, deposed), digest(current)
    for path in found:
        with pytest.raises(CorruptRecord, match="no replica has an intact log entry"):
            catch_up(path, PARTITION, found)
        assert (digest(path), found[path].applied) == (before, {PARTITION: 1})


def test_a_file_without_the_partition_is_no_replica_of_it(files, tmp_path):
    unreplicated = tmp_path / "unreplicated.sqlite"
    open_catalog_writer(unreplicated).close()
    replica = files.create("a", files.start)
    found = positions(unreplicated, replica)
    assert replicas_of(PARTITION, found) == [replica]
    assert replicas_of(PartitionId(PARTITION + 1), found) == []
