"""Random S3 requests that leave every kind of version on a MinIO server, and the state that a server then serves."""

from __future__ import annotations

import hashlib
import random
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import product
from typing import Any, Final, TypeVar

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

__all__ = ["CLIENT", "COMPRESSION", "State", "Workload", "differences", "served_state"]

Choice = TypeVar("Choice")
Fields = dict[str, Any]
State = dict[tuple[str, str, str], Fields]
"""Versions and delete markers by bucket, key and version ID."""

CLIENT: Final = Config(
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
    retries={"total_max_attempts": 1},
)
COMPRESSION: Final = {
    "MINIO_COMPRESSION_ENABLE": "on",
    "MINIO_COMPRESSION_ALLOW_ENCRYPTION": "on",
    "MINIO_COMPRESSION_EXTENSIONS": ".txt",
    "MINIO_COMPRESSION_MIME_TYPES": "text/*",
}
"""The variables with which MinIO compresses the workload's text objects."""

_KIB, _MIB = 1 << 10, 1 << 20
_BUCKETS: Final = ("plain", "versioned", "toggled", "locked")
_HIDDEN: Final = ("a/b", "a/b/c")
"""MinIO's listing of a bucket omits these keys while it has the key `a`."""
_KEYS: Final = (
    *("a", *_HIDDEN, "a-b", "a0", "folder/", "folder/file", "folder/inner/", "empty/", "notes.txt"),
    *("a+b %2F?#é&<", " space ", "日本語/😀", ".hidden", "back\\slash", "tab\tand\nline"),
    *("part.1", "x/xl.meta.bkp", "x/.minio.sys/format.json", "/".join(["n" * 200] * 4)),
    "x/0b8f1c52-7a3e-4d1b-9c55-3f2e6a7d8b90/part.1",
)
_ENCRYPTIONS: Final[Sequence[Fields]] = (
    *({}, {}, {}, {"ServerSideEncryption": "AES256"}),
    {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "test"},
    {
        "ServerSideEncryption": "aws:kms",
        "SSEKMSKeyId": "test",
        "SSEKMSEncryptionContext": "eyJ6IjoiPMOpJj4iLCJhIjoiYiJ9",  # {"z":"<é&>","a":"b"}
    },
)
_HEADERS: Final[Sequence[Fields]] = (
    {},
    {"Metadata": {"color": "red", "Mixed-Case": "a, b=c; d", "long": "v" * 900}},
    {"CacheControl": "max-age=60", "ContentDisposition": 'attachment; filename="a b"'},
    {"ContentLanguage": "de", "ContentEncoding": "br", "Expires": datetime(2080, 1, 2, tzinfo=UTC)},
    {"Tagging": "a=b%20c%2B&empty="},
)
_ALGORITHMS: Final = ("CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256")
_CHECKSUMS: Final = tuple(f"Checksum{name}" for name in _ALGORITHMS)
_FIELDS: Final = (
    *("ETag", "ContentLength", "ContentType", "ContentEncoding", "ContentLanguage", "CacheControl"),
    *("ContentDisposition", "ExpiresString", "ObjectLockMode", "ObjectLockRetainUntilDate"),
)


class Workload:
    """Creates buckets and changes them at random.

    `data_shards` determines the sizes up to which MinIO inlines objects. `reduced` permits REDUCED_REDUNDANCY.
    """

    def __init__(self, s3: Any, rng: random.Random, data_shards: int, *, reduced: bool) -> None:
        self._s3, self._rng, self._reduced = s3, rng, reduced
        inline = (16 * _KIB * data_shards, 128 * _KIB * data_shards)
        self._sizes = (0, 1, 100, 4 * _KIB, 30_000, 64 * _KIB, *inline, _MIB, 2 * _MIB)
        self.versioning_states = ["Enabled", "Suspended"]
        self.smallest_part = 0
        self._decks: dict[str, list[Any]] = {}
        self._corrupt: dict[tuple[str, str, str], str] = {}
        self._written: list[Fields] = []
        self._retain_until = datetime(2090, 1, 1, tzinfo=UTC)
        for operation in ("PutObjectRetention", "PutObjectLegalHold"):
            s3.meta.events.register(f"before-call.s3.{operation}", _add_content_md5)
        for bucket in _BUCKETS:
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
            for key in ("a/b", "a"):
                self._put({"Bucket": bucket, "Key": key})
        s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})

    def run(self, steps: int) -> None:
        """Perform operations. MinIO rejects some, such as the copy of a deleted version or a checksum that it does not know."""
        operations: list[Callable[[], object]] = [
            *[lambda: self._put(self._target())] * 7,
            *(self._multipart, self._multipart, self._copy, self._copy, self._copy_onto_itself),
            *(self._delete, self._delete, self._delete_version, self._tag, self._lock),
            self._toggle_versioning,
        ]
        rejected = Counter[str]()
        for _ in range(steps):
            operation = self._draw("operation", operations)
            try:
                operation()
            except ClientError as error:
                rejected[f"{error.operation_name}: {error.response['Error']['Code']}"] += 1
        assert rejected.total() < steps / 2, rejected

    def state(self) -> State:
        """Return what MinIO serves, including the hidden keys."""
        state = served_state(self._s3)
        for bucket, key in product(_BUCKETS, _HIDDEN):
            target = {"Bucket": bucket, "Key": key}
            written = [one for one in self._written if one | target == one]
            for version_id in {one.get("VersionId", "null") for one in written}:
                name = bucket, key, version_id
                status = _probe(self._s3, **target, VersionId=version_id)[0]
                if name not in state and status != 404:
                    state[name] = {"is_marker": True} if status == 405 else _read(self._s3, *name)
                    state[name]["is_latest"] = _probe(self._s3, **target)[1] == version_id
        # A corrupt copy that MinIO did not delete must be imported with the body of its original.
        for name in self._corrupt.keys() & state.keys():
            state[name]["body"] = self._corrupt[name]
        return state

    def _draw(self, subject: str, choices: Sequence[Choice]) -> Choice:
        """Choose without replacement, so that a short run also has every choice."""
        if not self._decks.get(subject):
            self._decks[subject] = self._rng.sample(choices, len(choices))
        choice: Choice = self._decks[subject].pop()
        return choice

    def _target(self, *, with_data: bool = False) -> Fields:
        target = {"Bucket": self._draw("bucket", _BUCKETS)}
        if self._rng.random() < 0.4:
            target["Key"] = self._version(target["Bucket"])["Key"]
        else:
            target["Key"] = self._draw("key", _KEYS)
        if with_data and target["Key"].endswith("/"):
            target["Key"] += "file"
        return target

    def _version(self, bucket: str = "") -> Fields:
        return self._rng.choice([one for one in self._written if bucket in ("", one["Bucket"])])

    def _record(self, target: Fields, response: Fields) -> None:
        version = {"VersionId": response["VersionId"]} if "VersionId" in response else {}
        self._written.append(target | version)

    def _size(self) -> int:
        size = self._draw("size", self._sizes)
        return size and size + self._rng.choice((-1, 0, 1))

    def _body(self, size: int) -> bytes:
        """Return random bytes, or bytes with short and long repetitions."""
        rng = self._rng
        if rng.random() < 0.3:
            return rng.randbytes(size)
        words = [rng.randbytes(rng.choice((3, 9, 70, 900))) for _ in range(50)]
        body = bytearray()
        while len(body) < size:
            body += rng.choice(words) * rng.choice((1, 1, 1, 1, 2, 90))
        return bytes(body[:size])

    def _attributes(self) -> Fields:
        fields = self._draw("headers", _HEADERS) | self._draw("encryption", _ENCRYPTIONS)
        if kind := self._draw("type", ("", "image/png", "text/plain", "text/csv; charset=utf-8")):
            fields["ContentType"] = kind
        if self._reduced and self._rng.random() < 0.2:
            fields["StorageClass"] = "REDUCED_REDUNDANCY"
        return fields

    def _put(self, target: Fields) -> None:
        body = b"" if target["Key"].endswith("/") else self._body(self._size())
        fields = self._attributes()
        if target["Bucket"] == "locked":
            fields["ContentMD5"] = _md5(body)
            if mode := self._draw("mode", ("", "GOVERNANCE", "COMPLIANCE")):
                fields |= {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": self._retain_until}
            if hold := self._draw("hold", ("", "", "ON", "OFF")):
                fields["ObjectLockLegalHoldStatus"] = hold
        if algorithm := self._draw("checksum", ("", "", "", *_ALGORITHMS)):
            fields["ChecksumAlgorithm"] = algorithm
        self._record(target, self._s3.put_object(**target, **fields, Body=body))

    def _multipart(self) -> None:
        s3, target = self._s3, self._target(with_data=True)
        shape = self._draw("shape", ("one", "two", "gaps", "empty end", "copied", "unfinished"))
        fields, checksum = self._attributes(), {}
        if shape != "copied" and (algorithm := self._draw("part checksum", ("", *_ALGORITHMS))):
            checksum = {"ChecksumAlgorithm": algorithm}
            if algorithm == "CRC64NVME" or ("CRC" in algorithm and self._rng.random() < 0.5):
                fields["ChecksumType"] = "FULL_OBJECT"
        created = s3.create_multipart_upload(**target, **fields, **checksum)
        upload, parts = target | {"UploadId": created["UploadId"]}, []
        numbers = {"one": [1], "unfinished": [1], "gaps": [2, 10, 10_000]}.get(shape, [1, 2])
        for number in numbers:
            part, is_last = {"PartNumber": number}, number == numbers[-1]
            if is_last and shape == "copied":
                source = self._version()
                if s3.head_object(**source)["ContentLength"] < self.smallest_part:
                    return
                copied = s3.upload_part_copy(**upload, **part, CopySource=source)
                result = copied["CopyPartResult"]
            else:
                size = (0 if shape == "empty end" else self._size()) + (0 if is_last else 5 * _MIB)
                body = self._body(max(size, self.smallest_part))
                result = s3.upload_part(**upload, **part, **checksum, Body=body)
            parts.append(part | _subset(result, ("ETag", *_CHECKSUMS)))
        if shape != "unfinished":
            upload |= _subset(fields, ["ChecksumType"])
            completed = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
            self._record(target, completed)

    def _copy(self) -> None:
        target = self._target(with_data=True)
        directive = self._draw("directive", ("COPY", "REPLACE"))
        fields = {"MetadataDirective": directive, "TaggingDirective": directive}
        fields |= self._attributes()
        source = self._rng.choice([one for one in self._written if one | target != one])
        self._copy_from(source, target, fields)

    def _copy_onto_itself(self) -> None:
        version = self._version(self._rng.choice(("plain", "versioned", "toggled")))
        target = _subset(version, ("Bucket", "Key"))
        fields = self._attributes() | {"MetadataDirective": "REPLACE"}
        self._copy_from(self._rng.choice((version, target)), target, fields)

    def _copy_from(self, source: Fields, target: Fields, fields: Fields) -> None:
        digest = hashlib.sha256(self._s3.get_object(**source)["Body"].read()).hexdigest()
        self._record(target, self._s3.copy_object(**target, **fields, CopySource=source))
        self._delete_if_corrupt(digest)

    def _delete_if_corrupt(self, digest: str) -> None:
        """Delete the last version if MinIO itself cannot serve it, because nothing could be compared with it.

        A copy can get the wrong encryption or compression metadata.
        """
        version = {"VersionId": "null"} | self._written[-1]
        with suppress(BotoCoreError, ClientError, KeyError):  # A response can lack all headers.
            served = _read(self._s3, version["Bucket"], version["Key"], version["VersionId"])
            if served["body"] == digest:
                return
        if version["VersionId"] != "null":
            self._corrupt[version["Bucket"], version["Key"], version["VersionId"]] = digest
        with suppress(ClientError):  # A copy can inherit a legal hold.
            self._s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
        self._s3.delete_object(**version)

    def _delete(self) -> None:
        target = _subset(self._version(), ("Bucket", "Key"))
        self._record(target, self._s3.delete_object(**target))

    def _delete_version(self) -> None:
        version = self._version()
        self._s3.delete_object(**{"VersionId": "null"} | version, BypassGovernanceRetention=True)

    def _tag(self) -> None:
        if self._rng.random() < 0.2:
            self._s3.delete_object_tagging(**self._version())
        else:
            tags = [{"Key": "a b/c", "Value": f"+:{self._rng.random()}"}]
            self._s3.put_object_tagging(**self._version(), Tagging={"TagSet": tags})

    def _lock(self) -> None:
        version = self._version("locked")
        change = self._draw("lock", ("ON", "OFF", "GOVERNANCE", "COMPLIANCE", ""))
        if change in ("ON", "OFF"):
            self._s3.put_object_legal_hold(**version, LegalHold={"Status": change})
            return
        self._retain_until += timedelta(days=1)
        lock = {"Mode": change, "RetainUntilDate": self._retain_until} if change else {}
        self._s3.put_object_retention(**version, Retention=lock, BypassGovernanceRetention=True)

    def _toggle_versioning(self) -> None:
        status = {"Status": self._draw("versioning", self.versioning_states)}
        self._s3.put_bucket_versioning(Bucket="toggled", VersioningConfiguration=status)


def served_state(s3: Any) -> State:
    """Read every listed version of every bucket."""
    state: State = {}
    positions = Counter[object]()
    for bucket in (row["Name"] for row in s3.list_buckets()["Buckets"]):
        for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
            for row in page.get("Versions", []) + page.get("DeleteMarkers", []):
                name = bucket, row["Key"], row["VersionId"]
                positions[sequence := (*name[:2], "Size" in row)] += 1
                state[name] = _read(s3, *name) if "Size" in row else {"is_marker": True}
                state[name] |= {
                    "date": int(row["LastModified"].timestamp()),
                    "is_latest": row["IsLatest"],
                    "position": positions[sequence],
                }
    return state


def _probe(s3: Any, **version: str) -> tuple[int, str]:
    """Return the status and the version ID with which HeadObject responds."""
    try:
        response = s3.head_object(**version)["ResponseMetadata"]
    except ClientError as error:
        response = error.response["ResponseMetadata"]
    return response["HTTPStatusCode"], response["HTTPHeaders"].get("x-amz-version-id") or "null"


def _read(s3: Any, bucket: str, key: str, version_id: str) -> Fields:
    version = {"Bucket": bucket, "Key": key, "VersionId": version_id}
    head = s3.head_object(**version, ChecksumMode="ENABLED")
    if bucket != "locked":  # MinIO's copies can carry a lock into a bucket that has no object lock.
        head = {name: value for name, value in head.items() if not name.startswith("ObjectLock")}
    if key.endswith("/") and len(head["ETag"]) > 96:
        # MinIO does not decrypt the ETag of an encrypted folder object.
        is_kms = head.get("ServerSideEncryption") == "aws:kms"
        head["ETag"] = f'"{head["ETag"][-33:-1] if is_kms else hashlib.md5().hexdigest()}"'
    return _subset(head, (*_FIELDS, *_CHECKSUMS)) | {
        "tags": {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**version)["TagSet"]},
        "metadata": {name.lower(): value for name, value in head["Metadata"].items()},
        "date": int(head["LastModified"].timestamp()),
        "class": head.get("StorageClass", "STANDARD"),
        "is_encrypted": "ServerSideEncryption" in head,
        "is_held": head.get("ObjectLockLegalHoldStatus") == "ON",
        "body": hashlib.sha256(s3.get_object(**version)["Body"].read()).hexdigest(),
    }


def differences(wanted: State, found: State, ignored: Iterable[str] = ()) -> list[str]:
    """Describe how a copy differs from the original. It may add a checksum, and what only a listing shows."""
    lines = [f"missing: {name}" for name in wanted.keys() - found.keys()]
    lines += [f"extra: {name}" for name in found.keys() - wanted.keys()]
    for name in wanted.keys() & found.keys():
        old, new = wanted[name], found[name]
        lines += [
            f"{field}: {name}: {new.get(field)!r} instead of {old.get(field)!r}"
            for field in (old.keys() | (new.keys() - {*_CHECKSUMS, "position", "date"}))
            - set(ignored)
            if old.get(field) != new.get(field)
        ]
    return sorted(lines)


def _md5(body: bytes) -> str:
    return b64encode(hashlib.md5(body).digest()).decode()


def _add_content_md5(params: Fields, **_: object) -> None:
    """Earlier releases accept no other checksum for a lock."""
    params["headers"]["Content-MD5"] = _md5(params["body"])


def _subset(fields: Fields, names: Iterable[str]) -> Fields:
    return {name: fields[name] for name in names if fields.get(name)}
