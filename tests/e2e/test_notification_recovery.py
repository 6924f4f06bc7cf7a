"""Waiting events survive a backup and a replica image, and a full drive does not stop the trimming of the change log."""

from __future__ import annotations

import asyncio
import re
import shutil

import pytest
from botocore.exceptions import ClientError

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.testing import S3Server
from objstore.testing.events import EventReceiver
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from tests.e2e.test_notification_brokers import admin, status
from tests.kit.clients.light_writer import LightWriter
from tests.kit.clients.notifications import subscribe
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = [pytest.mark.system, pytest.mark.extended]


@pytest.fixture
def receiver():
    with EventReceiver() as opened:
        opened.status = 503
        yield opened


def target_of(receiver):
    return {"name": "hook", "kind": "webhook", "url": receiver.url, "options": {"auth_token": "t"}}


def connect(server, receiver):
    arn = admin(server, "POST", "targets", target_of(receiver))["arn"]
    subscribe(server.client(), "box", arn, SkipDestinationValidation=True)


def write(server, count):
    async def write_all():
        writer = LightWriter(server.endpoint_url, server.access_key, server.secret_key)
        for number in range(count):
            assert await writer.put(f"/box/{number}", b"")
        writer.close()

    asyncio.run(write_all())


def keys_of(records):
    return sorted(record["s3"]["object"]["key"] for record in records)


@pytest.mark.parametrize("count", [1, 3])
def test_backup_restores_targets_rules_and_waiting_events(count, receiver, tmp_path):
    old, new = ([tmp_path / f"{age}{number}" for number in range(count)] for age in ("old", "new"))
    with S3Server(old, buckets="box") as server:
        connect(server, receiver)
        write(server, 3)
        backup = create_backup(old, Request(tmp_path / "backup"))
    restore_backup(backup.folder, new)
    receiver.status = 200
    with S3Server(new) as server:
        assert admin(server, "GET", "targets")["targets"][0]["secrets"] == ["auth_token"]
        server.client().put_object(Bucket="box", Key="new")
        admin(server, "POST", "resume", {"kinds": ["notifications"]})
        assert keys_of(receiver.wait(4)) == ["0", "1", "2", "new"]


def test_cluster_backup_restores_waiting_events(receiver, tmp_path):
    require("etcd")
    with MixedCluster(tmp_path / "old") as old:
        old.start_all()
        s3 = old.client(0, attempts=5)
        s3.create_bucket(Bucket="box")
        arn = old.admin(0, "targets", "POST", target_of(receiver))["arn"]
        subscribe(s3, "box", arn, SkipDestinationValidation=True)
        for key in "abcdef":
            s3.put_object(Bucket="box", Key=key)

        def is_skipped():
            event = {"bucket": "box", "key": "a"}
            try:
                return old.admin(2, "targets/hook/skip", "POST", event) == {}
            except OSError:
                return False

        wait_until(is_skipped, "the failure of the first event")
        made = old.run(CURRENT, "backup", "--to", str(tmp_path / "backup"), *old._peer_options(0))
        assert made.returncode == 0, made.stderr
    ((backup, _),) = backups_in(tmp_path / "backup")
    receiver.status = 200
    with MixedCluster(tmp_path / "new", nodes=1) as new:
        new.directories(0)[0].parent.mkdir()
        restore_backup(backup, new.directories(0))
        new.start_all()
        new.client(0, attempts=5).put_object(Bucket="box", Key="g")
        new.admin(0, "resume", "POST", {"kinds": ["notifications"]})
        assert keys_of(receiver.wait(6)) == list("bcdefg")


def test_replicas_from_images_have_the_log_and_the_cursor(receiver, tmp_path):
    """Each directory is emptied in turn, so that no original replica is left."""
    directories = [tmp_path / name for name in "abc"]
    with S3Server(directories, buckets="box", syncs=False) as server:
        connect(server, receiver)
        receiver.status = 200
        server.client().put_object(Bucket="box", Key="delivered")
        wait_until(lambda: not status(server, "box")["backlog"], "the cursor")
        receiver.status = 503
        write(server, 2500)
        for directory in directories:
            server.stop()
            for entry in directory.iterdir():
                shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
            server.start()
            wait_until(lambda: is_rebuilt(server, rows=2500), "the replica image")
        assert status(server, "box")["backlog"] == 2500
        receiver.status = 200
        receiver.wait(2501)
        assert len(receiver.messages) == 2501


def is_rebuilt(server, rows):
    with OwnClient(server) as client:
        text = client.ask(RawCall("GET", "/_/metrics")).body.decode()
    gauges = dict(re.findall(r"(?m)^objstore_metadata_(\w+) (\S+)", text))
    return float(gauges["snapshot_rows"]) >= rows and not float(gauges["partitions_to_align"])


@pytest.mark.parametrize("count", [1, 3])
def test_log_is_trimmed_on_full_drives(count, receiver, tmp_path):
    require("drives")
    with (
        LoopDrives(tmp_path, count=count, size_mib=64) as drives,
        S3Server(drives.directories, buckets="box") as server,
    ):
        connect(server, receiver)
        write(server, 1000)
        server.stop()
        for number in range(count):
            drives.fill(number)
        server.start()
        with pytest.raises(ClientError, match="InsufficientStorage"):
            server.client().put_object(Bucket="box", Key="more", Body=bytes(30_000))
        server.client().delete_object(Bucket="box", Key="0")
        receiver.status = 200
        receiver.wait(1001)
        wait_until(
            lambda: not admin(server, "GET", "buckets/box/change-feed")["size_bytes"], "the trim"
        )
