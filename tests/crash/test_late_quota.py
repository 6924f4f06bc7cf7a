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


class Uploads:
    """The objects that the server has acknowledged, and those that it may have stored."""

    def __init__(self, size):
        self._size, self._stored, self._uncertain = size, {}, {}

    def try_put(self, client):
        key = f"{len(self._stored):05}"
        body = random.Random(key).randbytes(self._size)
        try:
            client.put_object(Bucket=BUCKET, Key=key, Body=body)
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            if status == 507:
                return False
            # A write that some replicas had when their drives filled has an unknown outcome. Its repetition gets a clear one.
            if status != 503 or key in self._uncertain:
                raise
            self._uncertain[key] = body
            return self.try_put(client)
        self._stored[key] = body
        return True

    def verify(self, client):
        keys = [item["Key"] for item in client.list_objects_v2(Bucket=BUCKET)["Contents"]]
        found = {key: client.get_object(Bucket=BUCKET, Key=key)["Body"].read() for key in keys}
        assert found in (self._stored, self._stored | self._uncertain)


@pytest.mark.parametrize(
    ("count", "size", "room_mib"),
    [(1, 100_000, 1), (1, 100_000, 48), (2, 300_000, 4), (3, 15_000, 2)],
    ids=["commit", "checkpoint", "shard", "replicas"],
)
def test_the_server_keeps_serving_at_its_quota(tmp_path, library, count, size, room_mib):
    share, quota, uploads = tmp_path / "share", tmp_path / "share.quota", Uploads(size)
    (tmp_path / "share.synced").mkdir()
    quota.touch()
    directories = [share / name for name in "abc"[:count]]
    with WarmServer(directories, buckets=[BUCKET], preload=library) as server:
        client = server.client(config=NO_RETRIES)
        client.put_object(Bucket=BUCKET, Key="unwanted", Body=b"x")
        used = sum(file.stat().st_size for file in share.glob("*/*.sqlite*"))
        os.truncate(quota, used + room_mib * MIB)

        assert not all(uploads.try_put(client) for _ in range(900))
        client.delete_object(Bucket=BUCKET, Key="unwanted")
        uploads.verify(client)

        server.kill()
        server.start()
        client = server.client(config=NO_RETRIES)
        uploads.verify(client)

        quota.unlink()
        wait_until(lambda: uploads.try_put(client), server.log_tail)
