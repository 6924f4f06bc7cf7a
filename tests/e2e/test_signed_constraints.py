"""The holder of a link or form cannot avoid anything that was signed, with or without MinIO's dialect."""

from __future__ import annotations

import base64
import hashlib

import pytest
import urllib3
from botocore.config import Config

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient

GOOD, BAD = b"approved", b"something else"


def digest(name, body=GOOD):
    return base64.b64encode(hashlib.new(name, body).digest()).decode()


@pytest.fixture(scope="module", params=[(), ("--minio-dialect",)], ids=["aws", "minio"])
def store(request):
    with S3Server(arguments=request.param) as server:
        server.client().create_bucket(Bucket="box")
        yield server


def use(store, method, query=(), signed=(), sent=(), body=b""):
    """Sign a link with version 4, and send it with further headers."""
    with RawClient.of(store) as client:
        link = client.presigned(RawCall(method, "/box/k", tuple(query), tuple(signed)))
        return client.send(RawCall(method, link.path, link.query, (*link.headers, *sent), body))


def link_v2(store, operation, **parameters):
    s3 = store.client(config=Config(signature_version="s3"))
    return s3.generate_presigned_url(operation, {"Bucket": "box", "Key": "k", **parameters})


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("Content-MD5", lambda body: digest("md5", body)),
        ("x-amz-checksum-sha256", lambda body: digest("sha256", body)),
        ("Content-Length", lambda body: str(len(body))),
    ],
)
def test_a_link_for_one_file_takes_no_other(store, name, value):
    query = [(name, value(GOOD))]
    assert use(store, "PUT", query, body=GOOD).status == 200
    for sent in ((), [(name, value(BAD))]):
        assert use(store, "PUT", query, sent=sent, body=BAD).status in {400, 403}
    assert use(store, "PUT", [(name, value(b""))], body=BAD).status in {400, 403}
    assert use(store, "GET").body == GOOD


def test_unsigned_headers_do_not_replace_signed_values(store):
    stored = use(
        store,
        "PUT",
        [("Content-Type", "image/png")],
        sent=[("content-type", "text/html")],
        body=GOOD,
    )
    assert use(store, "GET").headers["content-type"] == "image/png"
    assert (
        use(
            store, "PUT", [("If-Match", '"old"')], sent=[("if-match", stored.headers["etag"])]
        ).status
        == 412
    )
    assert (
        use(store, "GET", signed=[("range", "bytes=0-2")], sent=[("if-range", '"old"')]).body
        == GOOD[:3]
    )
    framed, framing = (
        b"1\r\nx\r\n0\r\n\r\n",
        [("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER")],
    )
    assert (
        use(store, "PUT", (), [("content-length", str(len(framed)))], framing, framed).status == 403
    )


@pytest.mark.parametrize(
    "signed", [{"ContentMD5": digest("md5")}, {"ChecksumSHA256": digest("sha256")}]
)
def test_a_version_2_link_applies_its_parameters(store, signed):
    link = link_v2(store, "put_object", ContentType="image/gif", **signed)
    assert [urllib3.request("PUT", link, body=body).status for body in (GOOD, BAD)] == [200, 400]
    assert use(store, "GET").headers["content-type"] == "image/gif"


def test_a_version_2_value_cannot_absorb_the_version_id(store):
    use(store, "PUT", body=GOOD)
    link = link_v2(store, "get_object", ResponseContentLanguage="en", VersionId="null")
    merged = link.replace("versionId=null", "").replace(
        "language=en", "language=en%26versionId%3Dnull"
    )
    assert [urllib3.request("GET", one).status for one in (link, merged)] == [200, 403]


@pytest.mark.parametrize(
    ("fields", "ranges"),
    [
        ({}, [(1, len(GOOD)), (0, 1000)]),
        ({"Content-Length": str(len(GOOD))}, []),
        ({"Content-MD5": digest("md5")}, []),
        ({"x-amz-checksum-sha256": digest("sha256")}, []),
        ({"X-Amz-Content-Sha256": hashlib.sha256(GOOD).hexdigest()}, []),
        ({"If-None-Match": "*"}, []),
    ],
)
def test_a_form_enforces_every_condition(store, fields, ranges):
    use(store, "DELETE")
    conditions = [*filter(None, [fields]), *(["content-length-range", *one] for one in ranges)]
    form = store.client().generate_presigned_post("box", "k", dict(fields), conditions)
    for body in (GOOD, BAD, b""):
        status = urllib3.request(
            "POST", form["url"], fields=form["fields"] | {"file": ("f", body)}
        ).status
        assert status in ({204} if body == GOOD else {400, 412})
    assert use(store, "GET").body == GOOD
