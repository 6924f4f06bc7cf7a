"""Catalog formats 2 to 4: when a file gets them, and that all code which lists tables covers their tables."""

from __future__ import annotations

import asyncio
from contextlib import closing

import apsw.ext
import pytest

from objstore.integrity.scrub import rows as scrub_rows
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.sqlite import row_scan, statements
from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage, doomed
from objstore.metadata.sqlite.partition_rows import read_slices
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.schema import METADATA
from objstore.metadata.sqlite.state import SqlState
from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.commands import (
    AdvanceLog,
    ApplySettings,
    BeginSnapshot,
    CloseShard,
    DropShard,
    DropSnapshot,
    OpenShard,
    SetVersioning,
)
from objstore.metadata.state_machine.records import DueEntry
from objstore.metadata.state_machine.tombstones import GRACE_MS
from objstore.metadata.unreplicated.transaction import Transactor
from objstore.model.buckets.replication import Replication
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import FeedSettings
from objstore.model.objects import Versioning
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.format_versions import format_of
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.digests import digest_of
from tests.kit.fakes.memory_state import MemoryState
from tests.kit.replication_sites import prefix_rule

PARTITION = 7
BUCKET = bucket_record().bucket_id
COPY = ("source", 0)
TABLES = {name: table for name, table in METADATA.tables.items() if not table.info.get("is_local")}


def submit(connection, *commands):
    return Transactor(connection, CatalogStats()).run([(PARTITION, each) for each in commands])


def schedule(connection, entries, *, bucket=BUCKET, partition=PARTITION):
    with connection:
        state = SqlState(connection, partition, InlineIds(connection))
        apply(state, CommandKit(bucket).make(OpenShard))
        for entry in entries:
            state.put_due(state.bucket(bucket), entry)
        state.flush()


def entry(at, *, lane=0):
    return DueEntry(b"key-%d" % at, lane, "", lane, at)


def filled_tables(connection):
    return {name for name in TABLES if connection.execute(f"SELECT count(*) FROM {name}").get}


def fill_format_1(connection, kit):
    """Put a row into every table of format 1."""
    done, open_upload = kit.create_upload(b"done"), kit.create_upload(b"open")
    part = kit.put_part(done.upload, 1, 100)
    submit(
        connection,
        kit.make(OpenShard),
        kit.put_extent(b"key", 100),
        kit.put_extent(b"key", 100, lost=True),
        kit.make(SetVersioning, versioning=Versioning.ENABLED),
        kit.put(b"key", b"inline"),
        *(done, open_upload, part, kit.complete(done.upload, [part.part])),
    )


def fill(connection, kit):
    fill_format_1(connection, kit)
    replication, put = Replication("", (prefix_rule(""),)), kit.put(b"logged", b"x")
    settings = BucketSettings(
        1, feed=FeedSettings(60), replication=replication, tracks_replication=True
    )
    deletion = kit.delete_version(b"logged", put.version.version_id)
    snapshot = kit.make(BeginSnapshot, snapshot=1, name="", holds_writes=False)
    submit(connection, kit.make(ApplySettings, settings=settings), put, snapshot, deletion)
    schedule(connection, [entry(1)])
    assert filled_tables(connection) == TABLES.keys(), "add a row of the new table here"


def copy_partition(source, target):
    stage = ImageStage(target, InlineIds(target))
    with target:
        stage.begin(PARTITION, COPY)
        for piece in read_slices(source, PARTITION):
            stage.add(PARTITION, COPY, piece)
        stage.install(PARTITION)
        while stage.purge(doomed(PARTITION)):
            pass
    assert stage.leftovers() == []
    assert digest_of(target, PARTITION) == digest_of(source, PARTITION)


@pytest.fixture
def kit():
    return CommandKit(BUCKET)


@pytest.fixture
def other(tmp_path):
    with closing(open_catalog_writer(tmp_path / "other.sqlite")) as connection:
        yield connection


def test_catalog_format_is_upgraded_only_when_a_row_that_needs_the_new_format_is_committed(
    connection, path, kit
):
    """The previous release opens the file until then. A reader that was opened before sees the new tables."""
    fill_format_1(connection, kit)
    settings = kit.make(ApplySettings, settings=BucketSettings(1))
    transactor = Transactor(connection, CatalogStats())
    with closing(open_catalog_reader(path)) as reader:
        before = digest_of(reader, PARTITION)
        transactor.apply([(PARTITION, settings)])
        assert (format_of(reader), digest_of(reader, PARTITION)) == (1, before)
        transactor.abandon()
        assert transactor.run([(PARTITION, kit.put(b"later"))])[0].sequence
        assert format_of(connection) == 1
        transactor.run([(PARTITION, settings)])
        assert format_of(reader) == 2
        assert "settings" in {piece.table for piece in read_slices(reader, PARTITION)}
    with closing(open_catalog_writer(path)) as reopened:
        state = SqlState(reopened, PARTITION, InlineIds(reopened))
        assert state.bucket(BUCKET).settings == settings.settings
    assert not list(path.parent.glob("*.format-*"))


def test_replica_image_copies_every_table_and_replaces_all_rows_of_the_target_partition(
    connection, other, tmp_path, kit
):
    fill(connection, kit)
    copy_partition(connection, other)
    assert (format_of(other), filled_tables(other)) == (5, TABLES.keys())
    with closing(open_catalog_writer(tmp_path / "empty.sqlite")) as empty:
        submit(empty, kit.make(DropShard))
        copy_partition(empty, other)
    assert filled_tables(other) == {"partitions", "results"}


def test_replica_image_with_only_format_1_rows_does_not_upgrade_the_target_file(
    connection, other, kit
):
    fill_format_1(connection, kit)
    before = digest_of(connection, PARTITION)
    schedule(connection, [entry(1)], partition=PARTITION + 1)
    assert (format_of(connection), digest_of(connection, PARTITION)) == (2, before)
    copy_partition(connection, other)
    assert format_of(other) == 1


def test_dropped_bucket_leaves_no_rows_that_a_new_bucket_with_the_same_row_number_would_inherit(
    connection, kit
):
    fill(connection, kit)
    versions = "SELECT key, version_id FROM objects UNION SELECT key, version_id FROM versions"
    deletes = [kit.delete_version(*row) for row in connection.execute(versions).fetchall()]
    deletes.append(kit.make(DropSnapshot, snapshot=1))
    submit(connection, *deletes, kit.make(CloseShard), kit.make(DropShard))
    assert filled_tables(connection) == {"partitions", "results", "gc"}


@pytest.mark.parametrize("name", [name for name in TABLES if "record" in TABLES[name].columns])
def test_row_scan_finds_a_damaged_record_in_every_table(connection, kit, name):
    fill(connection, kit)

    def damage():
        found = row_scan.scan_partition(connection, PARTITION)
        return [each for each in found if isinstance(each, row_scan.DamagedRow)]

    assert damage() == []
    connection.execute(f"UPDATE {name} SET record=zeroblob(20)")
    assert damage()


def test_tombstone_that_no_change_log_reader_needs_is_removed_after_the_grace_period(
    connection, kit
):
    fill(connection, kit)
    for age_ms in (GRACE_MS - 1, GRACE_MS):
        submit(
            connection, kit.make(AdvanceLog, cursors={}, now=kit.at + age_ms, age_s=1, bytes_max=0)
        )
        assert ("tombstones" in filled_tables(connection)) == (age_ms < GRACE_MS)


def test_scrub_batch_boundaries_match_those_of_releases_without_tombstone_and_snapshot_tables(
    connection, path, monkeypatch
):
    """The scrub compares the slices of replicas, also during a rolling upgrade."""
    submit(connection, *(CommandKit(bucket_record(n).bucket_id).make(OpenShard) for n in range(40)))
    request = scrub_rows.SliceRequest("drive", PARTITION, scrub_rows.RowPosition(b"", 0))
    slices, later = [], {"tombstones", "snapshots", "snapshot_entries"}
    for tables in (scrub_rows.TABLES, [t for t in scrub_rows.TABLES if t.name not in later]):
        monkeypatch.setattr(scrub_rows, "TABLES", tables)
        with closing(open_catalog_reader(path)) as reader:
            slices.append(scrub_rows.read_slice(reader, request))
    assert slices[0].end is not None
    assert slices[0] == slices[1]


def test_tables_that_the_orphan_sweep_does_not_scan_hold_no_extent_references():
    """The sweep deletes data that the walk does not find. Extend the walk before you add a table with extents."""
    without_extents = {
        "partitions",
        "shards",
        "inline",
        "uploads",
        "finished",
        "results",
        "settings",
        "due",
        "change_logs",
        "changes",
        "tombstones",
        "snapshots",
        "snapshot_entries",
    }
    walked = {"objects", "versions", "parts", "gc"}
    # An extent in `repair` is always also in the row that owns it.
    assert TABLES.keys() == without_extents | walked | {"repair"}


def test_query_for_due_lifecycle_actions_divides_its_row_limit_among_bucket_partitions(
    connection, path
):
    busy, quiet, later = (bucket_record(number).bucket_id for number in (1, 2, 3))

    async def due(until):
        async with CatalogStore(path, on_fatal=print) as store:
            found = await SqlCatalog([store]).due(lane=0, until=until, limit=4)
        return [(partition, bucket, each.at) for partition, bucket, each in found]

    assert asyncio.run(due(99)) == []
    schedule(connection, map(entry, range(20, 10, -1)), bucket=busy)
    schedule(connection, [entry(50), entry(1, lane=1)], bucket=later)
    schedule(connection, [entry(30), entry(31)], bucket=quiet, partition=9)
    assert asyncio.run(due(10)) == []
    assert asyncio.run(due(30)) == [(7, busy, 11), (7, busy, 12), (9, quiet, 30)]


@pytest.mark.parametrize(
    "name",
    [
        "READ_DUE_BUCKETS",
        "READ_DUE",
        "SCAN_CURRENT",
        "SCAN_NONCURRENT",
        "SCAN_UPLOADS",
        "SELECT_NEWER_ROWS",
    ],
)
def test_lifecycle_queries_use_index_seeks_and_need_no_sql_sort_step(connection, name):
    """Their cost must follow what they return, not the size of the bucket."""
    schedule(connection, [entry(1)])
    query = getattr(statements, name)
    count = apsw.ext.query_info(connection, query).bindings_count
    plan = [row[3] for row in connection.execute(f"EXPLAIN QUERY PLAN {query}", [0] * count)]
    assert [
        step
        for step in plan
        if ("TEMP B-TREE" in step and "group_concat" not in step)  # the pieces of one record
        or (step.startswith("SCAN") and step not in {"SCAN t", "SCAN CONSTANT ROW"})
    ] == []


def test_sqlite_and_in_memory_catalog_states_return_the_same_rows_from_scans(connection, kit):
    """The scans run within the transaction that wrote the rows, so they must see the write buffer."""
    commands = [kit.make(OpenShard), kit.make(SetVersioning, versioning=Versioning.ENABLED)]
    for key in (b"b", b"a", b"c", b"a", b"b", b"a"):
        kit.at += 1
        commands += [kit.put(key, b"x"), kit.create_upload(key)]
    upload = commands[-1].upload
    commands += [kit.delete(b"c"), kit.put_part(upload, 2, 10), kit.put_part(upload, 1, 10)]

    def scans(state):
        for command in commands:
            apply(state, command)
        shard = state.bucket(BUCKET)
        yield state.part_rows(shard, upload.upload_id)
        for limit in (1, 3, 9):
            yield state.scan_noncurrent(shard, None, limit)
            for key in (b"", b"a", b"b", b"c"):
                yield state.scan_current(shard, key, limit)
                yield state.scan_uploads(shard, (key, commands[5].upload.upload_id), limit)
                yield state.newest_noncurrents(shard, key, limit)
                for sequence in range(5):
                    yield state.scan_noncurrent(shard, (key, sequence), limit)
                    yield state.newer_times(shard, key, sequence, limit)

    with connection:
        found = list(scans(SqlState(connection, PARTITION, InlineIds(connection))))
    assert found == list(scans(MemoryState()))
