"""Server-side encryption at a whole node, through boto3 (s3 rules 4.17 and 6.8)."""

from __future__ import annotations

import base64
import hashlib
import io
import itertools
import json
import random
import zlib
from contextlib import nullcontext
from urllib.parse import parse_qsl, urlsplit

import pytest
from botocore.exceptions import ClientError
from urllib3 import encode_multipart_formdata

from objstore.api.customer_keys import check_customer_key_transport
from objstore.config.settings import KmsSettings, LogSettings
from objstore.model.encryption import CHUNK_BYTES
from objstore.model.errors import InvalidArgument
from objstore.model.limits import PART_BYTES_MIN
from objstore.operating_system.clock import SystemClock
from objstore.s3.request import RawRequest
from objstore.s3.routing.hosts import HostNames
from objstore.s3.routing.target import parse_target
from objstore.service.configurations.operations import ConfigurationService
from objstore.testing.raw_client import RawCall
from tests.kit.clients.browser import Browser
from tests.kit.clients.in_process import in_process
from tests.kit.machines.plaintext import files_with

SSE = "x-amz-server-side-encryption"
SECRET, OTHER_SECRET = b"customer key, thirty-two bytes..", b"another key of thirty-two bytes."
CUSTOMER, OTHER_CUSTOMER = (
    {
        "SSECustomerAlgorithm": "AES256",
        "SSECustomerKey": base64.b64encode(secret).decode(),
        "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(secret).digest()).decode(),
    }
    for secret in (SECRET, OTHER_SECRET)
)
MODES = {
    "plain": {},
    "s3": {"ServerSideEncryption": "AES256"},
    "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "app"},
    "customer": CUSTOMER,
}
ENCRYPTED = ["s3", "kms", "customer"]
DATA = random.Random(1).randbytes(2 * PART_BYTES_MIN + 100_000)
INLINE_MAX = 4096
AT = {"Bucket": "box", "Key": "k"}


@pytest.fixture
def node(tmp_path, opener):
    log = LogSettings(audit_log=str(tmp_path / "audit.log"), log_level="debug")
    storage = {"block_bytes": 2**20, "inline_limit_bytes": INLINE_MAX}
    kms = KmsSettings(kms_keys=("app",))
    with in_process(
        opener(tmp_path / "data", clock=SystemClock(), log=log, kms=kms, **storage)
    ) as opened:
        yield opened


@pytest.fixture
def s3(node):
    return node.s3


class Unseekable(io.RawIOBase):
    def __init__(self, data):
        self.readinto = io.BytesIO(data).readinto

    def readable(self):
        return True


def b64(data):
    return base64.b64encode(data).decode()


def crc32(data):
    return b64(zlib.crc32(data).to_bytes(4, "big"))


def key_of(mode):
    """Return the arguments that every request to an object of this mode needs."""
    return CUSTOMER if mode == "customer" else {}


def as_source(arguments):
    return {f"CopySource{name}": value for name, value in arguments.items()}


def customer_headers(secret=SECRET):
    values = {
        "algorithm": "AES256",
        "key": b64(secret),
        "key-md5": b64(hashlib.md5(secret).digest()),
    }
    return {f"{SSE}-customer-{name}": value for name, value in values.items()}


def mode_of(response):
    """Return the mode that a response reports, after checking its details."""
    headers = response["ResponseMetadata"]["HTTPHeaders"]
    shown = {name: value for name, value in headers.items() if name.startswith(SSE)}
    expected = {
        "plain": {},
        "s3": {SSE: "AES256"},
        "kms": {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "app"},
        "customer": {n: v for n, v in customer_headers().items() if not n.endswith("-key")},
    }
    return next((mode for mode, wanted in expected.items() if shown == wanted), shown)


def error_of(call, **arguments):
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    response = caught.value.response
    return response["ResponseMetadata"]["HTTPStatusCode"], response["Error"]["Code"]


def set_default(s3, algorithm="AES256", key_id=None, **more):
    default = {"SSEAlgorithm": algorithm} | ({"KMSMasterKeyID": key_id} if key_id else {})
    rule = ({"ApplyServerSideEncryptionByDefault": default} if algorithm else {}) | more
    s3.put_bucket_encryption(Bucket="box", ServerSideEncryptionConfiguration={"Rules": [rule]})
    return rule


def post(node, fields, body):
    conditions = [{name: value} for name, value in fields.items()]
    form = node.s3.generate_presigned_post("box", "k", Fields=fields, Conditions=conditions)
    content, kind = encode_multipart_formdata([*form["fields"].items(), ("file", ("f", body))])
    headers = {"content-type": kind, "content-length": str(len(content))}
    return node.send("POST", form["url"], headers, content)


@pytest.mark.parametrize("mode", ENCRYPTED)
def test_objects_and_ranges(node, s3, mode, tmp_path):
    """Objects that are reported as encrypted are encrypted, and ranges are never empty or shifted."""
    key = key_of(mode)
    for size in (0, 1, INLINE_MAX - 16, INLINE_MAX - 15, CHUNK_BYTES, 16 * CHUNK_BYTES, 2**21 + 5):
        body = DATA[:size]
        put = s3.put_object(**AT, Body=body, **MODES[mode])
        assert (put["ETag"] == f'"{hashlib.md5(body).hexdigest()}"') == (mode == "s3")
        got = s3.get_object(**AT, **key, IfMatch=put["ETag"])
        head = s3.head_object(**AT, **key, ChecksumMode="ENABLED")
        described = s3.get_object_attributes(
            **AT, **key, ObjectAttributes=["Checksum", "ObjectSize"]
        )
        assert got["Body"].read() == body
        assert {mode_of(response) for response in (put, got, head)} == {mode}
        assert {r["ChecksumCRC32"] for r in (put, got, head, described["Checksum"])} == {
            crc32(body)
        }
        listed = s3.list_objects_v2(Bucket="box")["Contents"][0]
        assert (listed["Size"], listed["ETag"]) == (size, put["ETag"])
        assert head["ContentLength"] == described["ObjectSize"] == size
        for first, last in ((0, 0), (size - 1, size), (CHUNK_BYTES - 1, CHUNK_BYTES), (7, 2**21)):
            if 0 <= first < size:
                ranged = s3.get_object(**AT, **key, Range=f"bytes={first}-{last}")
                assert ranged["Body"].read() == body[first : last + 1]
    s3.put_object(**AT, Body=DATA[:8], ChecksumAlgorithm="SHA256", **MODES[mode])
    s3.put_object_tagging(**AT, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert s3.get_object(**AT, **key, PartNumber=1)["Body"].read() == DATA[:8]
    secrets = (DATA[:8], DATA[2**20 :][:8], hashlib.sha256(DATA[:8]).digest(), SECRET)
    assert not files_with(tmp_path, *secrets, b64(SECRET).encode())
    s3.put_object(**AT, Body=DATA[:8])
    assert files_with(tmp_path, DATA[:8]), "the search finds plaintext"
    counts = node.web.node.metrics.counts().counters["objstore_data_keys_created"]
    assert counts[f"SSE-{'C' if mode == 'customer' else mode.upper()}"] == sum(counts.values()) == 8


@pytest.mark.parametrize(
    ("mode", "algorithm", "kind"),
    [("s3", None, None), ("kms", "SHA256", "COMPOSITE"), ("customer", "CRC32", "FULL_OBJECT")],
)
def test_multipart_with_unaligned_parts(s3, mode, algorithm, kind, tmp_path):
    key, name = key_of(mode), f"Checksum{algorithm or 'CRC64NVME'}"
    summed = {"ChecksumAlgorithm": algorithm} if algorithm else {}
    created = s3.create_multipart_upload(
        **AT, **MODES[mode], **summed, **({"ChecksumType": kind} if kind else {})
    )
    upload = {**AT, "UploadId": created["UploadId"], **key}
    edge, tail = PART_BYTES_MIN + 1, 2 * PART_BYTES_MIN + 8
    bodies = {2: DATA[:edge], 5: DATA[edge:tail], 6: DATA[tail : tail + 50]}
    s3.upload_part(**upload, **summed, PartNumber=6, Body=b"an attempt that is replaced")
    sent = {n: s3.upload_part(**upload, **summed, PartNumber=n, Body=b) for n, b in bodies.items()}
    names = ("ETag", name) if algorithm else ("ETag",)
    parts = [
        {"PartNumber": n} | {field: part[field] for field in names} for n, part in sent.items()
    ]
    for listed, part in zip(s3.list_parts(**upload)["Parts"], parts, strict=True):
        assert part.items() <= listed.items()
    assert (parts[2]["ETag"] == f'"{hashlib.md5(bodies[6]).hexdigest()}"') == (mode == "s3")

    complete = s3.complete_multipart_upload
    for field in names:
        wrong = {"Parts": [*parts[:2], parts[2] | {field: parts[0][field]}]}
        assert error_of(complete, **upload, MultipartUpload=wrong) == (400, "InvalidPart")
    listed = {"MultipartUpload": {"Parts": parts}}
    if kind == "FULL_OBJECT":
        assert error_of(complete, **upload, **listed, ChecksumCRC32="AAAAAA==") == (
            400,
            "BadDigest",
        )
        listed["ChecksumCRC32"] = crc32(DATA[: tail + 50])
    done, again = complete(**upload, **listed), complete(**upload, **listed)
    assert (again["ETag"], again[name]) == (done["ETag"], done[name])
    assert {mode_of(response) for response in (created, sent[2], done, again)} == {mode}

    got = s3.get_object(**AT, **key)  # boto3 verifies a full-object checksum
    assert (got["Body"].read(), got[name]) == (DATA[: tail + 50], done[name])
    for first, last in ((edge - 1, edge), (edge + CHUNK_BYTES, tail + 3), (tail, tail + 49)):
        ranged = s3.get_object(**AT, **key, Range=f"bytes={first}-{last}")
        assert ranged["Body"].read() == DATA[first : last + 1]
    assert s3.get_object(**AT, **key, PartNumber=3)["Body"].read() == bodies[6]
    if kind == "COMPOSITE":
        shown = s3.get_object_attributes(**AT, ObjectAttributes=["ObjectParts"])["ObjectParts"]
        assert [part[name] for part in shown["Parts"]] == [part[name] for part in parts]
    digests = (hashlib.sha256(bodies[6]).digest(), base64.b64decode(done[name].partition("-")[0]))
    long_digests = [digest for digest in digests if len(digest) >= 8]
    assert not files_with(tmp_path, *long_digests, *(body[:16] for body in bodies.values()))


def test_every_copy(s3):
    body = DATA[: 2 * CHUNK_BYTES + 9]
    for source, target in itertools.product(MODES, repeat=2):
        written = OTHER_CUSTOMER if source == "customer" else MODES[source]
        s3.put_object(Bucket="box", Key="source", Body=body, **written)
        copy = {"CopySource": "box/source", **as_source(written if source == "customer" else {})}
        copied = s3.copy_object(**AT, **copy, **MODES[target])
        assert (mode_of(copied), copied["CopyObjectResult"]["ChecksumCRC32"]) == (
            target,
            crc32(body),
        )
        assert s3.get_object(**AT, **key_of(target))["Body"].read() == body

        upload_id = s3.create_multipart_upload(**AT, **MODES[target])["UploadId"]
        upload = {**AT, "UploadId": upload_id, **key_of(target)}
        part = s3.upload_part_copy(**upload, **copy, PartNumber=1, CopySourceRange="bytes=5-70000")
        assert mode_of(part) == target
        parts = [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        assert s3.get_object(**AT, **key_of(target))["Body"].read() == body[5:70001]

        in_place = {"Bucket": "box", "Key": "source"}
        if source == target == "plain":
            assert error_of(s3.copy_object, **in_place, **copy) == (400, "InvalidRequest")
        else:
            s3.copy_object(**in_place, **copy, **MODES[target])
        got = s3.get_object(**in_place, **key_of(target))
        assert (mode_of(got), got["Body"].read()) == (target, body)


def test_a_presigned_url_can_require_sse_c_without_the_key(node, s3):
    target = AT | {"SSECustomerAlgorithm": "AES256"}
    headers = customer_headers() | {"content-length": "3"}
    url = s3.generate_presigned_url("put_object", target)
    assert node.send("PUT", url, headers, b"abc").status_code == 200
    assert node.send("PUT", url, headers | {"x-amz-meta-a": "b"}, b"abc").status_code == 403
    url = s3.generate_presigned_url("get_object", target)
    assert node.send("GET", url, customer_headers()).content == b"abc"
    url = s3.generate_presigned_url("put_object", AT)
    assert node.send("PUT", url, headers, b"abc").status_code == 403


def test_forms_presigned_urls_and_unknown_sizes(node, s3):
    for size in (0, 9, 8 * CHUNK_BYTES, 2**20 + 1):
        assert post(node, customer_headers(), DATA[:size]).status_code == 204
        assert s3.get_object(**AT, **CUSTOMER)["Body"].read() == DATA[:size]
    url = s3.generate_presigned_url("get_object", AT | CUSTOMER)
    assert node.send("GET", url, customer_headers()).content == DATA[:size]
    url = s3.generate_presigned_url("put_object", AT | MODES["s3"])
    assert node.send("PUT", url, {SSE: "AES256", "content-length": "3"}, b"abc").status_code == 200
    got = node.send("GET", s3.generate_presigned_url("get_object", AT))
    assert (got.headers[SSE], got.content) == ("AES256", b"abc")
    stream = io.BufferedReader(Unseekable(DATA[:size]))  # aws-chunked, without a decoded length
    s3.put_object(Bucket="box", Key="stream", Body=stream, **MODES["s3"])
    assert s3.get_object(Bucket="box", Key="stream")["Body"].read() == DATA[:size]
    wrong = {"ContentMD5": b64(hashlib.md5(b"").digest())}
    for size in (5, 300_000):
        refused = error_of(s3.put_object, **AT, Body=DATA[:size], **wrong, **MODES["s3"])
        assert refused == (400, "BadDigest")
    assert s3.get_object(**AT)["Body"].read() == b"abc"


def test_wrong_and_missing_customer_keys(node, s3):
    s3.put_object(**AT, Body=b"secret", **CUSTOMER)
    s3.put_object(Bucket="box", Key="plain", Body=b"x")
    attributes = {"ObjectAttributes": ["ETag"]}
    for read, more in (
        (s3.get_object, {}),
        (s3.head_object, {}),
        (s3.get_object_attributes, attributes),
    ):
        assert error_of(read, **AT, **more)[0] == 400
        assert error_of(read, **AT, **more, **OTHER_CUSTOMER)[0] == 403
        assert error_of(read, Bucket="box", Key="plain", **more, **CUSTOMER)[0] == 400
    copy = {"Bucket": "box", "Key": "copy", "CopySource": "box/k"}
    assert error_of(s3.copy_object, **copy, **CUSTOMER) == (400, "InvalidRequest")
    assert error_of(s3.copy_object, **copy, **as_source(OTHER_CUSTOMER)) == (403, "AccessDenied")

    plain_id = s3.create_multipart_upload(**AT)["UploadId"]
    upload_id = s3.create_multipart_upload(**AT, **CUSTOMER)["UploadId"]
    part, node.body_reads = {**AT, "PartNumber": 1, "Body": b"part"}, 0
    for upload, key in ((upload_id, {}), (upload_id, OTHER_CUSTOMER), (plain_id, CUSTOMER)):
        assert error_of(s3.upload_part, **part, UploadId=upload, **key) == (400, "InvalidRequest")
    assert node.body_reads == 0
    etag = s3.upload_part(**part, UploadId=upload_id, **CUSTOMER)["ETag"]
    assert s3.list_parts(**AT, UploadId=upload_id)["Parts"][0]["ETag"] == etag
    listed = {**AT, "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}
    complete = s3.complete_multipart_upload
    assert error_of(complete, **listed, UploadId=upload_id, **OTHER_CUSTOMER)[0] == 400
    for _ in range(2):  # The key is needed only with a checksum algorithm.
        assert "ChecksumCRC64NVME" not in complete(**listed, UploadId=upload_id)
    assert s3.get_object(**AT, **CUSTOMER)["Body"].read() == b"part"
    summed = s3.create_multipart_upload(**AT, **CUSTOMER, ChecksumAlgorithm="CRC32")["UploadId"]
    assert error_of(complete, **listed, UploadId=summed) == (400, "InvalidRequest")
    assert error_of(s3.list_parts, **AT, UploadId=summed) == (400, "InvalidRequest")


def test_invalid_headers_store_nothing(node, s3):
    algorithm, key, md5 = customer_headers()
    valid, kms = customer_headers(), {SSE: "aws:kms"}
    cases = [
        *(({n: v for n, v in valid.items() if n != absent}, "InvalidArgument") for absent in valid),
        (valid | {algorithm: "AES128"}, "InvalidEncryptionAlgorithmError"),
        (valid | {key: "not base64"}, "InvalidArgument"),
        (valid | {md5: b64(bytes(16))}, "InvalidArgument"),
        (customer_headers(b"short"), "InvalidArgument"),
        (valid | {SSE: "AES256"}, "InvalidArgument"),
        ({SSE: "aes256"}, "InvalidArgument"),
        ({SSE: "aws:kms:dsse"}, "NotImplemented"),
        ({SSE: "AES256", f"{SSE}-aws-kms-key-id": "app"}, "InvalidArgument"),
        ({f"{SSE}-context": "e30="}, "InvalidArgument"),
        (kms | {f"{SSE}-aws-kms-key-id": "a b"}, "InvalidArgument"),
        (kms | {f"{SSE}-aws-kms-key-id": "unknown"}, "KMS.NotFoundException"),
        (kms | {f"{SSE}-context": b64(b'{"a": 1}')}, "InvalidArgument"),
        (kms | {f"{SSE}-context": b64(b'{"a": "\xff"}')}, "InvalidArgument"),
        (kms | {f"{SSE}-bucket-key-enabled": "yes"}, "InvalidArgument"),
    ]
    for headers, code in cases:
        call = node.web.client.signed(
            RawCall("PUT", "/box/k", (), (*headers.items(), ("content-length", "1")), b"x")
        )
        response = node.send("PUT", "https://store.example/box/k", call.headers, b"x")
        assert f"<Code>{code}</Code>" in response.text, headers
        assert b64(SECRET) not in response.text
    assert node.body_reads == 0
    assert s3.list_objects_v2(Bucket="box")["KeyCount"] == 0


@pytest.mark.parametrize(
    ("client", "header", "is_accepted"),
    [
        ("127.0.0.1", "accept", True),
        ("::ffff:127.0.0.1", "accept", True),
        ("127.0.0.1", "x-forwarded-for", False),
        ("192.0.2.1", "x-forwarded-proto", False),
        ("192.0.2.1", "accept", False),
        ("unknown", "accept", False),
    ],
)
def test_customer_keys_without_tls(client, header, is_accepted):
    for name in (f"{SSE}-customer-key", "x-amz-copy-source-server-side-encryption-customer-key"):
        raw = RawRequest(
            "PUT", b"/box/k", b"", [(name.encode(), b"k"), (header.encode(), b"https")], "http"
        )
        request = parse_target(raw, HostNames())
        with (
            nullcontext()
            if is_accepted
            else pytest.raises(InvalidArgument, match="secure connection")
        ):
            check_customer_key_transport(request, (client, 1))


def test_kms_context_and_default_key(s3):
    context = b64(json.dumps({"team": "ä"}).encode())
    put = s3.put_object(
        **AT,
        Body=b"x",
        ServerSideEncryption="aws:kms",
        SSEKMSEncryptionContext=context,
        BucketKeyEnabled=True,
    )
    assert (put["SSEKMSEncryptionContext"], put["BucketKeyEnabled"]) == (context, True)
    got = s3.get_object(**AT)
    assert (got["Body"].read(), got["SSEKMSKeyId"]) == (b"x", put["SSEKMSKeyId"])
    assert put["SSEKMSKeyId"].startswith("arn:aws:kms:")


def test_bucket_default(node, s3):
    missing = (404, "ServerSideEncryptionConfigurationNotFoundError")
    assert error_of(s3.get_bucket_encryption, Bucket="box") == missing
    s3.put_object(Bucket="box", Key="old", Body=b"old")
    for mode, default in (("s3", ("AES256",)), ("kms", ("aws:kms", "app"))):
        set_default(s3, *default)
        assert mode_of(s3.put_object(**AT, Body=b"x")) == mode
        assert mode_of(s3.create_multipart_upload(**AT)) == mode
        assert mode_of(s3.copy_object(Bucket="box", Key="old", CopySource="box/old")) == mode
        assert post(node, {}, b"x").headers[SSE] == default[0]
    for mode in ENCRYPTED:
        assert mode_of(s3.put_object(**AT, Body=b"x", **MODES[mode])) == mode

    for algorithm, types in (("aws:kms", ["NONE"]), (None, ["SSE-C"])):
        more = {
            "BucketKeyEnabled": bool(algorithm),
            "BlockedEncryptionTypes": {"EncryptionType": types},
        }
        rule = set_default(s3, algorithm, algorithm and "app", **more)
        shown = s3.get_bucket_encryption(Bucket="box")["ServerSideEncryptionConfiguration"]
        assert shown == {"Rules": [rule]}
        written = s3.put_object(Bucket="box", Key="new", Body=b"x")
        assert written.get("BucketKeyEnabled", False) == bool(algorithm)
    for write in (s3.put_object, s3.create_multipart_upload):
        assert error_of(write, **AT, **CUSTOMER) == (403, "AccessDenied")
    assert s3.get_object(**AT, **CUSTOMER)["Body"].read() == b"x"

    for arguments, code in (
        ({"algorithm": "ROT13"}, "MalformedXML"),
        ({"algorithm": None}, "MalformedXML"),
        ({"algorithm": "aws:kms:dsse"}, "NotImplemented"),
        ({"key_id": "app"}, "InvalidArgument"),
        ({"algorithm": "aws:kms", "key_id": "a\nb"}, "InvalidArgument"),
        ({"BlockedEncryptionTypes": {"EncryptionType": ["SSE-S3"]}}, "MalformedXML"),
        ({"BlockedEncryptionTypes": {"EncryptionType": ["SSE-C", "NONE"]}}, "InvalidArgument"),
    ):
        assert error_of(set_default, s3=s3, **arguments)[1] == code
    assert s3.get_bucket_encryption(Bucket="box")["ServerSideEncryptionConfiguration"] == shown
    s3.delete_bucket_encryption(Bucket="box")
    assert error_of(s3.get_bucket_encryption, Bucket="box") == missing
    assert mode_of(s3.put_object(**AT, Body=b"x")) == "plain"
    node.scope = {"scheme": "http", "client": ("192.0.2.1", 1)}
    assert error_of(s3.put_object, **AT, **CUSTOMER) == (400, "InvalidArgument")


def test_the_catalog_rejects_writes_of_a_stale_gateway(s3, monkeypatch):
    set_default(s3, BlockedEncryptionTypes={"EncryptionType": ["SSE-C"]})

    async def nothing(*_):
        return None

    with monkeypatch.context() as stale:
        stale.setattr(ConfigurationService, "read", nothing)
        for write in (s3.put_object, s3.create_multipart_upload):
            assert error_of(write, **AT) == (503, "ServiceUnavailable")
            assert error_of(write, **AT, **CUSTOMER) == (403, "AccessDenied")
    assert s3.list_objects_v2(Bucket="box")["KeyCount"] == 0
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="box")
    assert mode_of(s3.put_object(**AT)) == "s3"


def test_a_policy_can_require_a_key_also_for_parts(s3):
    """Parts carry no encryption headers, so conditions see those of the upload."""
    plain_id = s3.create_multipart_upload(**AT)["UploadId"]
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::box/*",
    }
    wanted = {f"s3:{SSE}": "aws:kms", f"s3:{SSE}-aws-kms-key-id": "app"}
    statements = [
        deny | {"Condition": {"StringNotEquals": {name: value}}} for name, value in wanted.items()
    ]
    s3.put_bucket_policy(Bucket="box", Policy=json.dumps({"Statement": statements}))
    for write in (s3.put_object, s3.create_multipart_upload):
        for arguments in ({}, MODES["s3"], {"ServerSideEncryption": "aws:kms"}):
            assert error_of(write, **AT, **arguments) == (403, "AccessDenied")
    assert error_of(s3.upload_part, **AT, UploadId=plain_id, PartNumber=1) == (403, "AccessDenied")
    s3.put_object(**AT, Body=b"x", **MODES["kms"])
    upload = {**AT, "UploadId": s3.create_multipart_upload(**AT, **MODES["kms"])["UploadId"]}
    s3.upload_part_copy(**upload, PartNumber=1, CopySource="box/k")
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"y")["ETag"]}]
    for _ in range(2):
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert s3.get_object(**AT)["Body"].read() == b"y"


def test_auto_encryption(run):
    async def story(web):
        await web.ask("PUT", "/box/k", body=b"x")
        got = await web.ask("GET", "/box/k")
        assert (got.headers[SSE], got.body) == ("AES256", b"x")

    run(story, kms=KmsSettings(auto_encryption=True))


def test_the_console_and_share_links_decrypt(run):
    async def story(web):
        body, browser = DATA[:300_000], Browser(web)
        await web.ask("PUT", "/box/k", headers=[(SSE, "aws:kms")], body=body)
        await browser.sign_in()
        assert (await browser.ask("GET", "/s3/box/k")).body == body
        _, share = await browser.api(
            "POST", "shares", {"bucket": "box", "key": "k", "expires_s": 60}
        )
        url = urlsplit(share["url"])
        link = RawCall("GET", url.path, tuple(parse_qsl(url.query)), (("host", url.netloc),))
        assert (await web.send(link)).body == body

    run(story)
