"""Browser uploads at a whole node: forms as boto3 makes them, what they may ask for, and refusals that store nothing."""

from __future__ import annotations

import base64
import hashlib
import json
from functools import cache
from urllib.parse import parse_qs, urlsplit

import boto3
import pytest
from botocore.config import Config

from objstore.testing.raw_client import RawCall

FILE = b"what the page sends"
TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"


def form_of(fields, file=FILE, name="photo.png"):
    """Return the body that a browser makes of fields and a file."""
    parts = [
        f'--x\r\nContent-Disposition: form-data; name="{field}"\r\n\r\n{value}\r\n'
        for field, value in fields.items()
    ]
    head = f'--x\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\nContent-Type: image/png\r\n\r\n'
    return "".join([*parts, head]).encode() + file + b"\r\n--x--\r\n"


@cache
def client_of(version, access_key="root-key", secret="root-secret-0123456789"):
    """Return a client that signs and asks nobody."""
    return boto3.client(
        "s3",
        endpoint_url="http://store.example",
        region_name="us-east-1",
        aws_access_key_id=access_key,
        aws_secret_access_key=secret,
        config=Config(signature_version=version) if version else None,
    )


def signed(key, fields=None, conditions=(), *, by=("s3v4",)):
    """Return the fields that boto3 makes for an upload; each given field gets its condition."""
    fields = fields or {}
    named = [{name: value} for name, value in fields.items()]
    made = client_of(*by).generate_presigned_post(
        "box", key, Fields=dict(fields), Conditions=[*named, *conditions]
    )
    return made["fields"]


async def post(web, fields, file=FILE, *, headers=(), body=None, pieces=None, name="photo.png"):
    body = form_of(fields, file, name) if body is None else body
    kind = ("content-type", "multipart/form-data; boundary=x")
    sent = (("host", "store.example"), kind, ("content-length", str(len(body))), *headers)
    return await web.send(RawCall("POST", "/box", (), sent, body), pieces=pieces)


@pytest.mark.parametrize("version", [None, "s3v4"])
def test_forms_of_boto3_in_both_versions(run, version):
    """boto3 signs forms with version 2 unless it is told otherwise, so both must work (2.1.3, 2.6.3)."""

    async def story(web):
        fields = signed("u/${filename}", by=(version,))
        assert ("x-amz-algorithm" in fields) == (version == "s3v4")
        done = await post(web, fields)
        assert (done.status, done.body) == (204, b"")
        assert done.headers["location"] == "https://s3.example/box/u%2Fphoto.png"
        assert "content-type" not in done.headers
        assert done.headers["x-amz-checksum-type"] == "FULL_OBJECT"
        got = await web.ask("GET", "/box/u/photo.png")
        assert (got.body, got.headers["etag"]) == (FILE, done.headers["etag"])
        assert got.headers["content-type"] == "binary/octet-stream"

    run(story)


def test_a_form_says_what_the_object_carries(run):
    """Metadata, tags, storage class and checksum, each as by PUT (2.6.8); the words of metadata stay as they are (4.6.4)."""

    async def story(web):
        sha256 = base64.b64encode(hashlib.sha256(FILE).digest()).decode()
        fields = {
            "acl": "private",
            "Content-Type": "image/png",
            "Cache-Control": "no-store",
            "x-amz-meta-word": "=?UTF-8?B?YWJj?=",
            "x-amz-storage-class": "STANDARD_IA",
            "x-amz-checksum-sha256": sha256,
            "tagging": TAGS,
        }
        named = [["starts-with", "$x-amz-meta-name", "photo"]]
        done = await post(web, {**signed("k", fields, named), "x-amz-meta-Name": "${filename}"})
        assert (done.status, done.headers["x-amz-checksum-sha256"]) == (204, sha256)
        head = (await web.ask("HEAD", "/box/k")).headers
        shown = {
            "content-type": "image/png",
            "cache-control": "no-store",
            "x-amz-meta-name": "photo.png",
            "x-amz-meta-word": "=?UTF-8?B?YWJj?=",
            "x-amz-storage-class": "STANDARD_IA",
            "x-amz-tagging-count": "1",
        }
        assert shown.items() <= head.items()

    run(story)


def test_a_page_chooses_the_answer(run):
    """A status, a document, or another page; what is none of these is 204 (2.6.9)."""

    async def story(web):
        for wanted, status in (("200", 200), ("201", 201), ("204", 204), ("404", 204)):
            done = await post(web, signed("a/b", {"success_action_status": wanted}))
            assert done.status == status
            assert bool(done.body) == (status == 201)
        document = await post(web, signed("a/b", {"success_action_status": "201"}))
        assert (document.element("Bucket"), document.element("Key")) == ("box", "a/b")
        assert document.element("Location") == document.headers["location"]
        assert b"<PostResponse>" in document.body
        for field in ("success_action_redirect", "redirect"):
            done = await post(web, signed("a/b c", {field: "https://a.example/done?x=1#end"}))
            address = urlsplit(done.headers["location"])
            assert (done.status, address.netloc, address.fragment) == (303, "a.example", "end")
            told = {"x": ["1"], "bucket": ["box"], "key": ["a/b c"], "etag": [done.headers["etag"]]}
            assert parse_qs(address.query) == told
        for address in (
            "/relative",
            "javascript:alert(1)",
            "https://a.example/\r\nx: y",
            "http://[",
        ):
            done = await post(web, signed("k", {"success_action_redirect": address}))
            assert (done.status, "x" in done.headers) == (204, False)

    run(story)


def test_a_large_file_is_streamed_to_the_drives(run):
    """In pieces as they come: what is above the inline limit never is in memory as a whole."""

    async def story(web):
        file = bytes(range(256)) * 4096
        body = form_of(signed("big", {}, [["content-length-range", 1, len(file)]]), file)
        pieces = [body[start : start + 65_000] for start in range(0, len(body), 65_000)]
        done = await post(web, {}, body=body, pieces=pieces)
        assert done.status == 204
        got = await web.ask("GET", "/box/big")
        assert hashlib.sha256(got.body).digest() == hashlib.sha256(file).digest()

    run(story)


def altered(fields, **changes):
    """Return fields with other values; None removes one."""
    merged = fields | {name.replace("_", "-"): value for name, value in changes.items()}
    return {name: value for name, value in merged.items() if value is not None}


REFUSALS = {
    "nobody signed": (lambda: {"key": "k"}, 403, "AccessDenied"),
    "a policy that nobody signed": (lambda: {"key": "k", "policy": signed("k")["policy"]}, 403, "AccessDenied"),
    "no key": (lambda: altered(signed("k"), key=None), 400, "InvalidArgument"),
    "another key": (lambda: altered(signed("k"), key="l"), 403, "AccessDenied"),
    "an extra field": (lambda: {**signed("k"), "Content-Type": "text/html"}, 403, "AccessDenied"),
    "no signature": (lambda: altered(signed("k"), x_amz_signature=None), 400, "InvalidArgument"),
    "half a version 2": (lambda: altered(signed("k", by=(None,)), signature=None), 400, "InvalidArgument"),
    "a wrong secret": (lambda: signed("k", by=("s3v4", "root-key", "x" * 20)), 403, "SignatureDoesNotMatch"),
    "a wrong secret in version 2": (lambda: signed("k", by=(None, "root-key", "x" * 20)), 403, "SignatureDoesNotMatch"),
    "a cut policy": (lambda: altered(signed("k"), policy=signed("k")["policy"][:-2]), 403, "SignatureDoesNotMatch"),
    "an unknown user": (lambda: altered(signed("k", by=(None,)), AWSAccessKeyId="nobody"), 403, "InvalidAccessKeyId"),
    "a bad credential": (lambda: altered(signed("k"), x_amz_credential="root-key/x"), 400, "InvalidArgument"),
    "a bad date": (lambda: altered(signed("k"), x_amz_date="today"), 400, "InvalidArgument"),
    "another algorithm": (lambda: altered(signed("k"), x_amz_algorithm="AWS4-ECDSA-P256-SHA256"), 400, "InvalidArgument"),
    "too large": (lambda: signed("k", {}, [["content-length-range", 0, 5]]), 400, "EntityTooLarge"),
    "too small": (lambda: signed("k", {}, [["content-length-range", 50, 90]]), 400, "EntityTooSmall"),
    "a public object": (lambda: signed("k", {"acl": "public-read"}), 400, "AccessControlListNotSupported"),
    "a class that is none": (lambda: signed("k", {"x-amz-storage-class": "Fake"}), 400, "InvalidStorageClass"),
    "tags that are none": (lambda: signed("k", {"tagging": "not-xml"}), 400, "MalformedXML"),
    "a wrong checksum": (lambda: signed("k", {"x-amz-checksum-crc32": "AAAAAA=="}), 400, "BadDigest"),
    "encryption": (lambda: signed("k", {"x-amz-server-side-encryption": "aws:kms:dsse"}), 501, "NotImplemented"),
}  # fmt: skip


def test_a_refused_form_stores_nothing(run):
    """With the code that S3 has for it (2.6.2 to 2.6.8); the object that was there stays."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"before")
        for label, (fields, status, code) in REFUSALS.items():
            answer = await post(web, fields())
            assert (answer.status, answer.code) == (status, code), label
        assert (await web.ask("GET", "/box/k")).body == b"before"
        assert (await web.ask("GET", "/box")).body.count(b"<Key>") == 1

    run(story)


def test_forms_that_are_none(run):
    """A type without a boundary, a file under another name, a body that was cut off, a signature in a header (2.6.1)."""

    async def story(web):
        fields = signed("k")
        body = form_of(fields)
        renamed = body.replace(b'name="file"', b'name="photo"')
        kind = (("content-type", "multipart/form-data"),)
        ask = web.signed(
            "POST",
            "/box",
            headers=(("content-type", "multipart/form-data; boundary=x"),),
            body=body,
        )
        for answer, status, code in (
            (await web.send(RawCall("POST", "/box", (), (("host", "store.example"), *kind), body)), 400, "MalformedPOSTRequest"),
            (await post(web, {}, body=renamed), 400, "InvalidArgument"),
            (await post(web, {}, body=renamed.replace(FILE, FILE * 2000)), 400, "MaxPostPreDataLengthExceeded"),
            (await post(web, {}, body=body[:-20]), 400, "MalformedPOSTRequest"),
            (await web.send(ask), 400, "InvalidRequest"),
            (await web.send(RawCall("POST", "/box", (), (("host", "store.example"),), body)), 412, "PreconditionFailed"),
        ):  # fmt: skip
            assert (answer.status, answer.code) == (status, code), answer.body
        assert (await web.ask("GET", "/box")).body.count(b"<Key>") == 0

    run(story)


def test_a_users_form_reaches_what_the_user_reaches(run):
    """The signature says who asks; whose bucket it is decides, as for every upload."""

    async def story(web):
        fields = signed("k")
        anns = signed("k", by=("s3v4", "ann-key", "ann-secret-0123"))
        assert (await post(web, anns)).code == "AccessDenied"
        page = ("origin", "https://a.example")
        rules = (
            b"<CORSConfiguration><CORSRule><AllowedOrigin>https://a.example</AllowedOrigin>"
            b"<AllowedMethod>POST</AllowedMethod></CORSRule></CORSConfiguration>"
        )
        assert (await web.ask("PUT", "/box", (("cors", ""),), body=rules)).status == 200
        for sent, status in ((anns, 403), (fields, 204)):
            answer = await post(web, sent, headers=(page,))
            assert answer.status == status
            assert answer.headers["access-control-allow-origin"] == "https://a.example"

    run(story)


def test_policies_decide_about_forms(run):
    """A form is no way around a policy: its signer, its tags and the way it is signed are judged as for every upload (7.4)."""

    async def story(web):
        by_ann = ("s3v4", "ann-key", "ann-secret-0123")

        async def allow(actions, **condition):
            statement = {"Effect": "Allow", "Principal": "*", "Action": actions}
            statement |= {"Resource": "arn:aws:s3:::box/u/*", "Condition": condition}
            document = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
            assert (await web.ask("PUT", "/box", [("policy", "")], body=document)).status == 204

        def tagged(value):
            tags = TAGS.replace("<Value>b<", f"<Value>{value}<")
            return signed("u/k", {"tagging": tags, "x-amz-tagging": "a=b"}, by=by_ann)

        await allow("s3:PutObject", StringEquals={"s3:authType": "POST"})
        for fields, status in (
            (signed("u/k", by=by_ann), 204),
            (signed("k", by=by_ann), 403),
            ({"key": "u/k"}, 403),
            (tagged("b"), 403),
        ):
            assert (await post(web, fields)).status == status, fields
        ann = web.as_user("ann-key", "ann-secret-0123")
        assert (await ann.ask("PUT", "/box/u/k", body=b"x")).code == "AccessDenied"
        await allow("s3:PutObject")
        assert (await post(web, {"key": "u/k"})).status == 204
        assert (await post(web, {"key": "k"})).code == "AccessDenied"
        tags_too = ["s3:PutObject", "s3:PutObjectTagging"]
        await allow(tags_too, StringEquals={"s3:RequestObjectTag/a": "b"})
        assert (await post(web, tagged("b"))).status == 204
        assert (await post(web, tagged("c"))).code == "AccessDenied"
        await allow("s3:PutObject", StringEquals={"s3:signatureversion": "AWS4-HMAC-SHA256"})
        assert (await post(web, signed("u/k", by=by_ann))).status == 204
        old = signed("u/k", by=(None, "ann-key", "ann-secret-0123"))
        assert (await post(web, old)).code == "AccessDenied"

    run(story)
