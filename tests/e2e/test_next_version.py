"""The next format, before there is one: a program that has it meets stores of now, and the one of now meets what it made.

The next version is this one with an invented step for both files of a directory, put in place before anything is imported.
"""

from __future__ import annotations

import boto3
import pytest

from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.plan import decide
from objstore.model.startup import StartupError
from objstore.testing import S3Server
from objstore.testing.server import ServerFailed
from tests.tiers import extended

pytestmark = pytest.mark.system

NEXT_VERSION = """
from msgspec.structs import replace
from objstore.cluster.control import writer as control_file
from objstore.metadata.sqlite import file as catalog_file

def step(connection):
    connection.execute("CREATE TABLE news (a INTEGER) STRICT")

def extension(number):
    return lambda connection: connection.execute(catalog_file._schema(number)).fetchall()

control_file.FORMAT = replace(control_file.FORMAT, version=2, steps={1: step})
newest = catalog_file.FORMAT_VERSION
steps = {number: extension(number + 1) for number in range(1, newest)} | {newest: step}
catalog_file.FORMAT = replace(catalog_file.FORMAT, version=newest + 1, steps=steps)
"""


@pytest.fixture
def next_version(tmp_path):
    """Return the environment of a server that has the next format."""
    (tmp_path / "next").mkdir()
    (tmp_path / "next" / "sitecustomize.py").write_text(NEXT_VERSION)
    return {"PYTHONPATH": str(tmp_path / "next")}


@pytest.mark.parametrize("count", [extended(1), 3])
def test_an_upgrade_and_the_way_back(tmp_path, next_version, count):
    """Everything is there after the upgrade; the version of before says what it met, and opens the copies that were kept."""
    directories = [tmp_path / name for name in "abc"[:count]]
    with S3Server(directories, buckets=["data"]) as server:
        put(server, "before")
    with S3Server(directories, environment=next_version) as server:
        assert get(server, "before")
        put(server, "after")
    with pytest.raises(StartupError, match="control.sqlite was written by a newer version"):
        decide(*discover_directories(directories))
    with pytest.raises(ServerFailed, match="newer version"):
        S3Server(directories).start()
    for directory in directories:
        for name in ("catalog.sqlite", "control.sqlite"):
            for end in ("-wal", "-shm"):
                (directory / f"{name}{end}").unlink(missing_ok=True)
            (directory / f"{name}.format-1").rename(directory / name)
    with S3Server(directories) as server:
        assert get(server, "before")


def put(server, key):
    boto3.client("s3", **server.client_arguments()).put_object(Bucket="data", Key=key, Body=b"x")


def get(server, key):
    client = boto3.client("s3", **server.client_arguments())
    return client.get_object(Bucket="data", Key=key)["Body"].read() == b"x"
