"""Backup, restore and check on stores with damaged databases, a missing directory or a failing target."""

from __future__ import annotations

import os
import resource
import shutil
import subprocess
import sys
import tracemalloc
from contextlib import closing

import apsw
import msgspec
import pytest
from click.testing import CliRunner

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import MANIFEST_NAME, backups_in
from objstore.cli.backup import backup
from objstore.cli.restore import restore
from objstore.cluster.control.reader import digest_of
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.integrity.database_check import check_databases
from objstore.integrity.store_check import check_store
from objstore.integrity.store_reader import read_layout
from objstore.metadata.sqlite.row_scan import DamagedRow, scan_partition
from objstore.testing import S3Server
from tests.kit.machines import corruptions
from tests.tiers import extended

pytestmark = pytest.mark.system

SMALL = b"small-object" + os.urandom(1_000)
LARGE = os.urandom(200_000)


def make_store(directories):
    """Write a stopped store with inline data of each kind, and with one object on drives."""
    with S3Server(directories, buckets=["data"], syncs=False) as server:
        client = server.client()
        client.put_object(Bucket="data", Key="small", Body=SMALL)
        client.put_object(Bucket="data", Key="empty", Body=b"")
        client.put_object(Bucket="data", Key="large", Body=LARGE, Metadata={"a": "large-record"})
        for key in ("open", "completed"):
            upload = {"Bucket": "data", "Key": key}
            upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
            etag = client.upload_part(**upload, PartNumber=1, Body=f"{key}-part".encode())["ETag"]
        parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
        client.complete_multipart_upload(**upload, MultipartUpload=parts)
    return directories


@pytest.fixture
def store(tmp_path):
    """A stopped store of one directory."""
    return make_store([tmp_path / "store"])[0]


def run(command, *words):
    """Run a command in this process; return its exit code and its error output."""
    words = [str(word) for word in words]
    done = CliRunner().invoke(command, words, standalone_mode=False, catch_exceptions=False)
    return done.return_value, done.stderr


def into(directories):
    return [f"--to={directory}" for directory in directories]


def folders(to):
    return [path for path, _ in backups_in(to)]


def execute(path, statement, *values):
    with closing(apsw.Connection(str(path))) as connection:
        return connection.execute(statement, values).fetchall()


def flip(path, marker):
    """Flip one bit in each occurrence of a marker in a database file."""
    execute(path, "PRAGMA wal_checkpoint(TRUNCATE)")
    content = path.read_bytes()
    assert marker in content
    path.write_bytes(content.replace(marker, bytes([marker[0] ^ 1]) + marker[1:]))


def wipe_table(path, table):
    """Overwrite the root page of a table with zeros."""
    ((page,),) = execute(path, "SELECT rootpage FROM sqlite_schema WHERE name=?", table)
    with path.open("r+b") as file:
        file.seek((page - 1) * 4096)
        file.write(bytes(4096))


@pytest.mark.parametrize(
    ("marker", "name"),
    [
        (b"small-object", "data/small"),
        (b"large-record", "data/large"),
        (b"open-part", "data/open (incomplete multipart upload)"),
        (b"completed-part", "data/completed"),
    ],
)
def test_damage_in_the_only_catalog_is_named_and_the_good_backup_stays(store, marker, name):
    """A nightly job must not replace the last intact copy of an object with a damaged one."""
    to = store.parent / "backups"
    assert run(backup, store, "--to", to) == (0, "")
    (good,) = folders(to)
    flip(store / "catalog.sqlite", marker)
    assert check_store([store]).unreadable == [name]
    for _ in range(2):
        code, errors = run(backup, store, "--to", to, "--keep", 1)
        assert (code, f"  {name}\n" in errors) == (1, True), errors
        assert (len(folders(to)), good in folders(to)) == (2, True)
    (new,) = set(folders(to)) - {good}
    code, errors = run(restore, new, "--to", store.parent / "restored")
    assert (code, f"  {name}\n" in errors) == (1, True), errors


def rot_shards(directory):
    """Flip the last bit of every shard in place, which also reaches its hard links."""
    for path in directory.glob("shards/*/*"):
        corruptions.flip(path, path.stat().st_size - 1)


def test_a_backup_verifies_its_links_and_takes_an_intact_copy_from_any_source(store, tmp_path):
    to = tmp_path / "backups"
    oldest = create_backup([store], Request(to)).folder
    (shard,) = oldest.glob("1/shards/*/*")
    content = shard.read_bytes()
    create_backup([store], Request(to))
    shard.unlink()  # The oldest backup gets a file of its own.
    shard.write_bytes(content)
    rot_shards(store)
    assert run(backup, store, "--to", to, "--keep", 1) == (0, "")
    (newest,) = folders(to)
    assert run(restore, newest, "--to", tmp_path / "restored") == (0, "")
    rot_shards(newest / "1")
    code, errors = run(backup, store, "--to", to, "--keep", 1)
    assert (code, "  data/large\n" in errors, newest in folders(to)) == (1, True, True), errors


def test_a_damaged_shard_with_redundancy_is_a_warning(tmp_path):
    directories, to = make_store([tmp_path / name for name in "ab"]), tmp_path / "backups"
    rot_shards(directories[0])
    code, errors = run(backup, *directories, "--to", to)
    assert (code, "a damaged shard was left out" in errors) == (0, True), errors
    code, errors = run(restore, folders(to)[0], *into(tmp_path / name for name in "xy"))
    assert (code, "a damaged shard was left out" in errors) == (0, True), errors


def test_a_lost_row_makes_the_backup_incomplete(store, tmp_path):
    execute(store / "catalog.sqlite", "DELETE FROM objects WHERE key=?", b"large")
    code, errors = run(backup, store, "--to", tmp_path / "backups")
    assert (code, "but its counters say" in errors) == (1, True), errors


def test_restore_finds_damage_that_happened_to_the_backup(store, tmp_path):
    """The manifest cannot list what a bad backup disk changed later."""
    folder = create_backup([store], Request(tmp_path / "backups")).folder
    (pack,) = folder.glob("1/catalog/*.pack")
    pack.write_bytes(pack.read_bytes().replace(b"small-object", b"small-objecu"))
    code, errors = run(restore, folder, "--to", tmp_path / "restored")
    assert (code, "  data/small\n" in errors) == (1, True), errors


def test_a_damaged_record_does_not_hide_the_other_objects_of_its_partition(store, tmp_path):
    """The backup must still hold the shards of every object that can be read."""
    execute(
        store / "catalog.sqlite",
        "INSERT INTO objects SELECT shard, CAST('a' AS BLOB), sequence, version_id, is_delete_marker, last_modified, "
        "size, etag, storage_class, checksum_algorithm, checksum_type, owner, NULL, x'00' FROM objects WHERE key=?",
        b"large",
    )
    manifest = create_backup([store], Request(tmp_path / "backups")).manifest
    assert (manifest.unreadable, manifest.shards) == (("data/a",), 1)


@pytest.mark.parametrize(("name", "table"), [("catalog.sqlite", "objects"), ("control.sqlite", "")])
def test_damage_of_unknown_extent_stops_the_removal_of_backups(store, tmp_path, name, table):
    """If the lost objects cannot be listed, any earlier backup may be the last to hold one."""
    to = tmp_path / "backups"
    for _ in range(2):
        create_backup([store], Request(to))
    if table:
        wipe_table(store / name, table)
    else:
        execute(
            store / name,
            "INSERT INTO items (key, value, revision, digest) VALUES ('z', x'00', 1, x'00')",
        )
    code, errors = run(backup, store, "--to", to, "--keep", 1)
    assert (code, f"{store / name} is damaged" in errors, len(folders(to))) == (1, True, 3), errors
    assert run(restore, folders(to)[-1], "--to", tmp_path / "restored")[0] == 1
    assert not check_store([store]).is_whole


@pytest.mark.parametrize("damage", ["bit", extended("page"), "header", extended("file")])
def test_one_damaged_replica_is_a_warning(tmp_path, damage):
    """The other replicas restore everything, but the backup does not displace the last flawless one."""
    directories, to = make_store([tmp_path / name for name in "abc"]), tmp_path / "backups"
    good = create_backup(directories, Request(to)).folder
    catalog = directories[0] / "catalog.sqlite"
    flip(catalog, b"small-object")
    if damage == "page":
        wipe_table(catalog, "objects")
    elif damage == "header":
        catalog.write_bytes(bytes(100) + catalog.read_bytes()[100:])
    elif damage == "file":
        catalog.unlink()
    code, errors = run(backup, *directories, "--to", to, "--keep", 1)
    assert (code, str(catalog) in errors, "data/small" in errors) == (0, True, False), errors
    assert folders(to)[0] == good
    places = [tmp_path / name for name in "xyz"]
    assert run(restore, folders(to)[1], *into(places))[0] == 0
    with S3Server(places, syncs=False) as server:
        for key, body in (("small", SMALL), ("large", LARGE)):
            assert server.client().get_object(Bucket="data", Key=key)["Body"].read() == body


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM inline WHERE id=(SELECT inline_id FROM objects WHERE key=?)",
        "UPDATE objects SET inline_id=NULL WHERE key=?",
        "UPDATE objects SET key=CAST('other' AS BLOB) WHERE key=?",
        "UPDATE objects SET version_id=CAST(x'ff' AS TEXT) WHERE key=?",
    ],
)
def test_damage_outside_the_checksums_is_attributed_to_the_object(store, statement):
    """Row IDs and index columns have no checksum, but the object cannot be read if they are wrong."""
    execute(store / "catalog.sqlite", statement, b"small")
    partitions = execute(store / "catalog.sqlite", "SELECT partition FROM partitions")
    with closing(apsw.Connection(str(store / "catalog.sqlite"))) as connection:
        found = [row for (number,) in partitions for row in scan_partition(connection, number)]
    assert [row.owner.key for row in found if isinstance(row, DamagedRow)] == [b"small"]


def test_verification_does_not_hold_the_catalog_in_memory(store):
    """A catalog can be larger than the machine's memory."""
    execute(
        store / "catalog.sqlite",
        "WITH RECURSIVE n(i) AS (SELECT 1000 UNION ALL SELECT i+1 FROM n WHERE i<21000) "
        "INSERT INTO results SELECT partition, i, 0, record FROM n, objects JOIN shards ON number=shard WHERE key=?",
        b"large",
    )
    layout = read_layout([store])
    tracemalloc.start()
    try:
        result = check_databases(layout, {"drive": store})
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert (result.damaged, peak_bytes < 1_000_000) == ({}, True)


def test_an_object_that_is_damaged_in_all_replicas_is_named(tmp_path):
    """Replicas help only if one of them is intact."""
    directories = make_store([tmp_path / name for name in "abc"])
    for directory in directories:
        flip(directory / "catalog.sqlite", b"small-object")
    assert create_backup(directories, Request(tmp_path / "backups")).manifest.unreadable == (
        "data/small",
    )


def test_a_store_with_a_dead_disk_is_saved_and_restored(tmp_path):
    """A degraded store needs its backup most, and the scheduled command does not change when a disk fails."""
    directories, to = make_store([tmp_path / name for name in "abcd"]), tmp_path / "backups"
    complete = create_backup(directories, Request(to)).folder
    shutil.rmtree(directories[1])
    without = [directories[0], *directories[2:]]
    for named, why in ((without, "was not listed"), (directories, "cannot be read")):
        code, errors = run(backup, *named, "--to", to, "--keep", 1)
        assert (code, f"{directories[1]} belongs to the store and {why}" in errors) == (1, True)
        assert (len(folders(to)), folders(to)[0]) == (2, complete)
    degraded = folders(to)[1]
    for names, expected in (("efg", (0, False)), ("wxyz", (1, True))):
        places = [tmp_path / name for name in names]
        code, errors = run(restore, degraded, *into(places))
        assert (code, str(directories[1]) in errors) == expected, errors
        empty = [place.name for place in places if not any(place.iterdir())]
        assert empty == (["x"] if len(places) == 4 else [])
        with S3Server(places, syncs=False) as server:
            assert server.client().get_object(Bucket="data", Key="large")["Body"].read() == LARGE


def test_backups_of_earlier_versions_stay_until_there_is_a_complete_one(store, tmp_path):
    """Their manifests do not record problems, so the newest of them may not be the complete one."""
    to = tmp_path / "backups"
    for _ in range(2):
        path = create_backup([store], Request(to)).folder / MANIFEST_NAME
        fields = msgspec.json.decode(path.read_bytes())
        del fields["problems"]
        path.write_bytes(msgspec.json.encode(fields))
    create_backup([store, tmp_path / "absent"], Request(to, keep=1))
    assert len(folders(to)) == 3
    assert run(restore, folders(to)[0], "--to", tmp_path / "restored") == (0, "")
    newest = create_backup([store], Request(to, keep=1)).folder
    assert folders(to) == [newest]


def test_a_write_error_names_the_file_and_the_cause(store, tmp_path):
    """SQLite's own message for a failed copy is "not an error"."""
    program = [sys.executable, "-B", "-m", "objstore.cli.main", "backup", store]
    done = subprocess.run(
        [*program, "--to", tmp_path / "backups"],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (65_536, 65_536)),
        check=False,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 2
    assert "File too large" in done.stderr
    assert ".part/1/catalog.sqlite" in done.stderr


@pytest.mark.parametrize("was_standalone", [False, True])
def test_a_cluster_node_is_refused_with_the_alternatives(store, tmp_path, was_standalone):
    """One node holds only a part of the objects, and a control store from before it joined is out of date."""
    execute(
        store / "control.sqlite",
        "INSERT INTO items (key, value, revision, digest) VALUES (?, ?, 1, ?)",
        *(CLUSTER_KEY, b"id", digest_of(CLUSTER_KEY, b"id")),
    )
    if not was_standalone:
        (store / "cluster").mkdir()
        (store / "control.sqlite").rename(store / "cluster" / "control.sqlite")
    code, errors = run(backup, store, "--to", tmp_path / "backups")
    assert (code, "part of a cluster" in errors) == (2, True), errors
    assert f" backup --to {tmp_path / 'backups'} --peer-address" in errors


def test_the_copied_size_includes_the_databases(store, tmp_path):
    """A store of small objects has all its data in the catalog."""
    made = create_backup([store], Request(tmp_path / "backups"))
    assert made.copied_bytes >= sum(p.stat().st_size for p in made.folder.glob("1/catalog/*"))
