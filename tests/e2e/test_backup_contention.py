"""Backups taken while clients overwrite, delete and upload in parts all restore whole.

`OBJSTORE_BACKUPS` is the total number of backups, spread over the layouts; `OBJSTORE_BACKUP_SEED` chooses the requests.
"""

from __future__ import annotations

import hashlib
import os
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.integrity.store_check import check_store
from tests.kit.catalogues.tiny_stores import TinyServer

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]

LAYOUTS = [(1, 1), (3, 2), (1, 2), (3, 1), (5, 1)]
"""Numbers of directories and of workers."""
BACKUPS = int(os.environ.get("OBJSTORE_BACKUPS", "2"))
SEED = int(os.environ.get("OBJSTORE_BACKUP_SEED", "1"))
BUCKETS = ("plain", "versioned")
WRITERS = 6
ONE_TRY = Config(retries={"total_max_attempts": 1})


class Writer:
    """Changes keys that all writers share, and counts its acknowledged requests in an object of its own."""

    def __init__(self, client, number):
        self.client = client
        self.counter = f"counter-{number}"
        self.acknowledged = 0
        self._random = random.Random(f"{SEED}/{number}")
        self._versions = []

    def step(self):
        place = {"Bucket": "plain", "Key": f"key-{self._random.randrange(8)}"}
        kinds = [self._count, self._put, self._put_if_absent, self._delete, self._version]
        self._random.choice([*kinds, self._upload])(place)

    def _body(self, prefix=b""):
        content = prefix + self._random.randbytes(self._random.choice([100, 140_000, 140_000]))
        return content + hashlib.sha256(content).digest()

    def _count(self, _place):
        body = self._body(b"%08d" % (self.acknowledged + 1))
        self.client.put_object(Bucket="plain", Key=self.counter, Body=body)
        self.acknowledged += 1

    def _put(self, place):
        self.client.put_object(**place, Body=self._body())

    def _put_if_absent(self, place):
        try:
            self.client.put_object(**place, Body=self._body(), IfNoneMatch="*")
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] not in {409, 412}:
                raise

    def _delete(self, place):
        self.client.delete_object(**place)

    def _version(self, place):
        place = place | {"Bucket": "versioned"}
        version = self.client.put_object(**place, Body=self._body())["VersionId"]
        self._versions.append(place | {"VersionId": version})
        if len(self._versions) > 2:
            self.client.delete_object(**self._versions.pop(0))

    def _upload(self, place):
        upload = place | {"UploadId": self.client.create_multipart_upload(**place)["UploadId"]}
        for _ in range(self._random.randint(1, 2)):
            etag = self.client.upload_part(**upload, PartNumber=1, Body=self._body())["ETag"]
        if self._random.random() < 0.25:
            self.client.abort_multipart_upload(**upload)
        else:
            parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
            self.client.complete_multipart_upload(**upload, MultipartUpload=parts)


@contextmanager
def writing(writers):
    """Keep the writers busy during the block, which begins when each has completed a few requests."""
    is_over, warm = threading.Event(), threading.Barrier(len(writers) + 1, timeout=60)

    def run(writer):
        for _ in range(3):
            writer.step()
        warm.wait()
        while not is_over.is_set():
            writer.step()

    with ThreadPoolExecutor(len(writers)) as pool:
        running = [pool.submit(run, writer) for writer in writers]
        try:
            warm.wait()
            yield
        finally:
            is_over.set()
            for future in running:
                future.result()


def faults_after_restore(folder, places, acknowledged):
    """Restore a backup, read every version through a server, and return what is wrong."""
    restore_backup(folder, places, as_new=True)
    faults, counted = [], {}
    with TinyServer(places) as server:
        client = server.client(config=ONE_TRY)
        for bucket in BUCKETS:
            for version in client.list_object_versions(Bucket=bucket).get("Versions", []):
                place = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
                try:
                    body = client.get_object(**place)["Body"].read()
                except ClientError as error:
                    faults.append(f"{place}: {error}")
                    continue
                if hashlib.sha256(body[:-32]).digest() != body[-32:]:
                    faults.append(f"{place}: wrong content")
                counted[version["Key"]] = body[:8]
    faults += [
        f"{key}: acknowledged write {count} is missing"
        for key, count in acknowledged.items()
        if int(counted.get(key, 0)) < count
    ]
    return faults + check_store(places).unreadable


@pytest.mark.timeout(120 + 10 * BACKUPS)
@pytest.mark.parametrize(("count", "workers"), LAYOUTS[:BACKUPS])
def test_every_live_backup_restores_whole(tmp_path, count, workers):
    """Each listed version and part can be read, and each write acknowledged before the backup began is in it."""
    rounds = len(range(LAYOUTS.index((count, workers)), BACKUPS, len(LAYOUTS)))
    directories = [tmp_path / f"drive-{number}" for number in range(count)]
    failed = {}
    with TinyServer(directories, buckets=BUCKETS, arguments=["--workers", str(workers)]) as server:
        writers = [Writer(server.client(config=ONE_TRY), number) for number in range(WRITERS)]
        server.client().put_bucket_versioning(
            Bucket="versioned", VersioningConfiguration={"Status": "Enabled"}
        )
        for number in range(rounds):
            with writing(writers):
                acknowledged = {writer.counter: writer.acknowledged for writer in writers}
                made = create_backup(directories, Request(tmp_path / "backups", keep=1))
            places = [tmp_path / f"restored-{directory.name}" for directory in directories]
            faults = faults_after_restore(made.folder, places, acknowledged)
            if faults := [*made.manifest.unreadable, *faults]:
                failed[number] = faults
            for place in places:
                shutil.rmtree(place)
    assert not failed, f"{len(failed)} of {rounds} backups are not whole"
