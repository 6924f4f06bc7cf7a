"""Copies, renames and restores by hard links, through boto3 against a node in this process."""

from __future__ import annotations

import errno
import json
import zlib
from base64 import b64encode
from datetime import UTC, datetime
from hashlib import md5
from itertools import count
from random import Random

import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner
from msgspec.structs import replace

from objstore.cli.main import cli
from objstore.jobs.job import JobState
from objstore.model.instant import Instant
from objstore.model.objects import Misplaced
from objstore.operating_system.clock import SystemClock
from objstore.replication.linking import link_extents
from objstore.storage.system_calls import System
from tests.http.conftest import open_web
from tests.http.test_space_on_disk import parts_of
from tests.kit.clients.in_process import InProcess, in_process
from tests.kit.machines.corruptions import flip, shard_files
from tests.kit.machines.files import read_if_present, stat_present
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

BODY = Random(1).randbytes(600_000)
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
SOURCE_CUSTOMER = {f"CopySource{name}": value for name, value in CUSTOMER.items()}
S3_KEY, KMS_KEY = {"ServerSideEncryption": "AES256"}, {"ServerSideEncryption": "aws:kms"}
PAST, FUTURE = (datetime(year, 1, 1, tzinfo=UTC) for year in (2020, 2200))
NAMES = (f"bucket{number}" for number in count())


class Bucket:
    """A new bucket. Its attributes are the operations of boto3, which take the key first."""

    def __init__(self, node, directories, **options):
        self.node, self.directories, self.name = node, directories, next(NAMES)
        node.s3.create_bucket(Bucket=self.name, **options)

    def __getattr__(self, operation):
        def call(key=None, **arguments):
            named = {} if key is None else {"Key": key}
            return getattr(self.node.s3, operation)(Bucket=self.name, **named, **arguments)

        return call

    def copy(self, key, source, **arguments):
        return self.copy_object(key, CopySource=f"{self.name}/{source}", **arguments)

    def read(self, key, **arguments):
        return self.get_object(key, ChecksumMode="ENABLED", **arguments)["Body"].read()

    def names(self):
        return [one["Key"] for one in self.list_objects_v2().get("Contents", ())]

    def upload(self, key, parts, **options):
        upload, listed = self.create_multipart_upload(key, **options)["UploadId"], []
        for number, part in enumerate(parts, 1):
            operation = self.upload_part if "Body" in part else self.upload_part_copy
            found = operation(key, UploadId=upload, PartNumber=number, **part)
            found = found.get("CopyPartResult", found)
            names = ("ETag", *(["ChecksumCRC32"] if "ChecksumAlgorithm" in options else []))
            listed.append({"PartNumber": number} | {name: found[name] for name in names})
        return self.complete_multipart_upload(
            key, UploadId=upload, MultipartUpload={"Parts": listed}
        )

    def inodes(self):
        return {one.st_ino for one in stat_present(shard_files(self.directories)).values()}

    def collect_garbage(self):
        async def work():
            node = self.node.web.node
            job = next(job for job in node.jobs if job.name == "garbage-collector")
            while await job.work() is JobState.BUSY:
                continue
            for drive in parts_of(self.node.web)[0]:
                await drive.purge_trash(Instant(2**60))

        self.node.portal.call(work)


@pytest.fixture(scope="module")
def store():
    with quick_directory() as base:
        directories = [base / name for name in "abcd"]
        with in_process(open_web(*directories, clock=SystemClock())) as node:
            yield node, directories


@pytest.fixture
def bucket(store, monkeypatch):
    monkeypatch.setattr("objstore.metadata.state_machine.completion.PART_BYTES_MIN", 1)
    monkeypatch.setattr("objstore.service.objects.linked_copies.MERGED_BYTES_MAX", len(BODY))
    bucket = Bucket(*store)
    bucket.collect_garbage()
    return bucket


def run_command(*words):
    result = CliRunner().invoke(cli, [*map(str, words)], standalone_mode=False)
    assert (result.return_value or result.exit_code) == 0, result.output


def code_of(operation, *arguments, **named):
    with pytest.raises(ClientError) as caught:
        operation(*arguments, **named)
    return caught.value.response["Error"]["Code"]


@pytest.mark.parametrize(
    ("put", "copy", "is_linked"),
    [
        ({}, {}, True),
        ({}, {"StorageClass": "STANDARD_IA", "MetadataDirective": "REPLACE"}, True),
        (S3_KEY, S3_KEY, True),
        (KMS_KEY, KMS_KEY | {"SSEKMSEncryptionContext": b64encode(b'{"a":"b"}').decode()}, True),
        (CUSTOMER, CUSTOMER | SOURCE_CUSTOMER, True),
        (CUSTOMER, CUSTOMER | SOURCE_CUSTOMER | {"SSECustomerKey": "n" * 32}, False),
        ({}, S3_KEY, False),
        (S3_KEY, {}, False),
        (S3_KEY, KMS_KEY, False),
        ({}, {"StorageClass": "REDUCED_REDUNDANCY"}, False),
        ({}, {"ChecksumAlgorithm": "SHA256"}, False),
    ],
)
def test_a_copy_is_linked_if_its_stored_bytes_are_the_same_and_outlives_its_source(
    bucket, put, copy, is_linked
):
    bucket.put_object("source", Body=BODY, **put)
    before = bucket.inodes()
    bucket.copy("copy", "source", **copy)
    assert (bucket.inodes() <= before) == is_linked
    bucket.delete_object("source")
    bucket.collect_garbage()
    assert bucket.read("copy", **{name: copy[name] for name in CUSTOMER if name in copy}) == BODY


def test_a_copy_onto_itself_gets_a_new_data_key_unless_it_replaces_the_metadata(bucket):
    bucket.put_object("key", Body=BODY, **S3_KEY)
    before = bucket.inodes()
    bucket.copy("key", "key", MetadataDirective="REPLACE", ContentType="a/b", **S3_KEY)
    assert bucket.inodes() <= before
    bucket.copy("key", "key", **S3_KEY)
    assert not bucket.inodes() <= before
    assert (bucket.read("key"), bucket.head_object("key")["ContentType"]) == (BODY, "a/b")


def test_an_encrypted_object_is_linked_back_from_a_snapshot(bucket):
    bucket.put_object("key", Body=BODY, **S3_KEY)
    before, headers, events = bucket.inodes(), {}, bucket.node.s3.meta.events

    def add_headers(request, **_):
        while headers:
            request.headers.add_header(*headers.popitem())

    events.register("before-sign.s3", add_headers)
    headers["x-tigris-snapshot"] = "true"
    taken = bucket.create_bucket()["ResponseMetadata"]["HTTPHeaders"]
    bucket.delete_object("key")
    headers["x-tigris-snapshot-version"] = taken["x-tigris-snapshot-version"]
    bucket.copy("key", "key", **S3_KEY)
    events.unregister("before-sign.s3", add_headers)
    assert (bucket.read("key"), bucket.inodes() <= before) == (BODY, True)


@pytest.mark.parametrize("encryption", [{}, S3_KEY])
def test_a_large_multipart_copy_keeps_its_parts_and_gets_a_full_checksum(bucket, encryption):
    parts = [BODY, BODY[::-1], b"inline"]
    made = bucket.upload(
        "source", [{"Body": p} for p in parts], ChecksumAlgorithm="CRC32", **encryption
    )
    before = bucket.inodes()
    result = bucket.copy("copy", "source", **encryption)["CopyObjectResult"]
    bucket.rename_object("renamed", RenameSource="copy")
    assert bucket.inodes() <= before
    crc = b64encode(zlib.crc32(b"".join(parts)).to_bytes(4, "big")).decode()
    assert (result["ETag"], result["ChecksumCRC32"]) == (made["ETag"], crc)
    bucket.delete_object("source")
    bucket.collect_garbage()
    assert bucket.read("renamed") == b"".join(parts)
    assert bucket.read("renamed", PartNumber=2) == parts[1]


def test_a_small_multipart_copy_has_the_md5_as_its_etag(bucket):
    bucket.upload("source", [{"Body": BODY}])
    assert bucket.copy("copy", "source")["CopyObjectResult"]["ETag"] == f'"{md5(BODY).hexdigest()}"'


def test_only_whole_parts_are_linked(bucket):
    size, source = len(BODY), {"CopySource": f"{bucket.name}/source"}
    bucket.upload("source", [{"Body": BODY}, {"Body": BODY[::-1]}], ChecksumAlgorithm="CRC32")
    bucket.put_object("whole", Body=BODY, ChecksumAlgorithm="CRC64NVME")
    before = bucket.inodes()
    second = source | {"CopySourceRange": f"bytes={size}-{2 * size - 1}"}
    bucket.upload("twice", [second, second], ChecksumAlgorithm="CRC32")
    bucket.upload("joined", [second, {"CopySource": f"{bucket.name}/whole"}])
    assert bucket.inodes() <= before
    bucket.upload("shifted", [source | {"CopySourceRange": f"bytes=1-{size}"}])
    assert not bucket.inodes() <= before
    expected = [BODY[::-1] * 2, BODY[::-1] + BODY, BODY[1:] + BODY[-1:]]
    assert [bucket.read(key) for key in ("twice", "joined", "shifted")] == expected


def test_a_failed_link_leads_to_a_copy_and_leaves_no_names(bucket, monkeypatch):
    link = System.link

    def limited(self, source, path):
        if path.is_relative_to(bucket.directories[1]):
            raise OSError(errno.EMLINK, "Too many links")
        link(self, source, path)

    before = set(shard_files(bucket.directories))
    bucket.put_object("source", Body=BODY)
    monkeypatch.setattr(System, "link", limited)
    bucket.copy("copy", "source")
    bucket.rename_object("renamed", RenameSource="source")
    bucket.collect_garbage()
    names = set(shard_files(bucket.directories)) - before
    assert len(names) == 8
    assert len({path.stat().st_ino for path in names}) == 3 + 2
    assert bucket.read("copy") == bucket.read("renamed") == BODY


def test_copies_that_cannot_link_at_once_still_share_the_data(bucket, monkeypatch):
    async def unbalanced(*_, **__):
        return False

    before = bucket.inodes()
    bucket.put_object("source", Body=BODY)
    bucket.upload("parts", [{"Body": BODY}] * 2)
    stored = bucket.inodes() - before
    monkeypatch.setattr("objstore.replication.linking.can_link", unbalanced)
    bucket.copy("copy", "source")
    bucket.copy("copied-parts", "parts")
    first = {"CopySource": f"{bucket.name}/parts", "CopySourceRange": f"bytes=0-{len(BODY) - 1}"}
    bucket.upload("joined", [first] * 2)
    bucket.rename_object("renamed", RenameSource="copy")
    assert bucket.inodes() - before == stored
    assert [bucket.read(key) for key in ("renamed", "joined")] == [BODY, BODY * 2]


def test_a_shard_that_was_written_late_is_linked_and_queued_for_repair(bucket):
    bucket.put_object("source", Body=BODY)
    _, catalog, data, ids = parts_of(bucket.node.web)

    async def link():
        record = await bucket.node.web.node.app.s3._handlers["head_bucket"].__self__._registry.find(
            bucket.name
        )
        stored = (await catalog.find(record, b"source")).version.body.extent
        late = replace(stored, misplaced=(Misplaced(0, 1, None),))
        return await link_extents(
            data, [late], lambda: ids.data(SystemClock().now()), is_reduced=False
        )

    before = shard_files(bucket.directories)
    (linked,) = bucket.node.portal.call(link)
    assert linked.misplaced == (Misplaced(0, 1, None),)
    assert len(set(shard_files(bucket.directories)) - set(before)) == 4


def test_the_scrub_repairs_damage_under_every_name(bucket):
    before = set(shard_files(bucket.directories))
    bucket.put_object("source", Body=BODY)
    damaged = min(set(shard_files(bucket.directories)) - before)
    intact = damaged.read_bytes()
    bucket.copy("copy", "source")
    files = stat_present(shard_files(bucket.directories))
    names = [path for path, one in files.items() if one.st_ino == files[damaged].st_ino]
    flip(damaged, 5000)
    web = bucket.node.web
    web.clock = type("Now", (), {"at": property(lambda _: SystemClock().now())})()
    request = json.dumps({"action": "start", "bucket": bucket.name}).encode()
    assert (
        bucket.node.portal.call(web.ask, "POST", "/_/api/v1/scrub", (), (), request).status == 200
    )
    wait_until(lambda: [read_if_present(path) for path in names] == [intact] * 2, "the repair")
    assert names[0].samefile(names[1])


def test_the_trash_counts_only_the_space_that_it_frees(bucket):
    def trashed_bytes():
        async def work():
            await next(j for j in bucket.node.web.node.jobs if j.name == "garbage-collector").work()
            return sum([await drive.trash_bytes() for drive in parts_of(bucket.node.web)[0]])

        return bucket.node.portal.call(work)

    bucket.put_object("source", Body=BODY)
    bucket.copy("copy", "source")
    bucket.delete_object("source")
    assert trashed_bytes() == 0
    bucket.delete_object("copy")
    assert trashed_bytes() == 2 * len(BODY) + 4 * 4096


@pytest.mark.parametrize("source", ["a b+%25", "/a%20b+%25", "{}/a%20b%2B%25", "/{}/a%20b+%25"])
@pytest.mark.parametrize("body", [b"", b"inline", BODY], ids=len)
def test_a_rename_keeps_the_content_and_the_attributes(bucket, source, body):
    attributes = {
        "Metadata": {"a": "b"},
        "StorageClass": "STANDARD_IA",
        "ContentType": "a/b",
    } | KMS_KEY
    etag = bucket.put_object("a b+%", Body=body, Tagging="c=d", **attributes)["ETag"]
    bucket.put_object("new", Body=b"replaced")
    before = bucket.inodes()
    bucket.rename_object("new", RenameSource=source.format(bucket.name))
    assert bucket.inodes() <= before
    bucket.collect_garbage()
    assert (bucket.names(), bucket.read("new")) == (["new"], body)
    assert (attributes | {"ETag": etag, "TagCount": 1}).items() <= bucket.get_object("new").items()


@pytest.mark.parametrize(
    ("key", "arguments", "code"),
    [
        ("taken", {"DestinationIfNoneMatch": "*"}, "PreconditionFailed"),
        ("taken", {"DestinationIfMatch": "other"}, "PreconditionFailed"),
        ("taken", {"DestinationIfUnmodifiedSince": PAST}, "PreconditionFailed"),
        ("free", {"DestinationIfMatch": "*"}, "PreconditionFailed"),
        ("free", {"DestinationIfModifiedSince": PAST}, "PreconditionFailed"),
        ("free", {"SourceIfMatch": "other"}, "PreconditionFailed"),
        ("free", {"SourceIfNoneMatch": "*"}, "PreconditionFailed"),
        ("free", {"SourceIfUnmodifiedSince": PAST}, "PreconditionFailed"),
        ("free", {"RenameSource": "missing"}, "NoSuchKey"),
        ("free", {"RenameSource": "source?versionId=null"}, "InvalidArgument"),
        ("free", {"RenameSource": "%ff"}, "InvalidArgument"),
        ("free", {"RenameSource": "k" * 1025}, "KeyTooLongError"),
        ("free", {"ClientToken": "t" * 65}, "InvalidArgument"),
        ("source", {}, "InvalidRequest"),
    ],
)
def test_a_rejected_rename_changes_nothing(bucket, key, arguments, code):
    for name in ("source", "taken"):
        bucket.put_object(name, Body=name)
    assert code_of(bucket.rename_object, key, **{"RenameSource": "source"} | arguments) == code
    assert [bucket.read(name) for name in bucket.names()] == [b"source", b"taken"]


def test_a_rename_with_conditions_that_hold(bucket):
    etags = [bucket.put_object(name, Body=name)["ETag"] for name in ("source", "taken")]
    conditions = {"SourceIfModifiedSince": PAST, "DestinationIfUnmodifiedSince": FUTURE}
    bucket.rename_object(
        "taken",
        RenameSource="source",
        SourceIfMatch=etags[0],
        DestinationIfMatch=etags[1],
        **conditions,
    )
    assert [bucket.read(name) for name in bucket.names()] == [b"source"]


@pytest.mark.parametrize("pattern", ["{}/key", "/key"])
def test_an_ambiguous_source_is_rejected(bucket, pattern):
    inner = pattern.format(bucket.name)
    for name in ("key", inner):
        bucket.put_object(name, Body=name)
    assert code_of(bucket.rename_object, "new", RenameSource=inner) == "InvalidArgument"
    bucket.rename_object("new", RenameSource=f"/{bucket.name}/{inner}")
    assert bucket.read("new") == inner.encode()


def test_policies_see_the_encryption_that_a_rename_keeps(bucket):
    bucket.put_object("plain", Body=b"x")
    bucket.put_object("source", Body=b"x", **CUSTOMER)
    condition = {"Null": {"s3:x-amz-server-side-encryption-customer-algorithm": "true"}}
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Condition": condition}
    denial["Resource"] = f"arn:aws:s3:::{bucket.name}/*"
    bucket.put_bucket_policy(Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    for _ in range(2):
        bucket.rename_object("new", RenameSource="source", ClientToken="token")
    assert code_of(bucket.rename_object, "new", RenameSource="plain") == "AccessDenied"
    assert bucket.names() == ["new", "plain"]


def test_a_retry_with_the_same_token_does_nothing(bucket):
    request = {"RenameSource": "source", "ClientToken": "token"}
    bucket.put_object("source", Body=b"first")
    for _ in range(2):
        bucket.rename_object("new", **request)
    bucket.put_object("source", Body=BODY)
    before = shard_files(bucket.directories)
    bucket.rename_object("new", **request)
    assert code_of(bucket.rename_object, "other", **request) == "IdempotencyParameterMismatch"
    assert [bucket.read(name) for name in bucket.names()] == [b"first", BODY]
    assert shard_files(bucket.directories) == before


def test_a_rename_starts_again_if_the_source_changes_before_the_commit(bucket, monkeypatch):
    link, web = System.link, bucket.node.web
    tags = {"TagSet": [{"Key": "changed", "Value": "yes"}]}

    def overtaken(self, source, path):
        monkeypatch.undo()
        InProcess(bucket.node.portal, web).s3.put_object_tagging(
            Bucket=bucket.name, Key="source", Tagging=tags
        )
        link(self, source, path)

    bucket.put_object("source", Body=BODY)
    monkeypatch.setattr(System, "link", overtaken)
    bucket.rename_object("new", RenameSource="source")
    assert bucket.get_object_tagging("new")["TagSet"] == tags["TagSet"]


def test_a_locked_object_is_not_renamed(store):
    bucket = Bucket(*store, ObjectLockEnabledForBucket=True)
    bucket.put_object("source", Body=BODY, ObjectLockLegalHoldStatus="ON")
    assert code_of(bucket.rename_object, "new", RenameSource="source") == "AccessDenied"
    bucket.put_object_legal_hold("source", LegalHold={"Status": "OFF"})
    bucket.rename_object("new", RenameSource="source")
    listing = bucket.list_object_versions()
    assert [one["Key"] for one in listing["Versions"] + listing["DeleteMarkers"]] == [
        "new",
        "source",
        "source",
    ]


def test_the_partitions_tag_has_one_value(store):
    def create(value):
        tags = [{"Key": "objstore:partitions", "Value": value}]
        return Bucket(*store, CreateBucketConfiguration={"Tags": tags})

    assert create("1").names() == []
    assert code_of(create, "2") == "InvalidArgument"


def test_an_upgraded_store_links_only_after_its_first_rename(monkeypatch):
    async def unmarked(_control):
        """As in a store that an older release has created."""

    monkeypatch.setattr("objstore.drive_management.directories.mark_new_store", unmarked)
    with quick_directory() as base, in_process(open_web(base / "a", clock=SystemClock())) as node:
        bucket = Bucket(node, [base / "a"])
        bucket.put_object("source", Body=BODY)
        bucket.copy("copy", "source")
        assert len(bucket.inodes()) == 2
        bucket.rename_object("renamed", RenameSource="source")
        bucket.copy("second", "renamed")
        assert len(bucket.inodes()) == 2


def test_a_backup_and_its_restore_keep_shared_data_shared(monkeypatch):
    monkeypatch.setattr("objstore.backup.shards.copying.link", lambda *_: False)  # another disk
    with quick_directory() as base:
        with in_process(open_web(base / "a", clock=SystemClock())) as node:
            bucket = Bucket(node, [base / "a"])
            bucket.put_object("source", Body=BODY)
            for key in ("one", "two"):
                bucket.copy(key, "source")
            bucket.rename_object("three", RenameSource="source")
        run_command("backup", base / "a", "--to", base / "backups")
        (backup,) = (base / "backups").glob("2*")
        run_command("restore", backup, "--to", base / "b")
        run_command("check", base / "b")
        for directory in (backup / "1", base / "b"):
            inodes = [path.stat().st_ino for path in shard_files([directory])]
            assert inodes == inodes[:1] * 3
        with in_process(open_web(base / "b", clock=SystemClock())) as bucket.node:
            assert [bucket.read(key) for key in bucket.names()] == [BODY] * 3
