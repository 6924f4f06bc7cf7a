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
_GONE = ("NoSuchBucket",)
_NOT_LOCKED = (
    "InvalidRequest",
    "MethodNotAllowed",
    "NoSuchObjectLockConfiguration",
    "NoSuchKey",
    "NoSuchVersion",
    *_GONE,
)
_NO_HOLD = b"<LegalHold><Status>OFF</Status></LegalHold>"
_NO_RULES = b"<NotificationConfiguration/>"
_UNTIL = re.compile(r"<RetainUntilDate>(.*?)</RetainUntilDate>")
_IN_THE_WAY = ("BucketNotEmpty", "AccessDenied")


@contextmanager
def lasting_bucket(server: Endpoint, name: str = "") -> Iterator[str]:
    """Create a bucket, by default with a unique name, and delete it and its contents after the block.

    Raises `ValueError` if the bucket already exists.
    """
    with OwnClient(server) as client:
        if name and client.ask(RawCall("HEAD", f"/{name}"), refusals=("",)).status == OK:
            raise ValueError(f"bucket {name!r} already exists")
        name = name or f"test-{uuid.uuid4().hex[:20]}"
        client.ask(RawCall("PUT", f"/{name}"))
    try:
        yield name
    finally:
        if not server.has_ended:
            with OwnClient(server) as client:
                remove_bucket(client, name)


def remove_all_buckets(client: OwnClient) -> None:
    """Delete all buckets and their contents."""
    for name in _BUCKET.findall(client.ask(RawCall("GET", "/")).body.decode()):
        remove_bucket(client, name)


def remove_bucket(client: OwnClient, name: str) -> None:
    """Delete a bucket with all its versions, uploads and snapshots; a missing bucket is not an error."""
    remove = RawCall("DELETE", f"/{name}")
    if client.ask(remove, refusals=(*_IN_THE_WAY, *_GONE)).code not in _IN_THE_WAY:
        return
    # It may keep even its owner from what follows, but not from this.
    client.ask(RawCall("DELETE", f"/{name}", (("policy", ""),)), refusals=_GONE)
    # Changes that wait for a target would keep the bucket.
    client.ask(RawCall("PUT", f"/{name}", (("notification", ""),), body=_NO_RULES), refusals=_GONE)
    client.ask(RawCall("DELETE", f"/{name}", (("replication", ""),)), refusals=_GONE)
    # A warehouse protects its catalog object.
    client.ask(RawCall("DELETE", f"/_/api/v1/warehouses/{name}"), refusals=("", *_GONE))
    tried: set[tuple[str, str]] = set()
    while client.ask(remove, refusals=("BucketNotEmpty", *_GONE)).code == "BucketNotEmpty":
        for key, upload in _listed(client, name, "uploads", _UPLOAD):
            abort = RawCall("DELETE", _path(name, key), (("uploadId", upload),))
            client.ask(abort, refusals=("NoSuchUpload",))
        versions = _listed(client, name, "versions", _VERSION)
        if not versions:  # Snapshots and a restore window can still hold deleted ones.
            _delete_snapshots(client, name)
            body = json.dumps({"bucket": name, "seconds": 0}).encode()
            client.ask(RawCall("PUT", "/_/api/v1/restore-window", body=body))
        for key, version in tried.intersection(versions):
            _delete_locked(client, _path(name, key), version)
        _delete(client, name, versions)
        tried = set(versions)


def _delete_snapshots(client: OwnClient, name: str) -> None:
    listing = RawCall("GET", f"/{name}", headers=(("x-tigris-snapshot", name),))
    for snapshot in _SNAPSHOT.findall(client.ask(listing, refusals=_GONE).body.decode()):
        delete = RawCall("DELETE", f"/{name}", headers=(("x-tigris-snapshot-version", snapshot),))
        client.ask(delete, refusals=("NoSuchSnapshot", *_GONE))


def _path(name: str, key: str) -> str:
    return f"/{name}/{quote(key, safe='/-._~', errors='surrogateescape')}"


def _listed(
    client: OwnClient, name: str, what: str, pattern: re.Pattern[str]
) -> list[tuple[str, str]]:
    query = ((what, ""), ("encoding-type", "url"))
    answer = client.ask(RawCall("GET", f"/{name}", query), refusals=_GONE)
    return [
        (unquote_plus(key, errors="surrogateescape"), number)
        for key, number in pattern.findall(answer.body.decode())
    ]


def _delete(client: OwnClient, name: str, versions: list[tuple[str, str]]) -> None:
    """Delete versions in one request; those whose keys no document can hold, one by one."""
    wanted = ""
    for key, version in versions:
        if key.isprintable():
            wanted += f"<Object><Key>{escape(key, quote=False)}</Key><VersionId>{version}</VersionId></Object>"
        else:
            delete = RawCall("DELETE", _path(name, key), (("versionId", version),))
            client.ask(delete, refusals=("AccessDenied", *_GONE))
    if wanted:
        body = f"<Delete><Quiet>true</Quiet>{wanted}</Delete>".encode()
        call = RawCall("POST", f"/{name}", (("delete", ""),), (_md5_header(body),), body)
        client.ask(call, refusals=_GONE)


def _delete_locked(client: OwnClient, path: str, version: str) -> None:
    """Remove the legal hold of a version, and delete it. Under compliance retention, date the request at the end of that period.

    Only a test server takes its time from a request of this client.
    """
    target = ("versionId", version)
    hold = RawCall("PUT", path, (("legal-hold", ""), target), (_md5_header(_NO_HOLD),), _NO_HOLD)
    if client.ask(hold, refusals=_NOT_LOCKED).status != OK:
        return  # The version is not locked: another client has written it again.
    retention = client.ask(RawCall("GET", path, (("retention", ""), target)), refusals=_NOT_LOCKED)
    at = None
    if b"COMPLIANCE" in retention.body and (found := _UNTIL.search(retention.body.decode())):
        at = datetime.fromisoformat(found[1])
        at += timedelta(microseconds=-at.microsecond % 1_000_000)
    bypass = (("x-amz-bypass-governance-retention", "true"),)
    client.ask(RawCall("DELETE", path, (target,), bypass), refusals=_GONE, at=at)


def _md5_header(body: bytes) -> tuple[str, str]:
    digest = hashlib.md5(body, usedforsecurity=False).digest()
    return "content-md5", base64.b64encode(digest).decode()
