"""Temporary buckets on a test server that last for a `with` block. No SDK is needed."""

from __future__ import annotations

import base64
import hashlib
import json
import re
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from html import escape
from http.client import OK
from urllib.parse import quote, unquote_plus

from objstore.testing.endpoint import Endpoint
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall

__all__ = ["lasting_bucket", "remove_all_buckets", "remove_bucket"]

_VERSION = re.compile(
    r"<(?:Version|DeleteMarker)>.*?<Key>(.*?)</Key>.*?<VersionId>(.*?)</VersionId>", re.DOTALL
)
_UPLOAD = re.compile(r"<Upload>.*?<Key>(.*?)</Key>.*?<UploadId>(.*?)</UploadId>", re.DOTALL)
_BUCKET = re.compile(r"<Bucket>.*?<Name>(.*?)</Name>", re.DOTALL)
_SNAPSHOT = re.compile(r"<Bucket><Name>([0-9]+)")
_NO_BUCKET = ("NoSuchBucket",)
"""The error code for a bucket that is already deleted, which is no failure of a cleanup."""
_NOT_LOCKED = (
    "InvalidRequest",
    "MethodNotAllowed",
    "NoSuchObjectLockConfiguration",
    "NoSuchKey",
    "NoSuchVersion",
    *_NO_BUCKET,
)
"""The error codes with which a request about Object Lock fails if the version has no lock or does not exist."""
_NO_HOLD = b"<LegalHold><Status>OFF</Status></LegalHold>"
_NO_NOTIFICATIONS = b"<NotificationConfiguration/>"
_RETAIN_UNTIL = re.compile(r"<RetainUntilDate>(.*?)</RetainUntilDate>")
_REMOVAL_BLOCKED = ("BucketNotEmpty", "AccessDenied")
"""The error codes of DeleteBucket that `remove_bucket` resolves, by deleting the bucket's contents and its policy."""
_NO_CODE = ""
"""The code of an error response without an S3 error document, such as a response to HEAD or from the admin API."""


@contextmanager
def lasting_bucket(server: Endpoint, name: str = "") -> Iterator[str]:
    """Create a bucket, by default with a unique name, and delete it and its contents after the block.

    Raises `ValueError` if the bucket already exists.
    """
    with OwnClient(server) as client:
        if not name:
            name = f"test-{uuid.uuid4().hex[:20]}"
        elif _bucket_exists(client, name):
            raise ValueError(f"bucket {name!r} already exists")
        client.ask(RawCall("PUT", f"/{name}"))
    try:
        yield name
    finally:
        if not server.has_ended:
            with OwnClient(server) as client:
                remove_bucket(client, name)


def _bucket_exists(client: OwnClient, name: str) -> bool:
    response = client.ask(RawCall("HEAD", f"/{name}"), refusals=(_NO_CODE,))
    return response.status == OK


def remove_all_buckets(client: OwnClient) -> None:
    """Delete all buckets and their contents."""
    listing = client.ask(RawCall("GET", "/")).body.decode()
    for name in _BUCKET.findall(listing):
        remove_bucket(client, name)


def remove_bucket(client: OwnClient, name: str) -> None:
    """Delete a bucket with all its versions, uploads and snapshots; a missing bucket is not an error."""
    delete_bucket = RawCall("DELETE", f"/{name}")
    response = client.ask(delete_bucket, refusals=(*_REMOVAL_BLOCKED, *_NO_BUCKET))
    if response.code not in _REMOVAL_BLOCKED:
        return
    _delete_configurations(client, name)
    previous_versions: set[tuple[str, str]] = set()
    while True:
        response = client.ask(delete_bucket, refusals=("BucketNotEmpty", *_NO_BUCKET))
        if response.code != "BucketNotEmpty":
            return
        _abort_uploads(client, name)
        versions = _list_page(client, name, "versions", _VERSION)
        if not versions:  # Snapshots and a restore window can still hold deleted versions.
            _delete_snapshots(client, name)
            _end_restore_window(client, name)
        # A version that survived the previous round is probably protected by Object Lock.
        for key, version_id in previous_versions.intersection(versions):
            _delete_locked(client, _object_path(name, key), version_id)
        _delete_versions(client, name, versions)
        previous_versions = set(versions)


def _delete_configurations(client: OwnClient, bucket: str) -> None:
    """Delete the configurations that could keep a bucket from being emptied and deleted."""
    path = f"/{bucket}"
    # A policy can deny the other requests even to the bucket's owner, but not its own deletion.
    client.ask(RawCall("DELETE", path, query=(("policy", ""),)), refusals=_NO_BUCKET)
    # Changes that wait for a notification or replication target would keep the bucket.
    clear_notifications = RawCall(
        "PUT", path, query=(("notification", ""),), body=_NO_NOTIFICATIONS
    )
    client.ask(clear_notifications, refusals=_NO_BUCKET)
    client.ask(RawCall("DELETE", path, query=(("replication", ""),)), refusals=_NO_BUCKET)
    # A warehouse protects its catalog object.
    delete_warehouse = RawCall("DELETE", f"/_/api/v1/warehouses/{bucket}")
    client.ask(delete_warehouse, refusals=(_NO_CODE, *_NO_BUCKET))


def _abort_uploads(client: OwnClient, bucket: str) -> None:
    """Abort the multipart uploads on the first page of a bucket's listing."""
    for key, upload_id in _list_page(client, bucket, "uploads", _UPLOAD):
        abort = RawCall("DELETE", _object_path(bucket, key), query=(("uploadId", upload_id),))
        client.ask(abort, refusals=("NoSuchUpload",))


def _end_restore_window(client: OwnClient, bucket: str) -> None:
    """Set the bucket's window for point-in-time restores to zero, so that it retains no deleted versions."""
    body = json.dumps({"bucket": bucket, "seconds": 0}).encode()
    client.ask(RawCall("PUT", "/_/api/v1/restore-window", body=body))


def _delete_snapshots(client: OwnClient, bucket: str) -> None:
    """Delete all snapshots of a bucket. The headers of Tigris's snapshot API turn bucket requests into snapshot requests."""
    list_snapshots = RawCall("GET", f"/{bucket}", headers=(("x-tigris-snapshot", bucket),))
    listing = client.ask(list_snapshots, refusals=_NO_BUCKET).body.decode()
    for snapshot_id in _SNAPSHOT.findall(listing):
        headers = (("x-tigris-snapshot-version", snapshot_id),)
        delete = RawCall("DELETE", f"/{bucket}", headers=headers)
        client.ask(delete, refusals=("NoSuchSnapshot", *_NO_BUCKET))


def _object_path(bucket: str, key: str) -> str:
    """Return the percent-encoded request path of an object. Bytes of the key that are not valid UTF-8 are preserved."""
    return f"/{bucket}/{quote(key, safe='/-._~', errors='surrogateescape')}"


def _list_page(
    client: OwnClient, bucket: str, subresource: str, entry_pattern: re.Pattern[str]
) -> list[tuple[str, str]]:
    """Return the key and the ID of each entry on the first page of a bucket's "versions" or "uploads".

    `entry_pattern` captures both from the XML of one entry. A missing bucket has no entries.
    """
    query = ((subresource, ""), ("encoding-type", "url"))
    response = client.ask(RawCall("GET", f"/{bucket}", query), refusals=_NO_BUCKET)
    return [
        (unquote_plus(key, errors="surrogateescape"), entry_id)
        for key, entry_id in entry_pattern.findall(response.body.decode())
    ]


def _delete_versions(client: OwnClient, bucket: str, versions: list[tuple[str, str]]) -> None:
    """Delete versions, given as key and version ID, with one DeleteObjects request. Locked versions remain.

    XML cannot hold every character, so each key with an unprintable one gets a request of its own.
    """
    entries_xml = ""
    for key, version_id in versions:
        if key.isprintable():
            key_xml = escape(key, quote=False)
            entries_xml += (
                f"<Object><Key>{key_xml}</Key><VersionId>{version_id}</VersionId></Object>"
            )
        else:
            query = (("versionId", version_id),)
            delete = RawCall("DELETE", _object_path(bucket, key), query)
            client.ask(delete, refusals=("AccessDenied", *_NO_BUCKET))
    if entries_xml:
        body = f"<Delete><Quiet>true</Quiet>{entries_xml}</Delete>".encode()
        delete_batch = RawCall(
            "POST", f"/{bucket}", query=(("delete", ""),), headers=(_md5_header(body),), body=body
        )
        client.ask(delete_batch, refusals=_NO_BUCKET)


def _delete_locked(client: OwnClient, path: str, version_id: str) -> None:
    """Delete a version despite Object Lock: remove its legal hold, and bypass its governance retention.

    Compliance retention cannot be bypassed, so the deletion is then dated at the end of the retention period. That works only
    on a test server, which takes the time of the kit's internal requests from their signatures.
    """
    version_parameter = ("versionId", version_id)
    remove_hold = RawCall(
        "PUT",
        path,
        query=(("legal-hold", ""), version_parameter),
        headers=(_md5_header(_NO_HOLD),),
        body=_NO_HOLD,
    )
    if client.ask(remove_hold, refusals=_NOT_LOCKED).status != OK:
        return  # The version is not locked: another client has written it again.
    get_retention = RawCall("GET", path, query=(("retention", ""), version_parameter))
    retention = client.ask(get_retention, refusals=_NOT_LOCKED)
    bypass = ("x-amz-bypass-governance-retention", "true")
    delete = RawCall("DELETE", path, query=(version_parameter,), headers=(bypass,))
    client.ask(delete, refusals=_NO_BUCKET, at=_end_of_compliance_period(retention.body))


def _end_of_compliance_period(retention_xml: bytes) -> datetime | None:
    """Return the end of the period in a GetObjectRetention response, or None if it has no compliance retention.

    The time is rounded up to a whole second, because the date of a signature has no fractions.
    """
    if b"COMPLIANCE" not in retention_xml:
        return None
    match = _RETAIN_UNTIL.search(retention_xml.decode())
    if match is None:
        return None
    end = datetime.fromisoformat(match[1])
    if end.microsecond:
        end = end.replace(microsecond=0) + timedelta(seconds=1)
    return end


def _md5_header(body: bytes) -> tuple[str, str]:
    """Return the name and the value of the Content-MD5 header for a request body."""
    digest = hashlib.md5(body, usedforsecurity=False).digest()
    return "content-md5", base64.b64encode(digest).decode()
