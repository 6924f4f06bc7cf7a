"""Temporary buckets on a test server that last for a `with` block. No SDK is needed."""

from __future__ import annotations

import base64
import hashlib
import re
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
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
_GONE = ("NoSuchBucket",)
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
    """Delete a bucket with all versions and uploads in it; a missing bucket is not an error."""
    remove = RawCall("DELETE", f"/{name}")
    if client.ask(remove, refusals=(*_IN_THE_WAY, *_GONE)).code not in _IN_THE_WAY:
        return
    # It may keep even its owner from what follows, but not from this.
    client.ask(RawCall("DELETE", f"/{name}", (("policy", ""),)), refusals=_GONE)
    while client.ask(remove, refusals=("BucketNotEmpty", *_GONE)).code == "BucketNotEmpty":
        for key, upload in _listed(client, name, "uploads", _UPLOAD):
            path = f"/{name}/{quote(key, safe='/-._~', errors='surrogateescape')}"
            client.ask(RawCall("DELETE", path, (("uploadId", upload),)), refusals=("NoSuchUpload",))
        _delete(client, name, _listed(client, name, "versions", _VERSION))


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
            path = f"/{name}/{quote(key, safe='/-._~', errors='surrogateescape')}"
            client.ask(RawCall("DELETE", path, (("versionId", version),)), refusals=_GONE)
    if wanted:
        body = f"<Delete><Quiet>true</Quiet>{wanted}</Delete>".encode()
        digest = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        headers = (("content-md5", digest),)
        client.ask(RawCall("POST", f"/{name}", (("delete", ""),), headers, body), refusals=_GONE)
