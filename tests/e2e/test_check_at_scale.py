"""`check` on a large or busy store: it lets the server truncate the WAL, and its lists of faults have a limit."""

from __future__ import annotations

import fcntl
import shutil
from contextlib import closing

import apsw
import boto3
import pytest

from objstore.integrity import cluster_walk
from objstore.integrity.cluster_check import SeenSlice
from objstore.integrity.extent_check import DriveFindings
from objstore.integrity.store_check import StoreCheck, check_store
from objstore.metadata.replicas.inspection.comparison import Agreement
from objstore.metadata.sqlite import extent_owners, row_scan
from objstore.metadata.sqlite.row_verifier import RowVerifier
from objstore.model.objects import Extent
from objstore.sqlite import long_read
from objstore.storage.layout import IDENTITY_NAME
from objstore.testing import S3Server

KEYS = [f"key-{number:02}" for number in range(12)]
VERSIONS = 3 * len(KEYS)
PAGE_ROWS = 5


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """A stopped store with three different versions of each key, each in a shard file."""
    directory = tmp_path_factory.mktemp("check") / "store"
    with S3Server([directory], buckets=["box"]) as server:
        s3 = boto3.client("s3", **server.client_arguments())
        s3.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
        for number, key in enumerate(3 * KEYS):
            s3.put_object(Bucket="box", Key=key, Body=bytes(140_000 + number))
        server.stop()
    return directory


@pytest.fixture
def store(written, tmp_path, monkeypatch):
    monkeypatch.setattr(row_scan, "PAGE_ROWS", PAGE_ROWS)
    monkeypatch.setattr(extent_owners, "PAGE_ROWS", PAGE_ROWS)
    return shutil.copytree(written, tmp_path / "store")


@pytest.fixture
def writer(store):
    """A connection that stands for the server's. The drive is locked, as by a server."""
    with (
        (store / IDENTITY_NAME).open("rb") as identity,
        closing(apsw.Connection(str(store / "catalog.sqlite"))) as connection,
    ):
        fcntl.flock(identity, fcntl.LOCK_EX)
        yield connection


def commit(writer):
    writer.execute("UPDATE partitions SET epoch=epoch+1")


def commit_and_checkpoint(writer):
    """Return the frames of the WAL that a reader keeps from being checkpointed."""
    commit(writer)
    frames, done = writer.wal_checkpoint()
    return frames - done


def bucket_partition(writer):
    return writer.execute("SELECT partition FROM shards").get


def test_row_scan_verifies_each_row_once_and_holds_no_transaction_between_pages(
    store, writer, monkeypatch
):
    verified, verify = [], RowVerifier.verify

    def counting(self, scope, row):
        verified.append(scope.table.name)
        return verify(self, scope, row)

    monkeypatch.setattr(RowVerifier, "verify", counting)
    found, rows_ahead = [], 0
    with closing(apsw.Connection(str(store / "catalog.sqlite"))) as reader:
        for finding in row_scan.scan_partition(reader, bucket_partition(writer)):
            rows_ahead = max(rows_ahead, len(verified) - len(found))
            found.append(finding)
            assert commit_and_checkpoint(writer) == 0
    assert {type(finding) for finding in found} == {Extent}
    assert len(found) == len(set(found)) == VERSIONS
    assert verified.count("objects") + verified.count("versions") == VERSIONS
    assert rows_ahead == PAGE_ROWS


def test_row_scan_follows_a_bucket_to_its_new_row_id(store, writer):
    """Installing a replica image has this effect."""
    with closing(apsw.Connection(str(store / "catalog.sqlite"))) as reader:
        scan = row_scan.scan_partition(reader, bucket_partition(writer))
        found = [next(scan)]
        writer.execute("UPDATE shards SET number=number+7")
        for table in ("objects", "versions"):
            writer.execute(f"UPDATE {table} SET shard=shard+7")
        found += scan
    assert len(found) == len(set(found)) == VERSIONS


def test_naming_lost_objects_holds_a_transaction_for_one_page(store, writer):
    partition = bucket_partition(writer)
    data_ids = {extent.data_id for extent in row_scan.scan_partition(writer, partition)}
    commit(writer)
    frames_per_commit = writer.wal_checkpoint()[0]
    found, held = [], []
    for _, data_id in extent_owners.owners_of(store / "catalog.sqlite", [partition], data_ids):
        found.append(data_id)
        held.append(commit_and_checkpoint(writer))
    assert sorted(found) == sorted(data_ids)
    # A page ends after both noncurrent versions of a key.
    assert max(held) <= (PAGE_ROWS + 1) * frames_per_commit


def test_check_stops_long_reads_for_a_busy_server_and_says_so(store, writer, monkeypatch):
    size_of = long_read.wal_size_bytes

    def after_a_write(connection):
        commit(writer)
        return size_of(connection)

    monkeypatch.setattr(long_read, "wal_size_bytes", after_a_write)
    monkeypatch.setattr(long_read, "_STEPS_PER_POLL", 10)
    assert check_store([store]).is_whole
    monkeypatch.setattr(long_read, "WAL_GROWTH_BYTES_MAX", 1)
    result = check_store([store])
    assert not result.is_whole
    assert (result.database_problems, result.directories[0].shards) == ([], VERSIONS)
    assert result.partitions[Agreement.DAMAGED] == 0
    text = "\n".join(result.lines())
    assert "was not fully verified" in text
    assert "not compared" in text


def test_check_counts_all_faults_and_names_the_first(store, monkeypatch):
    monkeypatch.setattr("objstore.integrity.extent_check.SHARDS_NAMED_MAX", 4)
    monkeypatch.setattr("objstore.integrity.store_check.OBJECTS_NAMED_MAX", 7)
    for shard in store.glob("shards/*/*"):
        shard.unlink()
    result = check_store([store])
    assert (len(result.directories[0].missing), len(result.unreadable)) == (4, 7)
    lines = list(result.lines())
    assert f"{store}: 0 shards verified, {VERSIONS} missing, 0 damaged" in lines
    assert (
        f"further objects or parts that cannot be read, and are not named: {VERSIONS - 7}" in lines
    )


def test_cluster_check_counts_all_faults_and_names_the_first(monkeypatch):
    monkeypatch.setattr("objstore.integrity.extent_check.SHARDS_NAMED_MAX", 4)
    monkeypatch.setattr(cluster_walk, "OBJECTS_NAMED_MAX", 7)
    result, drives = StoreCheck([]), {}
    for _ in range(10):
        faults = DriveFindings(missing=["a", "b", "c"], damaged=["d"])
        seen = SeenSlice(partitions=1, drives={"drive": faults}, unreadable=["x", "y"])
        cluster_walk._add(result, drives, seen)
    drive = drives["drive"]
    assert (len(drive.missing), drive.missing_count, drive.damaged_count) == (4, 30, 10)
    assert (len(result.unreadable), result.more_unreadable) == (7, 13)
