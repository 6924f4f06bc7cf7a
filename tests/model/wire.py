"""The translation between the versions of the model and S3's headers and listings."""

from __future__ import annotations

import re
from base64 import b64encode
from typing import NamedTuple

from tests.model.client import Client, Response, md5_text
from tests.model.clock import HOUR, iso_time, parse_time
from tests.model.invariants import READ_BACK, require
from tests.model.reference import Retention, Version

SSE = "x-amz-server-side-encryption"
KMS_KEY_ID = f"{SSE}-aws-kms-key-id"
KMS_KEYS = ("alpha", "beta")
_CUSTOMER_KEY = b"k" * 32
CUSTOMER_HEADERS = {
    f"{SSE}-customer-algorithm": "AES256",
    f"{SSE}-customer-key": b64encode(_CUSTOMER_KEY).decode(),
    f"{SSE}-customer-key-md5": md5_text(_CUSTOMER_KEY),
}
_NOTE = "x-amz-meta-note"
_ENTRY = re.compile(r"<(?:Version|DeleteMarker)>(.*?)</(?:Version|DeleteMarker)>")
_FIELD = re.compile(r"<(\w+)>([^<]*)</")


class Listed(NamedTuple):
    """An entry of ListObjectVersions. A delete marker has no ETag."""

    key: str
    id: str
    modified: str
    etag: str
    storage_class: str


def note_of(body: bytes | None) -> str:
    """Return the user metadata that goes with a content. Two thirds of all objects get enough for a packed catalog record."""
    if not body:
        return ""
    digest = md5_text(body[:200])
    return (digest * 80)[: (0, 700, 1_900)[sum(digest.encode()) % 3]]


def headers_of(version: Version) -> dict[str, str]:
    """Return the headers that ask for the attributes of a version."""
    headers = {_NOTE: note} if (note := note_of(version.body)) else {}
    if version.tag:
        headers["x-amz-tagging"] = f"keep={version.tag}"
    if version.storage_class != "STANDARD":
        headers["x-amz-storage-class"] = version.storage_class
    if version.retention:
        headers["x-amz-object-lock-mode"] = version.retention.mode
        headers["x-amz-object-lock-retain-until-date"] = iso_time(version.retention.until)
    if version.has_hold:
        headers["x-amz-object-lock-legal-hold"] = "ON"
    if version.encryption in KMS_KEYS:
        return headers | {SSE: "aws:kms", KMS_KEY_ID: version.encryption}
    return (
        headers | {"": {}, "AES256": {SSE: "AES256"}, "SSE-C": CUSTOMER_HEADERS}[version.encryption]
    )


def tagging_document(tag: str) -> str:
    tags = f"<Tag><Key>keep</Key><Value>{tag}</Value></Tag>" if tag else ""
    return f"<Tagging><TagSet>{tags}</TagSet></Tagging>"


def list_versions(client: Client, bucket: str) -> list[Listed]:
    response = client.s3("GET", f"/{bucket}", versions="")
    require(response.ok, READ_BACK, f"the listing of {bucket} returns {response}")
    names = ("Key", "VersionId", "LastModified", "ETag", "StorageClass")
    entries = (dict(_FIELD.findall(entry)) for entry in _ENTRY.findall(response.body.decode()))
    return [Listed(*(entry.get(name, "") for name in names)) for entry in entries]


def get_version(client: Client, bucket: str, key: str, version_id: str) -> Response:
    """Send GetObject, and again with the customer key if the version needs it."""
    response = client.s3("GET", f"/{bucket}/{key}", versionId=version_id)
    if response.status == 400:
        return client.s3("GET", f"/{bucket}/{key}", CUSTOMER_HEADERS, versionId=version_id)
    return response


def read_version(client: Client, bucket: str, listed: Listed) -> Version:
    modified = parse_time(listed.modified)
    if not listed.etag:
        return Version(listed.key, id=listed.id, modified=modified)
    response = get_version(client, bucket, listed.key, listed.id)
    require(response.ok, READ_BACK, f"{listed} is listed, but reading it returns {response}")
    headers, tag, retention = response.headers, "", None
    require(
        headers.get(_NOTE, "") == note_of(response.body),
        READ_BACK,
        f"{listed} has other user metadata",
    )
    if "x-amz-tagging-count" in headers:
        tags = client.s3("GET", f"/{bucket}/{listed.key}", tagging="", versionId=listed.id)
        tag = tags.element("Value")
    if mode := headers.get("x-amz-object-lock-mode"):
        until = parse_time(headers["x-amz-object-lock-retain-until-date"])
        retention = Retention(mode, until - until % HOUR)
    encryption = re.split("[:/]", headers.get(KMS_KEY_ID) or headers.get(SSE, ""))[-1]
    return Version(
        listed.key,
        response.body,
        listed.id,
        tag,
        listed.storage_class,
        "SSE-C" if f"{SSE}-customer-algorithm" in headers else encryption,
        retention,
        has_hold=headers.get("x-amz-object-lock-legal-hold") == "ON",
        modified=modified,
    )


def read_bucket(client: Client, bucket: str) -> list[Version]:
    return [read_version(client, bucket, listed) for listed in list_versions(client, bucket)]
