"""Requests with the bucket in the host: understood, or refused where another operation would run."""

from __future__ import annotations

import pytest

from objstore.model.errors import AccessDenied, ObjstoreError
from objstore.s3.request import RawRequest, S3Request
from objstore.s3.routing.hosts import HostNames
from objstore.s3.routing.misdirected import explained, for_browser, missing_bucket
from objstore.s3.routing.resolve import resolve
from objstore.s3.routing.target import parse_target

NAMES = HostNames(own=("localhost",))

SDK_REQUESTS = [
    ("PUT /", (), "CreateBucket"),
    ("HEAD /", (), "HeadBucket"),
    ("GET /?location", (), "GetBucketLocation"),
    ("GET /?list-type=2", (), "ListObjectsV2"),
    ("GET /?max-keys=10&delimiter=/", (), "ListObjects"),
    ("GET /?versions", (), "ListObjectVersions"),
    ("GET /?uploads", (), "ListMultipartUploads"),
    ("GET /?tagging", (), "GetBucketTagging"),
    ("PUT /?versioning", (), "PutBucketVersioning"),
    ("POST /?delete", (), "DeleteObjects"),
    ("DELETE /", (), "DeleteBucket"),
    ("PUT /notes.txt?x-id=PutObject", (), "PutObject"),
    ("PUT /notes.txt", ("x-amz-checksum-crc32",), "PutObject"),
    ("PUT /notes.txt", ("x-amz-meta-by",), "PutObject"),
    ("PUT /notes.txt", ("x-amz-copy-source",), "CopyObject"),
    ("PUT /notes.txt?partNumber=1&uploadId=u", (), "UploadPart"),
    ("GET /notes.txt?x-id=GetObject", (), "GetObject"),
    ("GET /notes.txt", ("x-amz-checksum-mode",), "GetObject"),
    ("GET /notes.txt?versionId=v", (), "GetObject"),
    ("GET /notes.txt?attributes", (), "GetObjectAttributes"),
    ("HEAD /notes.txt", ("x-amz-checksum-mode",), "HeadObject"),
    ("POST /notes.txt?uploads", (), "CreateMultipartUpload"),
    ("POST /notes.txt?uploadId=u", (), "CompleteMultipartUpload"),
    ("GET /notes.txt?uploadId=u", (), "ListParts"),
    ("DELETE /notes.txt?uploadId=u", (), "AbortMultipartUpload"),
    ("DELETE /notes.txt?x-id=DeleteObject", (), "DeleteObject"),
    ("DELETE /notes.txt?versionId=v", (), "DeleteObject"),
]
"""What SDKs send for a bucket in the host name, and what they want."""

PATH_STYLE = [
    ("GET /", (), "ListBuckets"),
    ("GET /?x-id=ListBuckets", (), "ListBuckets"),
    ("PUT /photos", ("content-type", "expect", "content-md5", "x-amz-acl"), "CreateBucket"),
    ("PUT /photos", ("x-amz-bucket-object-lock-enabled",), "CreateBucket"),
    ("HEAD /photos", (), "HeadBucket"),
    ("GET /photos", ("if-none-match",), "ListObjects"),
    ("GET /photos/?prefix=a&marker=b&encoding-type=url", (), "ListObjects"),
    ("GET /photos?list-type=2&fetch-owner=true", (), "ListObjectsV2"),
    ("PUT /photos?tagging", ("x-amz-checksum-crc32",), "PutBucketTagging"),
    ("POST /photos?delete", ("x-amz-sdk-checksum-algorithm",), "DeleteObjects"),
    ("DELETE /photos", (), "DeleteBucket"),
    ("PUT /photos/a.jpg?x-id=PutObject", ("x-amz-meta-by",), "PutObject"),
    ("DELETE /photos/a.jpg?x-id=DeleteObject", (), "DeleteObject"),
]
"""What clients send with the bucket in the path."""


def test_a_proxy_that_looks_like_a_bucket_is_told_the_way_out() -> None:
    """`files.localhost` may be the server itself, and its users find no bucket any more. A `--domain` leaves no doubt."""
    names = HostNames(("store.lan",), ("localhost",))

    def text(host: str) -> str:
        raw = RawRequest("GET", b"/photos/a.jpg", b"", [(b"host", host.encode())], "http")
        return missing_bucket(parse_target(raw, names), names).message

    assert "--domain" in text("files.localhost:9000")
    assert not text("files.store.lan")
    assert not text("store.lan")


def request_of(line: str, headers: tuple[str, ...], host: str) -> S3Request:
    method, _, target = line.partition(" ")
    path, _, query = target.partition("?")
    pairs = [(b"host", host.encode()), *((name.encode(), b"/b/k") for name in headers)]
    raw = RawRequest(method, path.encode(), query.encode(), pairs, "http")
    return parse_target(raw, NAMES)


def operation_of(line: str, headers: tuple[str, ...], host: str) -> str:
    return resolve(request_of(line, headers, host)).name


@pytest.mark.parametrize(("line", "headers", "wanted"), SDK_REQUESTS)
def test_a_bucket_in_the_host_is_understood_or_the_request_refused(
    line: str, headers: tuple[str, ...], wanted: str
) -> None:
    """An upload that makes a bucket, or a delete that removes one, is the worst answer; the refusal says what helps."""
    assert operation_of(line, headers, "photos.localhost:9000") == wanted
    request = request_of(line, headers, "photos.store.lan:9000")
    with pytest.raises(ObjstoreError) as caught:
        resolve(request)
    message = explained(caught.value, request, None).message
    assert "photos.store.lan:9000" in message
    assert "--domain" in message


@pytest.mark.parametrize(
    "host", ["127.0.0.1:9000", "objstore:9000", "store.example.com", "s3.localhost"]
)
@pytest.mark.parametrize(("line", "headers", "wanted"), PATH_STYLE)
def test_path_style_works_behind_any_name(
    line: str, headers: tuple[str, ...], wanted: str, host: str
) -> None:
    """Proxies, containers and clusters give names that nobody tells the server."""
    assert operation_of(line, headers, host) == wanted


def test_an_operation_that_the_client_names_is_the_one_that_runs() -> None:
    """Whatever host a proxy made of it. Deprecated names stand for their successors."""
    with pytest.raises(ObjstoreError, match=r"x-id=PutObject.*CreateBucket"):
        operation_of("PUT /notes.txt?x-id=PutObject", (), "127.0.0.1:9000")
    with pytest.raises(ObjstoreError, match="x-id=CopyObject"):
        operation_of("PUT /photos/a.jpg?x-id=CopyObject", (), "127.0.0.1:9000")
    lifecycle = "PUT /photos?lifecycle&x-id=PutBucketLifecycle"
    assert operation_of(lifecycle, (), "h") == "PutBucketLifecycleConfiguration"
    assert operation_of("HEAD /photos/a.jpg?x-id=GetObject", (), "h") == "HeadObject"
    assert operation_of("OPTIONS /photos/a.jpg?x-id=PutObject", (), "h") == "PreflightRequest"


def test_somebody_who_opens_the_port_of_s3_in_a_browser_is_told_where_the_console_is() -> None:
    """He sees XML with "Access Denied" and takes it for a broken console; visitors of public objects are told nothing."""

    def told(path: str, accept: str, url: str = "http://{host}:9001/") -> str:
        headers = [(b"host", b"nas.local:9000"), (b"accept", accept.encode())]
        raw = RawRequest("GET", path.encode(), b"", headers, "http")
        return for_browser(AccessDenied(), parse_target(raw, NAMES), url).message

    assert "the web console is at http://nas.local:9001/" in told("/", "text/html,*/*")
    assert told("/", "*/*") == told("/box/a.html", "text/html") == told("/", "text/html", "") == ""
