"""Room on drives: small objects leave the reserve alone, and what is deleted can be used for anything again."""

from __future__ import annotations

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.model.limits import MIB
from objstore.storage.free_space_reserve import usage_of
from objstore.testing import S3Server
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import extended

pytestmark = pytest.mark.system

BUCKET = "room"
SMALL = b"s" * 30_000
"""Lies in the catalogue, however many directories there are."""


@pytest.fixture(params=[1, extended(3)])
def drives(request, tmp_path):
    require("drives")
    with LoopDrives(tmp_path, count=request.param, size_mib=64) as drives:
        yield drives


def client_of(server):
    """A client that tells what it was answered first."""
    config = Config(retries={"max_attempts": 0})
    return boto3.client("s3", **server.client_arguments(), config=config)


def put(client, key, body):
    """Write an object; tell whether there was room for it."""
    try:
        client.put_object(Bucket=BUCKET, Key=key, Body=body)
    except ClientError as error:
        if error.response["Error"]["Code"] != "InsufficientStorage":
            raise
        return False
    return True


def test_what_small_objects_took_comes_back_for_large_ones(drives):
    """A file of a database never gets shorter by itself: a store that was full would be for ever."""
    with S3Server(drives.directories, buckets=[BUCKET]) as server:
        client = client_of(server)
        for number, directory in enumerate(drives.directories):
            reserve_bytes = usage_of(directory, None).reserve_bytes
            drives.fill(number, leaving_bytes=reserve_bytes + 12 * MIB)
        count = 0
        while put(client, f"small-{count}", SMALL):
            count += 1
        for directory in drives.directories:
            usage = usage_of(directory, None)
            assert usage.free_bytes > usage.reserve_bytes // 2
        assert not put(client, "large", bytes(4 * MIB))
        for number in range(count):
            client.delete_object(Bucket=BUCKET, Key=f"small-{number}")
        wait_until(lambda: put(client, "large", bytes(4 * MIB)), server.log_tail)


def test_a_disk_that_somebody_else_filled_can_be_emptied(drives):
    """To the last byte, and the server was started after that: objects and buckets can be removed all the same."""
    with S3Server(drives.directories, buckets=[BUCKET]) as server:
        client = client_of(server)
        for number in range(10):
            assert put(client, f"small-{number}", SMALL)
        server.stop()
        for number in range(len(drives.directories)):
            drives.fill(number)
        server.start()
        client = client_of(server)
        for number in range(10):
            client.delete_object(Bucket=BUCKET, Key=f"small-{number}")
        client.delete_bucket(Bucket=BUCKET)
        assert client.list_buckets()["Buckets"] == []


@pytest.mark.extended
def test_lifecycle_rules_empty_full_drives(drives):
    """One rule was saved before the drives filled up completely, and the other while only the reserve is left."""

    def expire(*prefixes):
        rules = [
            {"Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": {"Days": 1}}
            for prefix in prefixes
        ]
        client.put_bucket_lifecycle_configuration(
            Bucket=BUCKET, LifecycleConfiguration={"Rules": rules}
        )

    with S3Server(drives.directories, buckets=[BUCKET]) as server:
        client = client_of(server)
        for number in range(10):
            assert put(client, f"{number % 2}/{number}", SMALL)
        for number, directory in enumerate(drives.directories):
            drives.fill(number, leaving_bytes=usage_of(directory, None).reserve_bytes - MIB)
        server.restart()
        assert not put(client, "more", SMALL)
        expire("0/")
        server.advance_time(days=2)
        assert client.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 5
        server.calm()
        expire("1/")
        server.advance_time()
        server.stop()
        for number in range(len(drives.directories)):
            drives.fill(number)
        server.start()
        server.advance_time(days=2)
        assert client.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 0
