"""Backups of encrypted objects and bucket settings, with the `master-keys` commands as an operator runs them."""

from __future__ import annotations

import os
from contextlib import ExitStack, closing

import apsw
import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner

from objstore.backup.creating import one_copy
from objstore.backup.manifest import backups_in
from objstore.backup.master_keys import master_key_notes
from objstore.cli.main import cli
from objstore.integrity.store_reader import read_layout
from objstore.metadata.partitioning import partitions_of
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.fakes.cluster_front import ClusterFront

pytestmark = pytest.mark.usefixtures("tiny_layout")

BODY = os.urandom(200_000)
BUCKET = {"Bucket": "data"}
RETENTION = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
DEFAULT = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "app"}
EXPIRY = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 9}}


def run(*words, server=None, code=0):
    environment = {}
    if server is not None:
        words = ("master-keys", *words, "--url", server.endpoint_url)
        environment = {
            "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
        }
    result = CliRunner(env=environment).invoke(cli, list(map(str, words)), standalone_mode=False)
    assert (result.exception, result.return_value) == (None, code), result.output
    return result.output


def settings(client):
    return (
        client.get_object_lock_configuration(**BUCKET)["ObjectLockConfiguration"],
        client.get_bucket_encryption(**BUCKET)["ServerSideEncryptionConfiguration"],
        client.get_bucket_lifecycle_configuration(**BUCKET)["Rules"],
    )


def configure(client):
    client.create_bucket(**BUCKET, ObjectLockEnabledForBucket=True)
    client.put_object(**BUCKET, Key="plain", Body=b"plain")
    lock = {"ObjectLockEnabled": "Enabled", "Rule": RETENTION}
    client.put_object_lock_configuration(**BUCKET, ObjectLockConfiguration=lock)
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": DEFAULT}]}
    client.put_bucket_encryption(**BUCKET, ServerSideEncryptionConfiguration=rules)
    client.put_bucket_lifecycle_configuration(**BUCKET, LifecycleConfiguration={"Rules": [EXPIRY]})


def serve(directory, key=None):
    arguments = [] if key is None else ["--kms-secret-key-file", str(key)]
    return TinyServer(directory, arguments=arguments)


@pytest.mark.parametrize("is_cluster", [False, True], ids=["standalone", "cluster"])
def test_a_backup_restores_after_rotation_and_needs_the_secret_key(
    tmp_path, monkeypatch, is_cluster
):
    monkeypatch.setattr("objstore.observability.logs.configure_logs", lambda _settings: None)
    data, restored, right, wrong = (tmp_path / name for name in ("data", "new", "right", "wrong"))
    right.write_text("1" * 64)
    wrong.write_text("2" * 64)
    with ExitStack() as stack:
        drives = [data, tmp_path / "second"] if is_cluster else [data]
        server = stack.enter_context(serve(drives, right))
        client = server.client()
        assert run("create", "app", server=server).endswith(":key/app\n")
        configure(client)
        client.put_object(**BUCKET, Key="before", Body=BODY)
        assert "version 2" in run("rotate", "app", server=server)
        client.put_object(**BUCKET, Key="after", Body=b"inline")
        saved, source = settings(client), [data]
        if is_cluster:
            front = stack.enter_context(ClusterFront(drives, tmp_path / "cluster.key"))
            source = [f"--{name.replace('_', '-')}={text}" for name, text in front.given.items()]
            (bucket_id,) = read_layout(drives).buckets
            monkeypatch.setattr(one_copy, "ALL_PARTITIONS", partitions_of(bucket_id, 1))
        assert "That key is not in the backup" in run("backup", *source, "--to", tmp_path / "to")
    ((folder, _),) = backups_in(tmp_path / "to")
    assert "kms_secret_key_file" in run("restore", folder, "--to", restored)

    with serve(restored, wrong if is_cluster else None) as server:
        client = server.client()
        assert client.get_object(**BUCKET, Key="plain")["Body"].read() == b"plain"
        with pytest.raises(ClientError, match="kms_secret_key_file"):
            client.get_object(**BUCKET, Key="before")
        assert "kms_secret_key_file" in run("status", server=server, code=1)
    with serve(restored, right) as server:
        client = server.client()
        assert client.get_object(**BUCKET, Key="before")["Body"].read() == BODY
        assert client.get_object(**BUCKET, Key="after")["Body"].read() == b"inline"
        assert settings(client) == saved
        client.put_object(**BUCKET, Key="new", Body=b"")
        for key in ("before", "new"):
            head = client.head_object(**BUCKET, Key=key)
            assert (head["SSEKMSKeyId"], head["ObjectLockMode"]) == ("app", "COMPLIANCE")
            assert "old" in head["Expiration"]
        assert "local  version 2" in run("list", server=server)


def test_the_default_ring_is_in_the_backup_until_it_is_protected(tmp_path):
    data, key = tmp_path / "data", tmp_path / "key"
    key.write_text("1" * 64)
    with serve(data) as server:
        server.client().create_bucket(**BUCKET)
        server.client().put_object(**BUCKET, Key="key", Body=BODY, ServerSideEncryption="AES256")
        assert "beside the data" in run("status", server=server)
        assert "in plaintext" in run("backup", data, "--to", tmp_path / "to")
    with serve(data, key) as server:
        assert "master-key protect" in run("status", server=server, code=1)
        run("protect", "--yes", server=server)
        assert "1 data key rewrapped" in run("status", "--wait", server=server)
        assert "objstore-default is now at version 3" in run("rotate", server=server)
        assert "has started" in run("rewrap", server=server)
        assert "in plaintext" not in run("backup", data, "--to", tmp_path / "to")
    run("restore", backups_in(tmp_path / "to")[0][0], "--to", tmp_path / "new")
    with serve(tmp_path / "new") as server:
        assert server.client().get_object(**BUCKET, Key="key")["Body"].read() == BODY


def test_a_damaged_copy_of_the_keys_does_not_hide_the_others(tmp_path):
    directories = [tmp_path / name for name in "abc"]
    with TinyServer(directories, buckets="data") as server:
        server.client().put_object(**BUCKET, Key="key", ServerSideEncryption="AES256")
    with closing(apsw.Connection(str(read_layout(directories).control_file))) as connection:
        connection.execute("UPDATE items SET value=x'00' WHERE key LIKE 'master-keys/names/%'")
    damage, contents = master_key_notes(directories)
    assert "One copy of the master keys" in damage
    assert "in plaintext" in contents
