"""A row or a page of one replica's catalogue is damaged: clients get the right answer, and the replica is made anew."""

from __future__ import annotations

import re
import time
from contextlib import closing

import apsw
import boto3
import pytest
from botocore.config import Config

from objstore.integrity.store_check import check_store
from objstore.testing import S3Server, ServerFailed
from tests.kit.catalogues.replica_directories import roles_of
from tests.kit.machines.corruptions import catalog_rows
from tests.kit.machines.layouts import QUICK
from tests.kit.machines.warm_server import NO_RETRY_TIMEOUT, WarmServer
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("quick_layout")]

BUCKET = "damage"
KEYS = [f"key-{number:03d}" for number in range(60)]
BODY = b"body of " * 40


def client_of(server):
    """A client that shows every fault."""
    config = Config(retries={"max_attempts": 0}, read_timeout=TIMEOUT_S)
    return server.client(config=config)


def read(client, key):
    return client.get_object(Bucket=BUCKET, Key=key)["Body"].read()


def catalogue(directory):
    return directory / "catalog.sqlite"


def damage_row(path, table, column, key):
    """Change one byte of a value, as a drive does that reads back something else than was written. Nobody may have it open."""
    with closing(apsw.Connection(str(path))) as connection:
        where = {
            "objects": "key=?",
            "inline": "id=(SELECT inline_id FROM objects WHERE key=?)",
        }[table]
        select = f"SELECT {column} FROM {table} WHERE {where}"
        value = bytearray(connection.execute(select, (key.encode(),)).get)
        value[-1] ^= 1
        connection.execute(
            f"UPDATE {table} SET {column}=? WHERE {where}", (bytes(value), key.encode())
        )


def damage_pages(path, key):
    """Overwrite every page of the file that holds a key; return how many. Nobody may have it open."""
    with closing(apsw.Connection(str(path))) as connection:
        size = connection.pragma("page_size")
    data = bytearray(path.read_bytes())
    found = [
        start
        for start in range(size, len(data), size)
        if key.encode() in data[start : start + size]
    ]
    for start in found:
        data[start : start + size] = b"\xff" * size
    path.write_bytes(data)
    return len(found)


def wait_until_renewed(server, directory):
    """Wait until the directory has a new catalogue that is whole."""
    returned = re.compile(rf"drive_returned.*{re.escape(str(directory))}")
    wait_until(lambda: returned.search(server.log_path.read_text()), server.log_tail)
    wait_until(
        lambda: _metric(server, "objstore_metadata_partitions_to_align") == 0, server.log_tail
    )


def _metric(server, name):
    for line in server.get("/_/metrics")[1].decode().splitlines():
        if line.startswith(f"{name} "):
            return float(line.split()[1])
    raise AssertionError(name)


def check_everything(server):
    """Every object reads right, without a single error."""
    client = client_of(server)
    assert {key for key in KEYS if read(client, key) != BODY + key.encode()} == set()
    listed = client.list_objects_v2(Bucket=BUCKET)
    assert [item["Key"] for item in listed["Contents"]] == KEYS


@pytest.fixture
def stopped(tmp_path):
    """A server with three directories and objects that is not running; the directories, the leader's first."""
    directories = [tmp_path / f"d{number}" for number in range(3)]
    with WarmServer(directories, buckets=[BUCKET], tuned=QUICK | NO_RETRY_TIMEOUT) as server:
        client = client_of(server)
        for key in KEYS:
            client.put_object(Bucket=BUCKET, Key=key, Body=BODY + key.encode())
        server.stop()
        leader = directories[roles_of(directories, BUCKET).leader]
        yield server, sorted(directories, key=lambda directory: directory != leader)


def start(server, leader):
    """Start until that directory leads: leaders are named as before, unless a busy machine makes a drive look slow."""
    server.start()
    for _ in range(20):
        if server.directories[roles_of(server.directories, BUCKET).leader] == leader:
            return
        server.restart()
    raise AssertionError(server.log_tail())


@pytest.mark.parametrize(("table", "column"), [("objects", "record"), ("inline", "data")])
def test_a_damaged_row_of_the_leader_is_answered_by_another_replica(stopped, table, column):
    """A checksum shows it; the leader steps aside, the request waits for that, and the catalogue is copied anew."""
    server, (leader, *_) = stopped
    damage_row(catalogue(leader), table, column, KEYS[7])
    start(server, leader)
    assert read(client_of(server), KEYS[7]) == BODY + KEYS[7].encode()
    check_everything(server)
    wait_until_renewed(server, leader)
    check_everything(server)
    assert "replica_unreadable" in server.log_path.read_text()


def test_a_damaged_page_of_the_leader_is_answered_by_another_replica(stopped):
    """SQLite says that the file is malformed, to the first reader or before there is one: the same."""
    server, (leader, *_) = stopped
    assert damage_pages(catalogue(leader), KEYS[30]) > 0
    server.start()
    check_everything(server)
    wait_until_renewed(server, leader)
    check_everything(server)


def test_a_row_that_is_damaged_everywhere_is_told_at_once(stopped):
    """Nobody can answer it: the client is told so and does not wait, everything else goes on, nothing is made anew."""
    server, directories = stopped
    for directory in directories:
        damage_row(catalogue(directory), "objects", "record", KEYS[7])
    start(server, directories[0])
    client = client_of(server)
    for _ in range(3):
        with pytest.raises(client.exceptions.ClientError, match="InternalError"):
            read(client, KEYS[7])
    assert read(client, KEYS[8]) == BODY + KEYS[8].encode()
    client.put_object(Bucket=BUCKET, Key="after", Body=b"x")
    time.sleep(1.5)
    assert "drive_lost" not in server.log_path.read_text()


def test_deleting_a_record_that_one_replica_has_damaged_leaves_identical_replicas(stopped):
    """That replica cannot know which extent to free, so it stops and is copied from the others."""
    server, (leader, *_) = stopped
    server.start()
    client_of(server).put_object(Bucket=BUCKET, Key="large", Body=bytes(200_000))
    server.stop()
    damage_row(catalogue(leader), "objects", "record", "large")
    server.start()
    client_of(server).delete_object(Bucket=BUCKET, Key="large")
    wait_until_renewed(server, leader)
    check_everything(server)
    server.stop()
    assert check_store(server.directories).is_whole


def test_replicas_that_all_stop_at_one_record_resume_without_an_operator(stopped):
    """A client deletes the object before the scrub has sealed its record."""
    server, directories = stopped
    server.start()
    client_of(server).put_object(Bucket=BUCKET, Key="large", Body=bytes(200_000))
    wait_until(lambda: all(len(catalog_rows(one)) > len(KEYS) for one in directories), "followers")
    server.stop()
    for directory in directories:
        damage_row(catalogue(directory), "objects", "record", "large")
    server.start()
    retrying = boto3.client(
        "s3", **server.client_arguments(), config=Config(retries={"max_attempts": 4})
    )
    retrying.delete_object(Bucket=BUCKET, Key="large")
    check_everything(server)
    assert "replica_resumed" in server.log_path.read_text()


def empty_files(directory):
    """Leave a catalogue as some filesystems do after a failure of power: a name with nothing in it."""
    for path in directory.glob("catalog.sqlite*"):
        path.unlink()
    catalogue(directory).touch()


def test_an_emptied_catalogue_is_filled_from_the_others(stopped):
    """To SQLite an empty file is a new database: a replica would begin again, and forget what it had promised."""
    server, directories = stopped
    empty_files(directories[0])
    server.start()
    check_everything(server)
    wait_until_renewed(server, directories[0])


def test_an_emptied_catalogue_of_one_directory_refuses_the_start(tmp_path):
    """The store would look empty, take writes, and a day later throw away the files of all objects."""
    with S3Server(tmp_path / "data", buckets=[BUCKET]) as server:
        client_of(server).put_object(Bucket=BUCKET, Key="key", Body=BODY)
        server.stop()
        empty_files(tmp_path / "data")
        with pytest.raises(ServerFailed, match="the catalog file is missing or empty"):
            server.start()
