"""Damaged catalog records in a cluster of three nodes: a file is discarded only if it can be filled again."""

from __future__ import annotations

import json
from contextlib import closing
from random import Random

import apsw
import pytest

from objstore.backup.creating import remote_cluster
from objstore.metadata.cluster_catalog import discard_check as copy_sources
from objstore.metadata.partitioning import partition_of
from objstore.metadata.replicas.hosting.damaged_replicas import ReplicaTrust
from objstore.metadata.sqlite.file import open_catalog_reader
from tests.kit.machines.corruptions import catalog_rows, damage_row
from tests.model.client import ROOT
from tests.model.store import SHAPES, Store

pytestmark = pytest.mark.system

NAMES = [f"key-{number:03d}" for number in range(1000)]
KEYS = [key for key in NAMES if partition_of(b"", 32, key.encode()) == partition_of(b"", 32, b"")][
    :4
]
"""Keys of one partition."""
NOISE = Random(0).randbytes(10_000)
"""The store compresses, so zeros would fill neither the log nor a shard."""


@pytest.fixture
def store(tmp_path, etcd, monkeypatch):
    monkeypatch.setattr("objstore.integrity.scrub.service._ScrubStatus.interval_s", 1.0)
    with closing(Store(SHAPES["cluster"], tmp_path / "store", etcd.url)) as store:
        store.start()
        assert s3(store, "PUT", "").status == 200
        for key in KEYS:
            assert s3(store, "PUT", key, body=key.encode()).status == 200
        store.wait_until(lambda: is_replicated(store, KEYS), "the followers have the rows")
        yield store


def s3(store, method, key, **arguments):
    return store.servers[0].clients[ROOT].s3(method, f"/data/{key}", **arguments)


def rows_in(directory):
    try:
        return catalog_rows(directory)
    except (apsw.CantOpenError, apsw.SQLError, apsw.BusyError):  # The node is creating the file.
        return []


def is_replicated(store, keys):
    return all(sorted(row.name[0] for row in rows_in(one)) == keys for one in store.directories)


def is_compacted(directory):
    with closing(open_catalog_reader(directory / "catalog.sqlite")) as connection:
        return connection.execute("SELECT max(compacted_index) FROM replicas").get > 0


def records(store):
    return [[row.values["record"] for row in rows_in(one)] for one in store.directories]


def damage(directory, key):
    (row,) = (row for row in catalog_rows(directory) if row.name[0] == key)
    damage_row(directory, row, Random(0), "record")


def discarded_files(store):
    return [path for one in store.directories for path in one.glob("quarantine/*-catalog.sqlite")]


def are_readable(store, keys):
    """Ask every node, because a node may read its own replica and then never meets damage in the leader's."""
    return all(
        server.clients[ROOT].s3("GET", f"/data/{key}").body == key.encode()
        for server in store.servers
        for key in keys
    )


def peer_options(store):
    return (
        f"--peer-address={store.peer_addresses[0]}",
        f"--cluster-secret-file={store.secret_file}",
    )


def back_up(store):
    return store.command("backup", *peer_options(store), f"--to={store.home / 'backups'}")


def follow_the_printed_remedy(store):
    assert store.admin_command("scrub", "start", "--wait").code == 1
    listed = json.loads(store.servers[0].clients[ROOT].admin("GET", "scrub/unrecoverable").body)
    assert [one["key"] for one in listed["objects"]] == KEYS[:1]
    assert s3(store, "DELETE", KEYS[0]).status == 204
    store.wait_until(lambda: is_replicated(store, KEYS[1:]), "each node has the other rows")
    assert are_readable(store, KEYS[1:])
    assert back_up(store).code == 0


@pytest.mark.extended
def test_record_damaged_everywhere_and_met_by_a_backup_discards_no_file(store, monkeypatch):
    assert store.admin_command("scrub", "pause").code == 0
    assert s3(store, "PUT", KEYS[0], body=NOISE).status == 200  # With shards, for the check
    store.wait_until(
        lambda: all(catalog_rows(one)[0].data_id for one in store.directories), "followers"
    )
    with store.stopped():
        for directory in store.directories:
            damage(directory, KEYS[0])
    results = []
    can_refill = copy_sources.CopySources.can_refill

    async def recorded(self, replica):
        results.append(await can_refill(self, replica))
        return results[-1]

    monkeypatch.setattr(copy_sources.CopySources, "can_refill", recorded)
    assert s3(store, "GET", KEYS[0]).status == 500
    check = store.command("cluster", "check", *peer_options(store))
    assert (check.code, "scrub start --wait" in check.stdout + check.stderr) == (1, True), check
    with monkeypatch.context() as patch:
        patch.setattr(remote_cluster, "ATTEMPTS", 2)
        failed = back_up(store)
    assert (failed.code, "scrub start --wait" in failed.stderr) == (2, True), failed
    store.wait_until(lambda: len(results) >= 3, "the drive monitor has considered the file")
    assert not any(results)
    follow_the_printed_remedy(store)
    assert discarded_files(store) == []


@pytest.mark.extended
def test_record_damaged_in_both_sources_of_a_new_file_is_sealed_and_copied(store):
    """The failed image transfer starts a scrub, so redundancy returns without an operator."""
    # A new replica needs an image only if neither source has the whole log.
    while not all(map(is_compacted, store.directories[:2])):
        assert s3(store, "PUT", KEYS[1], body=NOISE[:1000]).status == 200
    assert s3(store, "PUT", KEYS[1], body=KEYS[1].encode()).status == 200
    with store.stopped():
        for path in store.directories[2].glob("catalog.sqlite*"):
            path.unlink()
        for directory in store.directories[:2]:
            damage(directory, KEYS[0])
    store.wait_until(lambda: is_replicated(store, KEYS), "the new file has the partition")
    follow_the_printed_remedy(store)
    assert discarded_files(store) == []


def test_different_records_damaged_in_each_replica_are_repaired_from_each_other(store, monkeypatch):
    """If the scrub is slow, a node may replace its file, but only after another replica has been repaired."""
    intact = records(store)
    assert [len(one) for one in intact] == [len(KEYS)] * 3
    had_source = []
    can_refill = copy_sources.CopySources.can_refill

    async def recorded(self, replica):
        if is_approved := await can_refill(self, replica):
            had_source.append(intact[0] in records(store))
        return is_approved

    monkeypatch.setattr(copy_sources.CopySources, "can_refill", recorded)
    with store.stopped():
        for key, directory in zip(KEYS, store.directories, strict=False):
            damage(directory, key)
    assert are_readable(store, KEYS)
    store.wait_until(lambda: records(store) == intact, "the scrub has repaired the replicas")
    assert are_readable(store, KEYS)
    assert all(had_source)
    assert len(discarded_files(store)) <= len(had_source)


def test_record_damaged_only_in_the_leader_has_its_file_replaced(store, monkeypatch):
    assert store.admin_command("scrub", "pause").code == 0
    found = []
    note = ReplicaTrust.note_unreadable

    def recorded(self, *arguments, **more):
        found.append(arguments)
        return note(self, *arguments, **more)

    monkeypatch.setattr(ReplicaTrust, "note_unreadable", recorded)
    for directory in store.directories:
        damage(directory, KEYS[0])
        assert are_readable(store, KEYS[:1]), "another replica serves the record at once"
        if found:
            break
        damage(directory, KEYS[0])  # A follower. Inverting the same bit restores its record.
    store.wait_until(lambda: discarded_files(store), "the leader has discarded its file")
    store.wait_until(lambda: are_readable(store, KEYS), "another replica serves the record")
    assert [path.parent.parent for path in discarded_files(store)] == [directory]
