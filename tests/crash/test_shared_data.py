"""Objects that share shard files, under random copies, renames, snapshots, deletions, kills and drive changes.

Garbage collection, the sweep and the trash purge run without pause. Every name and snapshot must read whole, and deleting
everything must return the space. To add a step, write a function that takes the `History`, and give it a weight in `STEPS`.

    OBJSTORE_SEED=1 OBJSTORE_STEPS=2000 .venv/bin/python -m pytest tests/crash/test_shared_data.py
"""

from __future__ import annotations

import json
import os
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.machines.warm_server import WarmServer
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.timeout(0)]

SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
STEPS_COUNT = int(os.environ.get("OBJSTORE_STEPS", "120"))
BUCKET = "shared"
DRIVES_MAX = 5
KEYS = [f"key{number}" for number in range(8)]
SIZES = (100, 150_000, 600_000)
"""Inline, replicated and erasure-coded."""
TUNED = (
    SMALL
    | BUSY_MACHINE
    | {
        "objstore.jobs.cleanup.gc._IDLE_S": 0.1,
        "objstore.jobs.healing.repair._IDLE_S": 0.1,
        "objstore.metadata.state_machine.completion.PART_BYTES_MIN": 1,
        "objstore.service.objects.linked_copies.MERGED_BYTES_MAX": 0,
    }
)
SELECTOR = "x-tigris-snapshot-version"
BUSY = ("--sweep-age-s", "2", "--sweep-every-s", "1", "--trash-retention-s", "0")


class History:
    """A store of four or five drives, and the parts of each object that it must have."""

    def __init__(self, server, rng):
        self.server, self.rng = server, rng
        self.objects: dict[str, list[bytes]] = {}
        self.snapshots: dict[str, dict[str, list[bytes]]] = {}
        self.tokens = map(str, count())
        self.connect()

    def connect(self):
        config = Config(retries={"total_max_attempts": 1})
        self.s3 = boto3.client("s3", **(self.server.client_arguments() | {"config": config}))

    def call(self, operation, key, **arguments):
        """Repeat a request that a busy machine has delayed beyond the sweep's fence. It has stored nothing."""
        while True:
            try:
                return getattr(self.s3, operation)(Bucket=BUCKET, Key=key, **arguments)
            except ClientError as error:
                if error.response["Error"]["Code"] != "OperationAborted":
                    raise

    def pair(self):
        """Return an existing key and another key."""
        if not self.objects:
            put(self)
        source = self.rng.choice(sorted(self.objects))
        return source, self.rng.choice([key for key in KEYS if key != source])

    def upload(self, key, parts):
        """`parts` has the operation and the arguments of each part."""
        upload = self.call("create_multipart_upload", key)["UploadId"]
        listed = []
        for number, (operation, arguments) in enumerate(parts, 1):
            found = self.call(operation, key, UploadId=upload, PartNumber=number, **arguments)
            listed.append(
                {"PartNumber": number, "ETag": found.get("CopyPartResult", found)["ETag"]}
            )
        self.call(
            "complete_multipart_upload", key, UploadId=upload, MultipartUpload={"Parts": listed}
        )

    def stored(self):
        listed = self.s3.list_objects_v2(Bucket=BUCKET).get("Contents", ())
        return {one["Key"]: self.call("get_object", one["Key"])["Body"].read() for one in listed}

    def matches(self, objects):
        return self.stored() == {key: b"".join(parts) for key, parts in objects.items()}

    def files(self):
        return [
            Path(folder, name)
            for root in self.server.directories
            for kind in ("shards", "trash")
            for folder, _, names in os.walk(root / kind)
            for name in names
        ]

    def raw(self, *call, **more):
        with RawClient.of(self.server) as client:
            response = client.send(client.signed(RawCall(*call, **more)))
        assert response.status < 300, response
        return response

    def admin(self, path):
        with RawClient.of(self.server) as client:
            return json.loads(client.send(client.signed(RawCall("GET", f"/_/api/v1/{path}"))).body)

    def in_snapshot(self, snapshot):
        def get(path):
            return self.raw("GET", path, headers=((SELECTOR, snapshot),)).body

        keys = re.findall("<Key>(.*?)<", get(f"/{BUCKET}").decode())
        return {key: get(f"/{BUCKET}/{key}") for key in keys}


def put(history):
    rng = history.rng
    key, parts = (
        rng.choice(KEYS),
        [rng.randbytes(rng.choice(SIZES)) for _ in range(rng.randint(1, 3))],
    )
    if len(parts) == 1:
        history.call("put_object", key, Body=parts[0])
    else:
        history.upload(key, [("upload_part", {"Body": part}) for part in parts])
    history.objects[key] = parts


def copy(history):
    source, key = history.pair()
    key = history.rng.choice((key, key, source))
    history.call("copy_object", key, CopySource=f"{BUCKET}/{source}", MetadataDirective="REPLACE")
    history.objects[key] = history.objects[source]


def copy_parts(history):
    """Copy parts in another order, some of them twice."""
    source, key = history.pair()
    parts, requests = history.objects[source], []
    chosen = history.rng.choices(range(len(parts)), k=2)
    for index in chosen:
        first = sum(map(len, parts[:index]))
        span = f"bytes={first}-{first + len(parts[index]) - 1}"
        requests.append(
            ("upload_part_copy", {"CopySource": f"{BUCKET}/{source}", "CopySourceRange": span})
        )
    history.upload(key, requests)
    history.objects[key] = [parts[index] for index in chosen]


def rename(history):
    source, key = history.pair()
    history.call("rename_object", key, RenameSource=source)
    history.objects[key] = history.objects.pop(source)


def delete(history):
    key, _ = history.pair()
    history.call("delete_object", key)
    del history.objects[key]


def take_snapshot(history):
    response = history.raw("PUT", f"/{BUCKET}", headers=(("x-tigris-snapshot", "true"),))
    history.snapshots[response.headers[SELECTOR]] = history.objects.copy()


def any_snapshot(history):
    if not history.snapshots:
        take_snapshot(history)
    return history.rng.choice([*history.snapshots])


def delete_snapshot(history):
    snapshot = any_snapshot(history)
    history.raw("DELETE", f"/{BUCKET}", headers=((SELECTOR, snapshot),))
    del history.snapshots[snapshot]


def restore_snapshot(history):
    """The restored objects share their files with the snapshot, and the replaced ones stay in the undo snapshot."""
    snapshot = any_snapshot(history)
    body = json.dumps({"bucket": BUCKET, "snapshot": snapshot}).encode()
    path = f"/_/api/v1/restores/{json.loads(history.raw('POST', '/_/api/v1/restores', body=body).body)['id']}"
    run = wait_until(
        lambda: json.loads(history.raw("GET", path, (("bucket", BUCKET),)).body),
        history.server.log_tail,
        accept=lambda run: run["state"] != "running",
    )
    assert (run["state"], run["failures"]) == ("done", [])
    if run["undo_snapshot"]:
        history.snapshots[run["undo_snapshot"]] = history.objects
    history.objects = history.snapshots[snapshot].copy()


def verify(history):
    assert history.matches(history.objects)
    for snapshot, objects in history.snapshots.items():
        assert history.in_snapshot(snapshot) == {
            key: b"".join(parts) for key, parts in objects.items()
        }


def kill_during_rename(history):
    """The rename happens completely or not at all, and a retry with its token succeeds either way."""
    source, key = history.pair()
    arguments = {"RenameSource": source, "ClientToken": next(history.tokens)}
    after = history.objects.copy()
    after[key] = after.pop(source)
    with ThreadPoolExecutor(1) as pool, suppress(BotoCoreError):
        request = pool.submit(history.call, "rename_object", key, **arguments)
        time.sleep(history.rng.uniform(0, 0.01))
        history.server.kill()
        request.result()
        history.objects = after
    history.server.start()
    history.connect()
    assert history.matches(history.objects) or history.matches(after)
    history.call("rename_object", key, **arguments)
    history.objects = after


def replace_drive(history):
    history.server.stop()
    for entry in history.rng.choice(history.server.directories).iterdir():
        (shutil.rmtree if entry.is_dir() else Path.unlink)(entry)
    history.server.start()
    history.connect()
    for step in (copy, rename):
        step(history)

    def is_rebuilt():
        jobs, report = history.admin("activity")["jobs"], history.admin("tolerance")
        is_running = any(job["is_running"] for job in jobs if job["name"] == "rebuild")
        return not (is_running or report["is_lower_bound"]) and report["writes"]["drives"]["count"]

    wait_until(is_rebuilt, history.server.log_tail)
    verify(history)


def add_drive(history):
    """The rebalancer then moves and recodes shared files, while the next steps copy and rename them."""
    server = history.server
    if len(server.directories) < DRIVES_MAX:
        server.stop()
        server.directories = (*server.directories, server.directories[0].with_name("e"))
        server.start()
        history.connect()


STEPS = {
    put: 19,
    copy: 25,
    copy_parts: 10,
    rename: 25,
    delete: 12,
    take_snapshot: 4,
    delete_snapshot: 4,
    restore_snapshot: 2,
    verify: 4,
    kill_during_rename: 2,
    replace_drive: 2,
    add_drive: 1,
}
"""Each step runs exactly this often in every 110."""


def delete_everything(history):
    for key in history.objects:
        history.call("delete_object", key)
    while history.snapshots:
        delete_snapshot(history)


def test_every_name_reads_whole_and_deleting_everything_returns_the_space():
    rng, has_shared = Random(SEED), False
    with quick_directory() as base:
        directories = [base / name for name in "abcd"]
        with WarmServer(directories, buckets=[BUCKET], tuned=TUNED, arguments=BUSY) as server:
            history, deck = History(server, rng), []
            for _ in range(STEPS_COUNT):
                deck = deck or rng.sample([*STEPS], sum(STEPS.values()), counts=STEPS.values())
                deck.pop()(history)
                with suppress(FileNotFoundError):
                    has_shared = has_shared or any(p.stat().st_nlink > 1 for p in history.files())
            verify(history)
            assert has_shared
            delete_everything(history)
            wait_until(history.files, server.log_tail, accept=lambda files: not files)
