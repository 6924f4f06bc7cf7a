"""A server on a network filesystem, which reports a quota only at the sync and then drops the unsynced writes."""

from __future__ import annotations

import os
import random
import subprocess
from pathlib import Path

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until
from tests.needs import require

MIB = 1 << 20
BUCKET = "quota"
NO_RETRIES = Config(retries={"max_attempts": 0})

pytestmark = pytest.mark.system


@pytest.fixture(scope="session")
def library(tmp_path_factory):
    require("cc")
    path = tmp_path_factory.mktemp("quota") / "late_quota.so"
    source = Path(__file__).with_name("late_quota.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", path, source], check=True)
    return path


def try_put(client, stored, size):
    key = f"{len(stored):05}"
    body = random.Random(key).randbytes(size)
    try:
        client.put_object(Bucket=BUCKET, Key=key, Body=body)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != 507:
            raise
        return False
    stored[key] = body
    return True


def contents(client):
    keys = [item["Key"] for item in client.list_objects_v2(Bucket=BUCKET)["Contents"]]
    return {key: client.get_object(Bucket=BUCKET, Key=key)["Body"].read() for key in keys}


@pytest.mark.parametrize(
    ("count", "size", "room_mib"),
    [(1, 100_000, 1), (1, 100_000, 48), (2, 300_000, 4), (3, 15_000, 2)],
    ids=["commit", "checkpoint", "shard", "replicas"],
)
def test_the_server_keeps_serving_at_its_quota(tmp_path, library, count, size, room_mib):
    share, quota, stored = tmp_path / "share", tmp_path / "share.quota", {}
    (tmp_path / "share.synced").mkdir()
    quota.touch()
    directories = [share / name for name in "abc"[:count]]
    with WarmServer(directories, buckets=[BUCKET], preload=library) as server:
        client = server.client(config=NO_RETRIES)
        client.put_object(Bucket=BUCKET, Key="unwanted", Body=b"x")
        used = sum(file.stat().st_size for file in share.glob("*/*.sqlite*"))
        os.truncate(quota, used + room_mib * MIB)

        assert not all(try_put(client, stored, size) for _ in range(900))
        client.delete_object(Bucket=BUCKET, Key="unwanted")
        assert contents(client) == stored

        server.kill()
        server.start()
        client = server.client(config=NO_RETRIES)
        assert contents(client) == stored

        quota.unlink()
        wait_until(lambda: try_put(client, stored, size), server.log_tail)
