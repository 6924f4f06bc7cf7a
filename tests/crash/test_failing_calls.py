"""The n-th call fails: whatever the disk says no to, nobody is told that something is stored which is not.

A library that is loaded before the C library makes one call fail that changes a file of the store: the first of an operation,
then another one, and so on until the operation makes no more. Each of them, with all errors and ways to keep a store:

    OBJSTORE_CALLS=all .venv/bin/python -m pytest tests/crash/test_failing_calls.py
"""

from __future__ import annotations

import errno
import mmap
import os
import struct
import subprocess
import time
from pathlib import Path

import pytest
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    ConnectTimeoutError,
    ReadTimeoutError,
)

from tests.kit.machines.warm_server import WarmServer
from tests.needs import require

BUCKET = "calls"
SOURCE = Path(__file__).with_name("failing_calls.c")
KILLED = -1
IS_LONG = os.environ.get("OBJSTORE_CALLS") == "all"
ERRORS = (
    {"EIO": errno.EIO, "ENOSPC": errno.ENOSPC, "EDQUOT": errno.EDQUOT, "EROFS": errno.EROFS}
    | {"EMFILE": errno.EMFILE, "killed": KILLED}
    if IS_LONG
    else {"EIO": errno.EIO}
)
EVERY = 1 if IS_LONG else 5
"""Of the calls; nearly each costs a new start."""
ANSWER_S = 30
"""Longer than that nobody waits for a no."""
SMALL, LARGE = b"small", b"large" * 60_000

pytestmark = [pytest.mark.system(long=True), pytest.mark.timeout(7200 if IS_LONG else 600)]


class Calls:
    """The page that the library and this test share."""

    def __init__(self, path):
        path.write_bytes(bytes(mmap.PAGESIZE))
        with path.open("r+b") as file:
            self._page = mmap.mmap(file.fileno(), mmap.PAGESIZE)

    def fail(self, number, error):
        struct.pack_into("<3q", self._page, 0, 0, number, error)

    def count(self):
        """Return how many there were since `fail`; none fails any more."""
        (count,) = struct.unpack_from("<q", self._page)
        struct.pack_into("<3q", self._page, 0, 0, 0, 0)
        return count


@pytest.fixture(scope="session")
def library(tmp_path_factory):
    """The library, compiled."""
    require("cc")
    path = tmp_path_factory.mktemp("calls") / "failing_calls.so"
    command = ["cc", "-O1", "-shared", "-fPIC", "-o", str(path), str(SOURCE), "-ldl"]
    subprocess.run(command, check=True)
    return path


def put(client, key):
    client.put_object(Bucket=BUCKET, Key=key, Body=SMALL)


def put_large(client, key):
    client.put_object(Bucket=BUCKET, Key=key, Body=LARGE)


def copy(client, key):
    client.copy_object(Bucket=BUCKET, Key=key, CopySource={"Bucket": BUCKET, "Key": "source"})


def delete(client, key):
    client.delete_object(Bucket=BUCKET, Key=key)


def upload(client, key):
    place = {"Bucket": BUCKET, "Key": key}
    place["UploadId"] = client.create_multipart_upload(**place)["UploadId"]
    part = client.upload_part(**place, PartNumber=1, Body=LARGE)
    parts = [{"PartNumber": 1, "ETag": part["ETag"]}]
    client.complete_multipart_upload(**place, MultipartUpload={"Parts": parts})


OPERATIONS = {
    put: (None, SMALL),
    put_large: (SMALL, LARGE),
    copy: (None, LARGE),
    upload: (SMALL, LARGE),
    delete: (LARGE, None),
}
"""What a key holds before and after."""


class Store:
    """A server whose calls fail, and what may be read in it."""

    def __init__(self, server, calls):
        self.server, self.calls = server, calls
        self.connect()
        put_large(self.client, "source")
        self.states = {"source": [LARGE]}
        """For each key what reading may find; None for nothing."""

    def connect(self):
        config = Config(retries={"max_attempts": 0}, connect_timeout=5, read_timeout=ANSWER_S)
        self.client = self.server.client(config=config)

    def try_each_call(self, operation, error):
        """Do an operation until none of its calls is left to fail; return how many there may be.

        Whatever ends with its first failure makes no more calls: so each number is tried until one is not reached.
        """
        before, after = OPERATIONS[operation]
        number, is_reached = 1, True
        while is_reached:
            key = f"{operation.__name__}-{error}-{number:03d}"
            if before is not None:
                self.prepare(key, before)
            self.calls.fail(number, error)
            try:
                operation(self.client, key)
                self.states[key] = [after]
            except ClientError as refusal:
                if refusal.response["ResponseMetadata"]["HTTPStatusCode"] < 500:
                    raise
                self.states[key] = [before, after]
            except (ReadTimeoutError, ConnectTimeoutError):
                raise
            except (BotoCoreError, OSError):
                self.states[key] = [before, after]
            is_reached = self.calls.count() >= number
            self.look(f"{operation.__name__}, call {number}")
            number += EVERY
        return number - 1 - EVERY

    def prepare(self, key, body):
        """Store what an operation changes. Who is told to try again does so: of six directories two may be away by now."""
        deadline = time.monotonic() + ANSWER_S
        while True:
            try:
                self.client.put_object(Bucket=BUCKET, Key=key, Body=body)
            except ClientError as refusal:
                if refusal.response["Error"]["Code"] != "ServiceUnavailable":
                    raise
                if time.monotonic() > deadline:
                    raise
            else:
                return

    def look(self, when):
        """Every acknowledged write is there, and a store that gave up opens again."""
        deadline = time.monotonic() + ANSWER_S
        while not self.answers():
            assert time.monotonic() < deadline, f"{when}: {self.server.log_tail()}"
            if self.server.has_ended or time.monotonic() > deadline - ANSWER_S / 2:
                # Directories that failed are used again after a new start.
                self.server.kill()
                self.server.start()
                self.connect()
        page = self.client.list_objects_v2(Bucket=BUCKET)
        listed = {item["Key"] for item in page["Contents"]}
        for key, allowed in self.states.items():
            found = self.read(key)
            assert found in allowed, f"{when}: {key} is not what was acknowledged"
            assert (key in listed) == (found is not None), f"{when}: LIST and GET disagree"
        # What is settled need not be looked at each time.
        self.states = {"source": [LARGE]}

    def answers(self):
        """Tell whether something can be read and written; else wait a moment."""
        try:
            self.client.put_object(Bucket=BUCKET, Key="source", Body=LARGE)
            return self.read("source") == LARGE
        except (BotoCoreError, ClientError, OSError):
            time.sleep(0.1)
            return False

    def read(self, key):
        try:
            return self.client.get_object(Bucket=BUCKET, Key=key)["Body"].read()
        except self.client.exceptions.NoSuchKey:
            return None


@pytest.mark.parametrize("count", [1, 2, 3, 6] if IS_LONG else [1])
@pytest.mark.parametrize("error", ERRORS)
def test_no_failing_call_makes_a_lie(tmp_path, library, count, error):
    """Nor does one leave a store that does not open, or a client without an answer."""
    directories = [tmp_path / "store" / name for name in "abcdef"[:count]]
    calls = Calls(tmp_path / "control")
    environment = {
        "CALLS_BELOW": str(tmp_path / "store"),
        "CALLS_CONTROL": str(tmp_path / "control"),
    }
    with WarmServer(
        directories, buckets=[BUCKET], environment=environment, preload=library
    ) as server:
        store = Store(server, calls)
        found = {o.__name__: store.try_each_call(o, ERRORS[error]) for o in OPERATIONS}
    assert all(found.values()), f"calls that failed: {found}"
