"""Several directories: losing the content of one that holds no metadata must not be visible to a client."""

from __future__ import annotations

import json
import re
from functools import partial

import boto3
import pytest
from botocore.config import Config

from objstore.integrity.store_check import check_store
from objstore.testing import S3Server
from tests.kit.machines.files import wipe
from tests.kit.machines.tuning import with_timeouts
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

MIB = 1024 * 1024
REDUCED = "REDUCED_REDUNDANCY"
SOON = {
    **with_timeouts(drive_poll_s=0.05),
    "objstore.jobs.cleanup.gc._IDLE_S": 0.1,
    "objstore.jobs.healing.repair._IDLE_S": 0.1,
    "objstore.jobs.healing.rebuild._IDLE_S": 0.1,
}


def client_of(server: S3Server):
    """A client that shows every fault."""
    return boto3.client(
        "s3", **server.client_arguments(), config=Config(retries={"max_attempts": 0})
    )


@pytest.mark.parametrize(("count", "while_running"), [(2, True), (3, False)])
def test_every_object_still_reads_right(tmp_path, pattern, count, while_running):
    """Wipe one directory, running or stopped: small, large and multipart objects and ranges read right, and writes go on."""
    directories = [tmp_path / f"d{index}" for index in range(count)]
    bodies = {
        f"k{size}": pattern(size, seed=size) for size in (10, 131_073, MIB, 9 * MIB + 7, 21 * MIB)
    }
    with S3Server(directories, buckets=["loss"]) as server:
        client = client_of(server)
        for key, body in bodies.items():
            client.put_object(Bucket="loss", Key=key, Body=body)
        if not while_running:
            server.stop()
        wipe(directories[-1])
        if not while_running:
            server.start()
            client = client_of(server)
        for key, body in bodies.items():
            assert client.get_object(Bucket="loss", Key=key)["Body"].read() == body, key
        middle = client.get_object(Bucket="loss", Key=f"k{21 * MIB}", Range="bytes=9000000-9999999")
        assert middle["Body"].read() == bodies[f"k{21 * MIB}"][9_000_000:10_000_000]
        if count > 2:
            client.put_object(Bucket="loss", Key="after", Body=bodies[f"k{9 * MIB + 7}"])
            got = client.get_object(Bucket="loss", Key="after")["Body"].read()
            assert got == bodies[f"k{9 * MIB + 7}"]


def is_away(server, count) -> bool:
    return json.loads(server.get("/_/health/cluster")[1])["drives_offline"] == count


def is_renewed(server, directory) -> bool:
    """Tell whether a directory is a new drive, and holds all that it should."""
    renewed = (
        rf"drive_returned +directory={re.escape(str(directory))} .*?rebuild_ended[^\n]* missed=0\b"
    )
    return re.search(renewed, server.log_path.read_text(), re.DOTALL) is not None


def put_parts(client, key, parts, **named) -> None:
    """Store an object in parts, of the class that is named when it begins."""
    place = {"Bucket": "loss", "Key": key}
    upload = client.create_multipart_upload(**place, **named)["UploadId"]
    done = [
        {
            "PartNumber": number,
            "ETag": client.upload_part(**place, UploadId=upload, PartNumber=number, Body=part)[
                "ETag"
            ],
        }
        for number, part in enumerate(parts, 1)
    ]
    client.complete_multipart_upload(**place, UploadId=upload, MultipartUpload={"Parts": done})


@pytest.mark.parametrize(
    ("count", "environment", "named"),
    [
        (3, {"OBJSTORE_DEFAULT_STORAGE_CLASS": REDUCED}, {}),
        pytest.param(6, {}, {"StorageClass": REDUCED}, marks=pytest.mark.extended),
    ],
    ids=["three, by default", "six, by name"],
)
def test_reduced_objects_survive_each_directory_in_turn(
    tmp_path, pattern, count, environment, named
):
    """For half of the bytes of three copies; uploads go on while a directory is away, and are as safe as they were meant."""
    directories = [tmp_path / f"d{index}" for index in range(count)]
    bodies = {f"k{size}": pattern(size, seed=size) for size in (20, 100 * 1024, MIB, 20 * MIB)}
    with WarmServer(directories, buckets=["loss"], environment=environment, tuned=SOON) as server:
        client = client_of(server)

        def read_all():
            for key, body in bodies.items():
                found = client.get_object(Bucket="loss", Key=key)
                assert found["Body"].read() == body, key
                assert found["StorageClass"] == REDUCED

        for key, body in bodies.items():
            client.put_object(Bucket="loss", Key=key, Body=body, **named)
        parts = [pattern(5 * MIB, seed=1), pattern(9, seed=2)]
        put_parts(client, "parts", parts, **named)
        bodies["parts"] = b"".join(parts)
        stored = sum(path.stat().st_size for path in tmp_path.glob("d*/shards/*/*"))
        assert stored < 1.02 * count / (count - 1) * sum(map(len, bodies.values())) + MIB
        read_all()
        first, second = directories[:2]
        lost = first.rename(tmp_path / "lost")
        wait_until(partial(is_away, server, 1), server.log_path.read_text)
        read_all()
        bodies["meanwhile"] = bodies[f"k{20 * MIB}"][1:]
        client.put_object(Bucket="loss", Key="meanwhile", Body=bodies["meanwhile"], **named)
        wipe(lost)
        lost.rename(first)
        wait_until(partial(is_renewed, server, first), server.log_path.read_text)
        wait_until(lambda: check_store(directories).is_whole, server.log_path.read_text)
        second.rename(tmp_path / "lost")
        wait_until(partial(is_away, server, 1), server.log_path.read_text)
        read_all()
