"""Disaster recovery of a cluster with real processes: back up under load, lose every node, restore, and form a new cluster."""

from __future__ import annotations

import itertools
import json
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from objstore.backup.manifest import backups_in
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples.write_stores import contents_of, fill, go_on_with_upload

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended]

READ_ALL = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}],
}
KEYS = 20


class Load:
    """Overwrites some keys with numbered bodies, inline and not, and creates and deletes others."""

    def __init__(self, client):
        self.acknowledged = {}
        self.is_over = threading.Event()
        self._client = client

    def run(self):
        for number in itertools.takewhile(lambda _: not self.is_over.is_set(), itertools.count()):
            key = f"kept-{number % KEYS}"
            with suppress(BotoCoreError, ClientError):
                self._client.put_object(Bucket="load", Key=key, Body=body(number))
                self.acknowledged[key] = number
                self._client.put_object(Bucket="load", Key=f"brief-{number}", Body=body(number))
                self._client.delete_object(Bucket="load", Key=f"brief-{number - 3}")


def body(number):
    return b"%08d" % number * (40_000 if number % 3 else 10)


def numbers_in(client):
    """Read every object of the load, and return its number by key."""
    numbers = {}
    for item in client.list_objects_v2(Bucket="load")["Contents"]:
        data = client.get_object(Bucket="load", Key=item["Key"])["Body"].read()
        numbers[item["Key"]] = int(data[:8])
        assert data == body(int(data[:8]))
    return numbers


def back_up_under_load(cluster, to):
    """Return what was acknowledged before the backup. A node is killed as soon as the backup has begun."""
    cluster.client(0, attempts=5).create_bucket(Bucket="load")
    load = Load(cluster.client(0))
    words = ("backup", "--to", str(to), *cluster._peer_options(2))
    with ThreadPoolExecutor() as threads:
        threads.submit(load.run)
        try:
            wait_until(lambda: len(load.acknowledged) == KEYS, "the load")
            before = dict(load.acknowledged)
            command = threads.submit(cluster.run, CURRENT, *words)
            wait_until(lambda: command.done() or any(to.glob("*/1")), "the backup to begin")
            cluster.processes[2].send_signal(signal.SIGKILL)
            result = command.result()
        finally:
            load.is_over.set()
    assert (result.returncode, result.stderr) == (0, "")
    return before


def retire_objects(cluster):
    """Fill a restore window, and return a time before the objects were deleted and another was written."""
    client = cluster.client(0, attempts=5)
    client.create_bucket(Bucket="window")
    for number in range(KEYS):
        client.put_object(Bucket="window", Key=str(number), Body=body(number))
    window = cluster.admin(0, "restore-window", "PUT", {"bucket": "window", "seconds": 3600})
    client.put_object(Bucket="window", Key="later", Body=b"")
    for number in range(KEYS):
        client.delete_object(Bucket="window", Key=str(number))
    return window["earliest"]


def check_retired_objects(cluster, at):
    run = cluster.admin(1, "restores", "POST", {"bucket": "window", "at": at})
    path, client = f"restores/{run['id']}?bucket=window", cluster.client(1, attempts=5)
    wait_until(lambda: cluster.admin(1, path)["state"] != "running", "the restore")
    run = cluster.admin(1, path)
    assert (run["state"], run["restored"], run["deleted"]) == ("done", KEYS, 1), run
    for number in range(KEYS):
        assert client.get_object(Bucket="window", Key=str(number))["Body"].read() == body(number)


def test_a_lost_cluster_returns_from_a_backup_taken_under_load():
    require("etcd")
    with quick_directory() as folder:
        with MixedCluster(folder / "old") as old:
            old.start_all(options=["--trash-retention-s", "0"])
            client, iam = old.client(0, attempts=5), old.client(1, "iam", attempts=5)
            fill(client)
            iam.create_user(UserName="ada")
            iam.put_user_policy(UserName="ada", PolicyName="r", PolicyDocument=json.dumps(READ_ALL))
            key = iam.create_access_key(UserName="ada")["AccessKey"]
            client.put_object(
                Bucket="objects", Key="secret", Body=body(1), ServerSideEncryption="AES256"
            )
            old.admin(1, "master-keys/objstore-default/rotate", "POST", {})
            at = retire_objects(old)
            contents = contents_of(client)
            before = back_up_under_load(old, folder / "backups")
        shutil.rmtree(folder / "old")
        ((backup, _),) = backups_in(folder / "backups")

        def verify(cluster, node):
            client = cluster.client(node, attempts=5)
            found = contents_of(client)
            del found["load"]
            assert found == contents
            assert client.get_object(Bucket="objects", Key="secret")["Body"].read() == body(1)
            numbers = numbers_in(client)
            assert all(numbers[name] >= number for name, number in before.items())
            user = cluster.client(
                node, keys=(key["AccessKeyId"], key["SecretAccessKey"]), attempts=5
            )
            assert user.get_object(Bucket="objects", Key="with headers")["Body"].read() == b"text"

        with MixedCluster(folder / "new", nodes=1) as alone:
            (directory,) = alone.directories(0)
            directory.parent.mkdir()
            restored = alone.run(CURRENT, "restore", str(backup), "--to", str(directory))
            assert (restored.returncode, restored.stderr) == (0, "")
            alone.start_all()
            verify(alone, 0)
            alone.stop(0)
        with MixedCluster(folder / "new") as new:
            new.start_all()
            verify(new, 2)
            check_retired_objects(new, at)
            go_on_with_upload(new.client(1, attempts=5))
