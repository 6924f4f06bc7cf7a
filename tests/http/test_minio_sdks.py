"""What MinIO's SDKs get: MinIO's form of a few responses under `server`, and 501 for each extension that the store lacks."""

from __future__ import annotations

import re
from base64 import b64encode
from hashlib import md5
from urllib.parse import urlencode

import anyio
import pytest

from objstore.model.errors import ClientDisconnected
from objstore.s3.minio_extensions import EXTENSIONS, Place
from objstore.testing.raw_client import RawCall
from tests.http.conftest import HOST, open_web
from tests.http.test_minio_defaults import server

TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
EXPIRATION = "<Expiration><Days>1</Days></Expiration>"


@pytest.fixture(params=["server", "serve"])
def in_both_modes(request, tmp_path):
    def run(story):
        is_server = request.param == "server"

        async def main():
            opened = (
                server(tmp_path, MINIO_DEFAULT_BUCKETS="box") if is_server else open_web(tmp_path)
            )
            async with opened as web:
                await story(web, is_server)

        anyio.run(main)

    return run


async def configure(web, subresource, document):
    body = document.encode()
    digest = [("content-md5", b64encode(md5(body).digest()).decode())]
    return await web.ask("PUT", "/box", [(subresource, "")], digest, body)


def lifecycle(rule):
    return f"<LifecycleConfiguration><Rule><Status>Enabled</Status>{rule}</Rule></LifecycleConfiguration>"


def versioning(more):
    return f"<VersioningConfiguration><Status>Enabled</Status>{more}</VersioningConfiguration>"


async def completions(web, algorithm, agent=()):
    """Upload one part. Return the element names in the results of the completion and of its repetition."""
    headers = [("x-amz-checksum-algorithm", algorithm)] if algorithm else []
    if algorithm == "CRC32":
        headers.append(("x-amz-checksum-type", "FULL_OBJECT"))
    started = await web.ask("POST", "/box/k", [("uploads", "")], headers)
    upload = [("uploadId", started.element("UploadId"))]
    part = await web.ask("PUT", "/box/k", [*upload, ("partNumber", "1")], body=b"data")
    listed = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
    answers = [await web.ask("POST", "/box/k", upload, agent, body) for _ in range(2)]
    return [set(re.findall(r"<(\w+)>", answer.body.decode())) for answer in answers]


def test_only_server_responds_in_minios_form(in_both_modes):
    async def story(web, is_server):
        plain = {"Location", "Bucket", "Key", "ETag"}
        crc32, crc64 = (
            plain | {f"Checksum{name}", "ChecksumType"} for name in ("CRC32", "CRC64NVME")
        )
        assert await completions(web, "") == [plain if is_server else crc64] * 2
        head = await web.ask("HEAD", "/box/k", headers=[("x-amz-checksum-mode", "ENABLED")])
        assert "x-amz-checksum-crc64nvme" in head.headers
        assert await completions(web, "CRC32") == [crc32] * 2
        assert (await completions(web, "CRC64NVME"))[0] == crc64

        status = 200 if is_server else 204
        assert (await configure(web, "tagging", TAGS)).status == status
        assert (await web.ask("DELETE", "/box", [("replication", "")])).status == status
        agent = [("user-agent", "MinIO (linux; amd64) minio-go/v7.4.1")]
        assert (await web.ask("DELETE", "/box", [("replication", "")], agent)).status == 200

        unfiltered = await configure(web, "lifecycle", lifecycle(EXPIRATION))
        assert unfiltered.code == ("" if is_server else "MalformedXML")
        tier = "<Filter/><Transition><Days>1</Days><StorageClass>WARM</StorageClass></Transition>"
        tiered = await configure(web, "lifecycle", lifecycle(tier))
        assert tiered.code == ("NotImplemented" if is_server else "MalformedXML")

    in_both_modes(story)


def test_server_adds_and_omits_what_the_strict_parsers_need(in_both_modes):
    async def story(web, is_server):
        await web.ask("PUT", "/box/k", body=b"data")
        copied = await web.ask("PUT", "/box/copy", headers=[("x-amz-copy-source", "/box/k")])
        assert copied.headers.get("etag") == (
            f'"{md5(b"data").hexdigest()}"' if is_server else None
        )
        for path in ("/box", "/box/k"):
            acl = await web.ask("GET", path, [("acl", "")])
            assert acl.element("Type") == ("CanonicalUser" if is_server else "")

        java = [("user-agent", "MinIO (Linux; amd64) minio-java/8.5.17")]
        assert ("ChecksumType" in (await completions(web, "CRC32", java))[0]) != is_server
        await configure(web, "lifecycle", lifecycle(f"<Filter/>{EXPIRATION}"))
        for headers in ([], java):
            answer = await web.ask("GET", "/box", [("lifecycle", "")], headers)
            assert (b"<Prefix>" in answer.body) == (is_server and bool(headers))
        default = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
        for value in ("false", "true"):
            rule = f"<Rule>{default}<BucketKeyEnabled>{value}</BucketKeyEnabled></Rule>"
            root = "ServerSideEncryptionConfiguration"
            assert (await configure(web, "encryption", f"<{root}>{rule}</{root}>")).status == 200
            for headers in ([], java):
                answer = await web.ask("GET", "/box", [("encryption", "")], headers)
                is_hidden = is_server and (headers or value == "false")
                assert answer.element("SSEAlgorithm") == "AES256"
                assert answer.element("BucketKeyEnabled") == ("" if is_hidden else value)

    in_both_modes(story)


def test_server_reads_copies_as_minio_js_sends_them(in_both_modes):
    async def story(web, is_server):
        await web.ask("PUT", "/box/a%2Bb", body=b"plus")
        await web.ask("PUT", "/box/a%20b", body=b"space")
        source, js = (
            ("x-amz-copy-source", "/box/a+b"),
            ("user-agent", "MinIO (linux; x64) minio-js/8.0.7"),
        )
        for headers, expected in (
            ([source], b"space"),
            ([source, js], b"plus" if is_server else b"space"),
        ):
            await web.ask("PUT", "/box/copy", headers=headers)
            assert (await web.ask("GET", "/box/copy")).body == expected
        for date, status in (
            ("Invalid Date", 200 if is_server else 400),
            ("Sat, 01 Jan 2000 00:00:00 GMT", 412),
        ):
            condition = ("x-amz-copy-source-if-unmodified-since", date)
            assert (await web.ask("PUT", "/box/copy", headers=[source, condition])).status == status

    in_both_modes(story)


def test_a_listener_without_ping_gets_no_empty_records_from_server(in_both_modes):
    async def story(web, is_server):
        async def first_bytes(*query):
            bodies = []

            async def send(message):
                if message.get("body"):
                    bodies.append(message["body"])
                    raise ClientDisconnected

            call = web.signed("GET", "/box", [("events", "s3:ObjectCreated:*"), *query])
            await web.send(call, send=send)
            return bodies[0]

        line = b'{"Records":null}\n'
        assert await first_bytes(("ping", "10")) == line
        assert await first_bytes() == (b" " if is_server else line)

    in_both_modes(story)


async def request_with(web, place, name):
    if place is Place.HEADER:
        method = {"x-minio-extract": "GET", "x-minio-force-delete": "DELETE"}.get(name, "PUT")
        path = "/theirs" if name == "x-minio-force-create" else "/box/a.zip/k"
        return await web.ask(method, path, headers=[(name, "true")])
    if place is Place.PARAMETER:
        return await web.ask("GET", "/box/a.zip/k" if name == "lambdaArn" else "/box", [(name, "")])
    if place is Place.FIELD:
        # Longer than the limit on a form's fields.
        body = f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{"x" * 30_000}\r\n--x--\r\n'
        headers = (("host", HOST), ("content-type", "multipart/form-data; boundary=x"))
        return await web.send(RawCall("POST", "/box", (), headers, body.encode()))
    if place is Place.STS:
        form = {"Action": name} if "AssumeRole" in name else {"Action": "AssumeRole", name: "x"}
        return await web.send(RawCall("POST", "/", tuple(form.items()), (("host", HOST),)))
    element = f"<{name}><Days>1</Days></{name}>"
    if name.startswith(("Exclude", "Purge")):
        return await configure(web, "versioning", versioning(element))
    return await configure(web, "lifecycle", lifecycle(f"<Filter/>{EXPIRATION}{element}"))


def test_every_missing_extension_gets_501_with_its_name_and_changes_nothing(run):
    async def story(web):
        await web.ask("PUT", "/box/a.zip/k", body=b"data")
        assert (await web.as_user("ann-key", "ann-secret-0123").ask("PUT", "/theirs")).status == 200
        for extension in EXTENSIONS:
            for pattern in extension.names:
                name = pattern.replace("*", "x")
                answer = await request_with(web, extension.place, name)
                assert (answer.status, answer.code) == (501, "NotImplemented"), name
                assert f"{name} ({extension.feature})" in answer.element("Message")
        assert (await web.ask("GET", "/box/a.zip/k")).body == b"data"
        assert not (await web.ask("GET", "/box", [("versioning", "")])).element("Status")
        assert (await web.ask("GET", "/box", [("lifecycle", "")])).status == 404

        extract = [("x-minio-extract", "true")]
        listing = await web.ask("GET", "/box", [("prefix", "a.zip/")], extract)
        head = await web.ask("HEAD", "/box/a.zip/k", headers=extract)
        assert (listing.status, head.status) == (501, 501)
        assert "x-minio-extract" in head.headers["x-minio-error-desc"]
        replica = [("x-minio-source-mtime", "2026-01-01T00:00:00Z")]
        assert (await web.ask("PUT", "/box/k", [("versionId", "1")], replica)).status == 501

    run(story)


def test_an_extension_that_asks_for_nothing_is_accepted(run):
    async def story(web):
        off = "<ExcludedPrefixes/><ExcludeFolders>false</ExcludeFolders>"
        assert (await configure(web, "versioning", versioning(off))).status == 200
        off = "<Days>1</Days><ExpiredObjectAllVersions>false</ExpiredObjectAllVersions>"
        rule = lifecycle(f"<Filter/><Expiration>{off}</Expiration>")
        assert (await configure(web, "lifecycle", rule)).status == 200
        for method, path, name, value in (
            ("PUT", "/box/k", "x-amz-meta-snowball-auto-extract", "no"),
            ("GET", "/box/k", "x-minio-extract", "true"),
            ("GET", "/box/k", "x-minio-source-proxy-request", "true"),
            ("PUT", "/new", "x-minio-force-create", "true"),
            ("DELETE", "/new", "x-minio-force-delete", "true"),
        ):
            assert (await web.ask(method, path, headers=[(name, value)])).status < 300, name
        form = urlencode({"Action": "AssumeRole", "ConfigName": "_", "TokenRevokeType": ""})
        headers = (("host", HOST), ("content-type", "application/x-www-form-urlencoded"))
        answer = await web.send(RawCall("POST", "/", (), headers, form.encode()))
        assert answer.code == "MissingAuthenticationToken"

    run(story)


def test_error_messages_have_plain_quotation_marks(run):
    async def story(web):
        answer = await configure(web, "lifecycle", lifecycle("").replace("Enabled", "&lt;on"))
        assert 'Status is "&lt;on"' in answer.element("Message")

    run(story)
