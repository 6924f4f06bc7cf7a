"""Bucket replication loses no version when a partition leader is killed, or when a site is restored from a backup."""

from __future__ import annotations

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.testing import S3Server
from tests.kit.clients.bucket_replication import (
    admin,
    history,
    new_bucket,
    replicate,
    set_target,
    status,
)
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

OPTIONS = ("--workers", "1")


def write(s3, bucket, seed, done, is_over):
    """Write versions and markers, and delete versions. A failed request may or may not have taken effect."""
    random = Random(seed)
    while not is_over.is_set():
        target = {"Bucket": bucket, "Key": f"k{random.randrange(100)}"}
        try:
            body = random.randbytes(random.choice((10, 10, 10, 300_000)))
            version_id = s3.put_object(**target, Body=body)["VersionId"]
            if random.random() < 0.3:
                s3.delete_object(**target, **random.choice(({}, {"VersionId": version_id})))
            done.append(target["Key"])
        except (BotoCoreError, ClientError):
            time.sleep(0.05)


@pytest.mark.extended
def test_a_cluster_replicates_while_its_leaders_are_killed(tmp_path):
    """Every node leads some partitions of the bucket. Each is killed in turn, and the last one stays down."""
    require("etcd")
    with MixedCluster(tmp_path, tuned=TINY) as store, S3Server(syncs=False) as site:
        store.start_all(options=OPTIONS)
        one, two = store.client(0, attempts=10), site.client()
        bucket = new_bucket(one, two)
        options = {"access_key": site.access_key, "secret_key": site.secret_key}
        target = {"name": "peer", "kind": "s3", "url": site.endpoint_url, "options": options}
        store.admin(0, "targets", "POST", target)
        replicate(one, bucket, "peer", deletes=True)
        done, is_over = [], threading.Event()

        def advance():
            wanted = len(done) + 60
            wait_until(lambda: len(done) > wanted, "more writes")

        with ThreadPoolExecutor(6) as pool:
            writers = [
                pool.submit(write, store.client(n % 3), bucket, n, done, is_over) for n in range(6)
            ]
            try:
                for node in store.nodes:
                    advance()
                    store.kill(node)
                    advance()
                    if node != store.nodes[-1]:
                        store.start(node, options=OPTIONS)
                        store.wait_ready(node)
            finally:
                is_over.set()
        for writer in writers:
            writer.result()

        def is_delivered():
            with suppress(OSError):  # A partition has no leader yet.
                (found,) = store.admin(0, f"buckets/{bucket}/replication")["destinations"]
                return not any(map(found.get, ("backlog", "failed", "lost", "lost_deletes")))
            return False

        wait_until(is_delivered, "delivery", 60)
        copied = history(two, bucket)
        assert copied == history(one, bucket)
        for key, version_id, *_ in copied["Versions"][::10]:
            assert status(one, bucket, key, VersionId=version_id) == "COMPLETED"


def test_a_restored_site_sends_its_backlog_and_is_refilled_by_a_resync(tmp_path):
    with S3Server(syncs=False) as peer:
        two = peer.client()
        with S3Server([tmp_path / "a"], syncs=False) as site:
            one = site.client()
            bucket = new_bucket(one, two)
            set_target(site, "peer", peer)
            replicate(one, bucket, "peer")
            one.put_object(Bucket=bucket, Key="sent", Body=b"1")
            wait_until(lambda: status(one, bucket, "sent") == "COMPLETED", "the first replica")
            peer.stop()
            one.put_object(Bucket=bucket, Key="waiting", Body=os.urandom(300_000))
            backup = create_backup([tmp_path / "a"], Request(tmp_path / "backup"))
        peer.start()
        two.put_object(Bucket=bucket, Key="later", Body=b"2")
        restore_backup(backup.folder, [tmp_path / "b"])
        with S3Server([tmp_path / "b"], syncs=False) as restored:
            one = restored.client()
            one.put_object(Bucket=bucket, Key="new", Body=b"3")
            set_target(peer, "peer", restored)
            replicate(two, bucket, "peer")
            admin(peer, f"buckets/{bucket}/replication/resync", {})
            wait_until(lambda: len(history(one, bucket)["Versions"]) == 4, "the resync", 60)
            assert [row[0] for row in history(two, bucket)["Versions"]] == ["later", "sent"]
            admin(restored, "resume", {"kinds": ["replication"]})
            wait_until(lambda: history(one, bucket) == history(two, bucket), "equal sites", 60)
            keys = [row[0] for row in history(one, bucket)["Versions"]]
            assert keys == ["later", "new", "sent", "waiting"]
            wanted = ["REPLICA", "COMPLETED", "COMPLETED", "COMPLETED"]
            wait_until(lambda: [status(one, bucket, k) for k in keys] == wanted, "the status", 60)
