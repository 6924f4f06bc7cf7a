"""Replication of Iceberg warehouses between real sites, read with PyIceberg."""

from __future__ import annotations

import json
import random
import shutil
import subprocess
import threading
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pyarrow as pa
import pytest
from pyiceberg.catalog.rest import RestCatalog

from objstore.model.merge import Provenance
from objstore.s3.objects.merge import merge_headers
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry, MergeOutcome
from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from objstore.testing.warehouses import catalog_properties, make_warehouse, open_catalog
from tests.kit.clients.bucket_replication import (
    OFF,
    ON,
    admin,
    differences,
    history,
    new_bucket,
    replicate,
    rule,
    run_command,
    set_target,
    status,
    verify,
    wait_for_delivery,
)
from tests.kit.clients.iceberg import CATALOG_KEY, SCHEMA
from tests.kit.clients.importing import PROGRAM
from tests.kit.machines.faulty_proxy import FaultyProxy
from tests.kit.machines.minio_server import MinioServer
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster, extract_release
from tests.kit.waiting import wait_until
from tests.needs import program, require

ROW = pa.schema([("n", pa.int64())])
PREVIOUS = "a852f77c"


def slow(test):
    return pytest.mark.system(pytest.mark.extended(test))


@pytest.fixture(scope="module")
def sites():
    """The change log of `a` holds about 250 changes."""
    with (
        S3Server(arguments="--change-log-bytes=40000", syncs=False) as a,
        S3Server(syncs=False) as b,
    ):
        set_target(a, "peer", b)
        set_target(b, "peer", a)
        yield SimpleNamespace(a=a, b=b, one=a.client(), two=b.client())


@pytest.fixture
def lake(sites):
    """A warehouse at `a` with one row, and an ordinary bucket of its name at `b`."""
    name = new_bucket(sites.one, sites.two)
    with open_catalog(sites.a, name) as catalog:
        yield SimpleNamespace(**vars(sites), name=name, table=new_table(catalog), catalog=catalog)


def new_table(catalog, name="db.t"):
    catalog.create_namespace_if_not_exists("db")
    properties = {
        "write.metadata.delete-after-commit.enabled": "true",
        "write.metadata.previous-versions-max": "1",
    }
    table = catalog.create_table(name, ROW, properties=properties)
    table.append(row(0))
    return table


def row(number):
    return pa.table({"n": [number]}, ROW)


def rows(catalog):
    """Scan every table."""
    names = [name for space in catalog.list_namespaces() for name in catalog.list_tables(space)]
    return {
        name[1]: sorted(catalog.load_table(name).scan().to_arrow()["n"].to_pylist())
        for name in names
    }


def rows_at(server, bucket):
    with open_catalog(server, bucket) as catalog:
        return rows(catalog)


def replace_row(s3, bucket, table, number):
    """Overwrite the table, and delete the files that only earlier snapshots need."""
    old = [task.file.file_path for task in table.scan().plan_files()]
    old += [snapshot.manifest_list for snapshot in table.snapshots()]
    table.overwrite(row(number))
    expired = [one.snapshot_id for one in table.snapshots()[:-1]]
    table.maintenance.expire_snapshots().by_ids(expired).commit()
    for uri in old:
        s3.delete_object(Bucket=bucket, Key=uri.removeprefix(f"s3://{bucket}/"))


def disable(server, bucket):
    with RawClient("127.0.0.1", server.port, server.access_key, server.secret_key) as client:
        client.send(client.signed(RawCall("DELETE", f"/_/api/v1/warehouses/{bucket}")))


def whole(bucket, **changes):
    return rule(bucket, ExistingObjectReplication=ON) | changes


def wait_for_obstacle(server, bucket, words):
    wait_until(lambda: run_command(server, "status", bucket), words, accept=lambda r: words in r[1])
    assert run_command(server, "status", bucket)[0] == 1
    code, report = verify(server, bucket)
    assert (code, differences(report)[CATALOG_KEY]) == (1, {"catalog"})


def wait_for_catalog(server, bucket):
    def report():
        return admin(server, f"buckets/{bucket}/replication")["destinations"][0]

    wait_until(report, "the catalog", 60, accept=lambda one: one["catalog"] == "current")
    wait_for_delivery(server, bucket, 60)
    assert run_command(server, "status", bucket)[0] == 0
    assert verify(server, bucket)[0] == 0


@contextmanager
def denying_data_files(s3, bucket):
    statement = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}
    statement["Resource"] = f"arn:aws:s3:::{bucket}/*.parquet"
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
    yield
    s3.delete_bucket_policy(Bucket=bucket)


@pytest.mark.system
def test_the_catalog_follows_its_files_and_deletions_follow_the_catalog(lake):
    replicate(lake.one, lake.name, "peer", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    assert status(lake.two, lake.name, CATALOG_KEY) == "REPLICA"
    with denying_data_files(lake.two, lake.name):
        replace_row(lake.one, lake.name, lake.table, 1)
        wait_for_obstacle(lake.a, lake.name, "objects that have failed")
        assert rows_at(lake.b, lake.name) == {"t": [0]}
    wait_for_catalog(lake.a, lake.name)
    assert rows_at(lake.b, lake.name) == {"t": [1]}
    markers = [history(s3, lake.name)["DeleteMarkers"] for s3 in (lake.one, lake.two)]
    assert markers[0] == markers[1] != []


@slow
def test_deletions_survive_an_overflow_of_the_log_while_they_wait(lake):
    replicate(lake.one, lake.name, "peer", whole(lake.name), deletes=True)
    wait_for_catalog(lake.a, lake.name)
    folder = lake.table.location().removeprefix(f"s3://{lake.name}/")
    with denying_data_files(lake.two, lake.name):
        new_table(lake.catalog, "db.u")
        lake.catalog.purge_table("db.t")
        key, version_id, *_ = next(
            v for v in history(lake.one, lake.name)["Versions"] if v[0].startswith(f"{folder}/data")
        )
        lake.one.delete_object(Bucket=lake.name, Key=key, VersionId=version_id)
        for number in range(600):
            lake.one.delete_object(Bucket=lake.name, Key=f"other/{number}")
        wait_for_obstacle(lake.a, lake.name, "objects that have failed")
        assert rows_at(lake.b, lake.name) in ({"t": [0]}, {"t": [0], "u": []})
    wait_for_catalog(lake.a, lake.name)
    assert rows_at(lake.b, lake.name) == {"u": [0]}


def current_keys(s3, bucket):
    return [listed["Key"] for listed in s3.list_objects_v2(Bucket=bucket).get("Contents", ())]


@slow
@pytest.mark.parametrize("is_enabled_again", [False, True])
def test_emptying_a_former_warehouse_spares_only_a_warehouse(lake, is_enabled_again):
    replicate(lake.one, lake.name, "peer", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    with open_catalog(lake.b, lake.name) as replica:
        disable(lake.a, lake.name)
        for key in reversed(current_keys(lake.one, lake.name)):
            lake.one.delete_object(Bucket=lake.name, Key=key)
        if is_enabled_again:
            make_warehouse(lake.a, lake.name)
        wait_until(lambda: "warehouse remove" in run_command(lake.a, "status", lake.name)[1])
        assert rows(replica) == {"t": [0]}
    disable(lake.b, lake.name)
    wait_for_delivery(lake.a, lake.name)
    assert current_keys(lake.two, lake.name) == []
    make_warehouse(lake.a, lake.name)
    new_table(lake.catalog, "db.u")
    wait_for_catalog(lake.a, lake.name)
    assert rows_at(lake.b, lake.name) == {"u": [0]}


@slow
def test_the_last_commit_of_a_former_warehouse_precedes_its_deletions(lake):
    replicate(lake.one, lake.name, "peer", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    with denying_data_files(lake.two, lake.name):
        replace_row(lake.one, lake.name, lake.table, 1)
        disable(lake.a, lake.name)
        wait_until(
            lambda: "objects that have failed" in run_command(lake.a, "status", lake.name)[1]
        )
    wait_for_catalog(lake.a, lake.name)
    assert current_keys(lake.two, lake.name) == current_keys(lake.one, lake.name)
    assert rows_at(lake.b, lake.name) == {"t": [1]}


@slow
def test_a_view_reaches_the_replica(lake):
    version = {
        "version-id": 1,
        "timestamp-ms": 1,
        "schema-id": 0,
        "summary": {},
        "default-namespace": ["db"],
    }
    version["representations"] = [{"type": "sql", "sql": "SELECT 1", "dialect": "spark"}]
    path, view = (
        f"/_iceberg/v1/{lake.name}/namespaces/db/views",
        {"name": "v", "schema": SCHEMA, "view-version": version},
    )
    created = lake.catalog._session.post(lake.a.endpoint_url + path, json=view).json()
    replicate(lake.one, lake.name, "peer", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    with open_catalog(lake.b, lake.name) as replica:
        assert (
            replica._session.get(f"{lake.b.endpoint_url}{path}/v").json()["metadata"]
            == created["metadata"]
        )


@slow
def test_files_from_before_the_rule_need_a_resync(lake):
    replicate(lake.one, lake.name, "peer")
    lake.table.append(row(1))
    wait_for_obstacle(lake.a, lake.name, "replication resync")
    assert rows_at(lake.b, lake.name) == {}
    run_command(lake.a, "resync", lake.name)
    wait_for_catalog(lake.a, lake.name)
    assert rows_at(lake.b, lake.name) == {"t": [0, 1]}


@slow
@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"Filter": {"Prefix": ".objstore/"}}, "without a filter"),
        (
            {"Filter": {"Tag": {"Key": "a", "Value": "b"}}, "DeleteMarkerReplication": OFF},
            "without a filter",
        ),
        ({"SourceSelectionCriteria": {"SseKmsEncryptedObjects": OFF}}, "SSE-KMS"),
        ({"Destination": {"Bucket": "arn:aws:s3:::other"}}, "a bucket named"),
    ],
)
def test_rules_that_cannot_make_a_warehouse_send_no_catalog(lake, changes, words):
    lake.two.create_bucket(Bucket="other")
    lake.two.put_bucket_versioning(Bucket="other", VersioningConfiguration=ON)
    replicate(lake.one, lake.name, "peer", whole(lake.name, **changes))
    wait_for_delivery(lake.a, lake.name)
    wait_for_obstacle(lake.a, lake.name, words)
    for bucket in (lake.name, "other"):
        assert lake.two.list_objects_v2(Bucket=bucket, Prefix=".objstore/")["KeyCount"] == 0


@slow
def test_another_store_gets_no_catalog(lake, tmp_path):
    require("minio")
    with MinioServer(Path(program("minio")).parent, tmp_path) as minio:
        minio.client().create_bucket(Bucket=lake.name)
        set_target(lake.a, "minio", minio)
        replicate(lake.one, lake.name, "minio", whole(lake.name))
        wait_for_delivery(lake.a, lake.name)
        wait_for_obstacle(lake.a, lake.name, "not objstore")
        lake.one.delete_bucket_replication(Bucket=lake.name)


@slow
def test_a_destination_keeps_its_own_tables(lake):
    with open_catalog(lake.b, lake.name) as other:
        new_table(other, "db.own")
        replicate(lake.one, lake.name, "peer", whole(lake.name))
        wait_for_obstacle(lake.a, lake.name, "changes that the source lacks")
        assert rows(other) == {"own": [0]}


@slow
def test_two_sites_take_turns_and_never_overwrite_a_commit(lake):
    for s3 in (lake.one, lake.two):
        replicate(s3, lake.name, "peer", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    with open_catalog(lake.b, lake.name) as other:
        for number, (server, catalog) in enumerate(
            [(lake.b, other), (lake.a, lake.catalog)] * 2, 1
        ):
            catalog.load_table("db.t").append(row(number))
            wait_for_catalog(server, lake.name)
            assert rows(other) == rows(lake.catalog) == {"t": list(range(number + 1))}
        for s3 in (lake.one, lake.two):
            replicate(s3, lake.name, "peer", whole(lake.name, Status="Disabled"))
        replace_row(lake.one, lake.name, lake.catalog.load_table("db.t"), 8)
        other.load_table("db.t").append(row(9))
        for s3 in (lake.one, lake.two):
            replicate(s3, lake.name, "peer", whole(lake.name))
        for server in (lake.a, lake.b):
            wait_for_obstacle(server, lake.name, "changes that the source lacks")
        assert (rows(lake.catalog), rows(other)) == ({"t": [8]}, {"t": [0, 1, 2, 3, 4, 9]})
        lake.one.delete_bucket_replication(Bucket=lake.name)
        disable(lake.a, lake.name)
        for key, version_id, *_ in chain(*history(lake.one, lake.name).values()):
            lake.one.delete_object(Bucket=lake.name, Key=key, VersionId=version_id)
        run_command(lake.b, "resync", lake.name)
        wait_for_catalog(lake.b, lake.name)
        assert rows_at(lake.a, lake.name) == rows(other)


@slow
@pytest.mark.parametrize("commits", [0, 1])
def test_a_resync_refills_a_lost_site(lake, commits):
    replicate(lake.one, lake.name, "peer", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    with (
        S3Server(syncs=False, buckets=[lake.name]) as new,
        open_catalog(lake.b, lake.name) as other,
    ):
        new.client().put_bucket_versioning(Bucket=lake.name, VersioningConfiguration=ON)
        set_target(lake.b, "new", new)
        replicate(lake.two, lake.name, "new", whole(lake.name))
        if commits:
            other.load_table("db.t").append(row(1))
            wait_for_obstacle(lake.b, lake.name, "replication resync")
        run_command(lake.b, "resync", lake.name)
        wait_for_catalog(lake.b, lake.name)
        assert rows_at(new, lake.name) == rows(other)
        lake.two.delete_bucket_replication(Bucket=lake.name)


@slow
def test_a_replaced_destination_gets_no_catalog_without_its_files(lake):
    set_target(lake.a, "moving", lake.b)
    replicate(lake.one, lake.name, "moving", whole(lake.name))
    wait_for_catalog(lake.a, lake.name)
    with S3Server(syncs=False, buckets=[lake.name]) as new:
        new.client().put_bucket_versioning(Bucket=lake.name, VersioningConfiguration=ON)
        set_target(lake.a, "moving", new)
        lake.table.append(row(1))
        wait_for_obstacle(lake.a, lake.name, "has lost its catalog")
        run_command(lake.a, "resync", lake.name)
        wait_for_catalog(lake.a, lake.name)
        assert rows_at(new, lake.name) == {"t": [0, 1]}
        lake.one.delete_bucket_replication(Bucket=lake.name)


@slow
@pytest.mark.parametrize("restored", ["a", "b"])
def test_a_site_from_a_backup_breaks_no_table(tmp_path, restored):
    def run(*words):
        keys = {"OBJSTORE_ROOT_ACCESS_KEY": a.access_key, "OBJSTORE_ROOT_SECRET_KEY": a.secret_key}
        subprocess.run([PROGRAM, *words], check=True, capture_output=True, env=keys)

    with S3Server(syncs=False) as a, S3Server(syncs=False) as b:
        site = a if restored == "a" else b
        set_target(a, "peer", b)
        name, (directory,) = new_bucket(a.client(), b.client()), site.directories
        with open_catalog(a, name) as catalog:
            table = new_table(catalog)
            replicate(a.client(), name, "peer", whole(name))
            wait_for_catalog(a, name)
            run("backup", directory, "--to", tmp_path)
            replace_row(a.client(), name, table, 1)
            wait_for_catalog(a, name)
        site.stop()
        shutil.rmtree(directory)
        run("restore", *tmp_path.glob("2*"), "--to", directory)
        site.start()
        with open_catalog(a, name) as catalog:
            catalog.load_table("db.t").append(row(2))
        run("resume", "replication", "--url", site.endpoint_url)
        wait_for_obstacle(a, name, "the source lacks" if site is a else "replication resync")
        assert rows_at(b, name) == {"t": [1] if site is a else [0]}
        run_command(a, "resync", name)
        wait_until(
            lambda: not admin(a, f"buckets/{name}/replication")["destinations"][0]["is_scanning"]
        )
        if site is a:
            wait_for_obstacle(a, name, "the source lacks")
        else:
            wait_for_catalog(a, name)
        assert rows_at(b, name) == {"t": [1] if site is a else [1, 2]}


@slow
@pytest.mark.parametrize("algorithms", [("AES256", "aws:kms"), ("aws:kms", "AES256")])
def test_encrypted_and_locked_warehouses(sites, algorithms):
    name = new_bucket(sites.one, sites.two, ObjectLockEnabledForBucket=True)
    retention = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    for s3, algorithm in zip((sites.one, sites.two), algorithms, strict=True):
        default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}}
        s3.put_bucket_encryption(
            Bucket=name, ServerSideEncryptionConfiguration={"Rules": [default]}
        )
        lock = {"ObjectLockEnabled": "Enabled", "Rule": retention}
        s3.put_object_lock_configuration(Bucket=name, ObjectLockConfiguration=lock)
    replicate(sites.one, name, "peer")
    with open_catalog(sites.a, name) as catalog, open_catalog(sites.b, name) as replica:
        for number in range(20):  # The catalog object no longer fits in a record.
            catalog.create_namespace(f"n{number}", {"text": "x" * 15_000})
        wait_for_catalog(sites.a, name)
        catalog.create_namespace("last")
        wait_for_catalog(sites.a, name)
        assert replica.list_namespaces() == catalog.list_namespaces()
    head = sites.two.head_object(Bucket=name, Key=CATALOG_KEY)
    assert (head["ServerSideEncryption"], head["ObjectLockMode"]) == (algorithms[0], "COMPLIANCE")


def test_a_catalog_entry_needs_the_permission_and_a_valid_catalog(sites):
    name, iam = new_bucket(sites.two), sites.b.client("iam")
    iam.create_user(UserName=name)
    keys = iam.create_access_key(UserName=name)["AccessKey"]
    valid = {"format": 1, "bucket": name, "namespaces": {"db": {}}}

    def allow(*actions):
        statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        iam.put_user_policy(UserName=name, PolicyName="p", PolicyDocument=policy)

    def send(document, stamp="site-1", kind=EntryKind.FIRST_CATALOG, key=CATALOG_KEY):
        headers = merge_headers(Provenance("a" * 32, 1, is_replica=True))
        headers["x-amz-meta-replica-of"] = stamp
        body = msgspec.msgpack.encode(
            [MergeEntry(kind, key, headers, json.dumps(document).encode())]
        )
        with RawClient(
            "127.0.0.1", sites.b.port, keys["AccessKeyId"], keys["SecretAccessKey"]
        ) as client:
            response = client.send(
                client.signed(RawCall("POST", f"/{name}", (("merge-versions", ""),), body=body))
            )
        if response.status != 200:
            return response.status
        return msgspec.msgpack.decode(response.body, type=list[MergeOutcome])[0].status

    with open_catalog(sites.b, name) as catalog:
        allow("s3:PutObject", "s3:DeleteObject")
        assert send(valid) == 403
        allow("s3:PutObject", "s3:ReplicateObject")
        assert send(valid, kind=EntryKind.OBJECT) == 403
        unsafe = {"db": {"tables": {"t": ["*/m.json", ["*"]]}}}
        for change in (
            {"bucket": "other"},
            {"format": 99},
            {"namespaces": unsafe},
            {"namespaces": 1},
        ):
            assert send(valid | change) == 400
        assert (
            send(valid, stamp="")
            == send(valid, key="other")
            == send(valid, kind=EntryKind.CATALOG)
            == 400
        )
        assert catalog.list_namespaces() == []
        assert [
            send(valid, stamp) for stamp in ("site-2", "site-2", "site-1", "third-3", "site-3")
        ] == [200, 200, 400, 400, 200]
        catalog.create_namespace("own")
        assert send(valid, "site-4") == 400
        assert catalog.list_namespaces() == [("db",), ("own",)]


# --- clusters and releases


def node_of(cluster, node):
    url = cluster.url(node)
    keys = dict(zip(("access_key", "secret_key"), ROOT_KEYS, strict=True))
    return SimpleNamespace(endpoint_url=url, port=int(url.rpartition(":")[2]), tls=None, **keys)


@contextmanager
def steady_commits(server, s3, bucket):
    """Replace the row of two tables in turn, with rising numbers. An error ends the writer."""
    stop = threading.Event()

    def write():
        catalog = RestCatalog(bucket, **catalog_properties(server, bucket))
        with suppress(Exception):
            while not stop.is_set():
                for name in ("db.t", "db.u"):
                    table = catalog.load_table(name)
                    replace_row(s3, bucket, table, table.metadata.last_sequence_number)
        catalog._session.close()

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@slow
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_killed_source_leaves_whole_tables(sites, tmp_path, nodes):
    """The link loses requests and responses. In the cluster, the bucket has 32 partitions."""
    chance = random.Random(nodes)
    with (
        MixedCluster(tmp_path, nodes=nodes) as cluster,
        FaultyProxy(sites.b.endpoint_url, 13) as proxy,
    ):
        cluster.start_all()
        source, s3 = node_of(cluster, 0), cluster.client(0)
        name = new_bucket(s3, sites.two)
        set_target(source, "peer", sites.b, url=proxy.endpoint_url)
        replicate(s3, name, "peer")
        cluster.admin(0, f"warehouses/{name}", "PUT", {})
        catalog = RestCatalog(name, **catalog_properties(source, name))
        for table in ("db.t", "db.u"):
            new_table(catalog, table)

        def catalogs():
            return sum(row[0] == CATALOG_KEY for row in history(sites.two, name)["Versions"])

        for _ in range(3):
            with steady_commits(source, s3, name):
                wanted = catalogs() + chance.randint(2, 4)
                wait_until(lambda wanted=wanted: catalogs() >= wanted, "newer catalogs", 90)
                last = proxy.requests + chance.randint(0, 6)
                wait_until(lambda last=last: proxy.requests >= last, "more requests", every_s=0.005)
                cluster.kill(*cluster.nodes)
            assert [len(found) for found in rows_at(sites.b, name).values()] == [1, 1]
            cluster.start_all()
        proxy.every = 0
        wait_for_catalog(source, name)
        assert rows_at(sites.b, name) == rows(catalog)
        catalog._session.close()


@slow
def test_the_catalog_arrives_once_both_sites_are_upgraded(tmp_path):
    release = extract_release(tmp_path / "release", PREVIOUS)
    with MixedCluster(tmp_path / "a", nodes=1) as a, MixedCluster(tmp_path / "b", nodes=1) as b:
        for site in (a, b):
            site.start_all(release)
        source, name = node_of(a, 0), new_bucket(a.client(0), b.client(0))
        set_target(source, "peer", node_of(b, 0))
        replicate(a.client(0), name, "peer")
        for site in (a, b):
            site.admin(0, f"warehouses/{name}", "PUT", {})
        catalogs = [
            RestCatalog(name, **catalog_properties(node_of(one, 0), name)) for one in (a, b)
        ]
        new_table(catalogs[0])
        wait_for_delivery(source, name)
        a.restart(0, CURRENT)
        wait_for_obstacle(source, name, "older objstore")
        b.restart(0, CURRENT)
        wait_for_catalog(source, name)
        assert rows(catalogs[1]) == {"t": [0]}
        for catalog in catalogs:
            catalog._session.close()
