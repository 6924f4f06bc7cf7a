"""Catalog drives on filesystems of their own, which fill up, hang, fail and sleep."""

from __future__ import annotations

import os
from collections import deque
from contextlib import contextmanager
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from tests.kit.machines.coded_cluster import BUCKET
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.machines.tuning import with_timeouts
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system


@contextmanager
def on_filesystems(count, **timeouts):
    """Yield a server that has not started, and its catalog drives."""
    require("drives")
    with quick_directory() as folder, LoopDrives(folder / "loops", count=count) as drives:
        tuned = SMALL | with_timeouts(suspect_s=0.5, **timeouts)
        with SsdStore(folder, drives=3, tuned=tuned) as store:
            store.ssds[0] = list(drives.directories)
            try:
                yield store, drives
            finally:
                drives.thaw_all()


def test_two_directories_on_one_device_count_as_one_drive():
    with on_filesystems(1) as (store, drives):
        first, second = store.ssds[0] = [drives.directories[0] / name for name in "ab"]
        store.begin()
        assert "1 of 3 replicas on 1 catalog drive" in store.banner()
        assert f"UNUSED {second}: It is on the same device as {first}" in store.banner()
        store.wait_until_led_by(first)
        drives.fail(0)
        store.write("after")
        store.ssds.clear()
        store.verify()


def test_the_only_drive_hangs_fills_up_and_is_replaced_under_load():
    with on_filesystems(1, stall_s=1.0) as (store, drives):
        store.begin()
        (ssd,) = drives.directories
        with store.under_load() as goes_on:
            drives.freeze(0)
            goes_on()
            wait_until(lambda: "drive_hangs" in store.log(0), store.log_tails)
            drives.thaw(0)
            store.wait_until_led_by(ssd)

            drives.fill(0)
            wait_until(lambda: store.drive(ssd)["is_full"], store.log_tails)
            goes_on()
            assert "1 of 1 catalog drive out of space" in store.command("status").stdout
            assert store.admin(0, "tolerance")["writes"]["drives"]["count"] <= 0
            drives.make_room(0)
            store.wait_until_healthy()
            store.wait_until_led_by(ssd)

            drives.fail(0)
            store.wait_for(ssd, "were rebuilt on the other drives")
            goes_on()
            drives.unmount(0)
            drives.mount_new(0)
            store.wait_until_led_by(ssd)
            store.wait_until_healthy()
        store.kill(0)
        store.revive(0)
        store.verify()


def test_full_drives_with_most_replicas_reject_uploads_until_they_are_retired():
    with on_filesystems(2) as (store, drives):
        store.begin()
        s3 = store.client(0)
        for number in range(2):
            drives.fill(number, leaving_bytes=4 << 20)

        def status_of_upload():
            try:
                s3.put_object(Bucket=BUCKET, Key="refused", Body=b"x")
            except ClientError as error:
                return error.response["ResponseMetadata"]["HTTPStatusCode"]
            return 200

        wait_until(status_of_upload, store.log_tails, accept=lambda status: status == 507)
        s3.delete_object(Bucket=BUCKET, Key=store.bodies.popitem()[0])
        store.verify()
        for ssd in drives.directories:
            assert store.command("drive", "retire", ssd, "--yes").returncode == 0
        for ssd in drives.directories:
            store.wait_for(ssd, "can be pulled")
        store.write("after")
        store.verify()


def test_an_idle_store_leaves_all_drives_alone():
    with on_filesystems(4, awake_s=1.0, drive_probe_s=0.5, latency_round_s=0.1) as (store, drives):
        *store.changed[0], ssd = drives.directories
        store.ssds[0], store.options = [ssd], ["--drive-sleep"]
        devices = [directory.stat().st_dev for directory in drives.directories]
        files = [Path(f"/sys/dev/block/{os.major(one)}:{os.minor(one)}/stat") for one in devices]
        sectors = deque(maxlen=8)

        def is_quiet():
            store.s3.list_objects_v2(Bucket=BUCKET)
            sectors.append(tuple(file.read_text().split()[at] for file in files for at in (2, 6)))
            return len(sectors) == sectors.maxlen and len(set(sectors)) == 1

        store.begin()
        store.wait_until_led_by(ssd)
        wait_until(is_quiet, lambda: str(sectors), every_s=0.5)
