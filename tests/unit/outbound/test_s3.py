"""The outbound S3 client, against a real server and against servers that misbehave."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from objstore.operating_system.clock import SystemClock
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint, Stream

pytestmark = pytest.mark.anyio


def client_of(server, **changes):
    keys = {"access_key": server.access_key, "secret_key": server.secret_key}
    return S3Client(S3Endpoint(server.endpoint_url, **keys | changes), SystemClock())


async def chunks_of(*pieces):
    for piece in pieces:
        if isinstance(piece, Exception):
            raise piece
        yield piece


@asynccontextmanager
async def client_of_stub(response: bytes | None):
    """Yield a client of a server that sends fixed bytes, or that neither reads nor responds."""
    writers = []

    async def handle(reader, writer):
        writers.append(writer)
        await reader.readuntil(b"\r\n\r\n")
        if response is not None:
            writer.write(response)
            writer.close()

    async with await asyncio.start_server(handle, "127.0.0.1", 0) as stub:
        endpoint = S3Endpoint(f"http://127.0.0.1:{stub.sockets[0].getsockname()[1]}")
        async with S3Client(endpoint, SystemClock(), timeout_s=30 if response else 0.1) as client:
            yield client
        for writer in writers:
            writer.transport.abort()


async def test_keys_and_bodies_are_not_altered(server, s3, bucket):
    keys = ["/lead", "a//b", "a/./b", "a/../b", "..", "a+b %2F?#;\\", "é/", "new\nline"]
    headers = {"Content-Encoding": "gzip", "x-amz-meta-note": "two  spaces"}
    async with client_of(server) as client:
        for key in keys:
            body = Stream(chunks_of(b"not ", b"", b"gzip"), 8)
            await client.request("PUT", bucket, key.encode(), headers=headers, body=body)
            async with client.download(bucket, key.encode()) as download:
                assert await download.read() == b"not gzip"
                assert download.headers["x-amz-meta-note"] == "two  spaces"
    assert [row["Key"] for row in s3.list_objects_v2(Bucket=bucket)["Contents"]] == sorted(keys)


async def test_multipart_upload(server, s3, bucket):
    async with client_of(server) as client:
        aborted, _ = await client.create_upload(bucket, b"k", {})
        await client.abort_upload(bucket, b"k", aborted)
        upload, _ = await client.create_upload(bucket, b"k", {})
        etag = await client.upload_part(bucket, b"k", upload, 1, b"part")
        done = await client.complete_upload(bucket, b"k", upload, [(1, etag)])
    assert done.headers["etag"] == s3.head_object(Bucket=bucket, Key="k")["ETag"]
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


@pytest.mark.parametrize(
    ("pieces", "raised"),
    [([b"ab", b"cd", KeyError()], KeyError), ([b"ab"], OutboundError), ([b"abcde"], OutboundError)],
)
async def test_a_failed_stream_stores_nothing(server, s3, bucket, pieces, raised):
    async with client_of(server) as client:
        with pytest.raises(raised):
            await client.request("PUT", bucket, b"k", body=Stream(chunks_of(*pieces), 4))
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


async def test_rejected_keys_are_not_retryable(server):
    async with client_of(server, secret_key="wrong-secret") as client:
        with pytest.raises(OutboundError, match="check the secret key") as caught:
            await client.request("GET")
    assert (caught.value.status, caught.value.retryable) == (403, False)


async def test_custom_certificate_authority(https_server, tls_files):
    async with client_of(https_server) as client:
        with pytest.raises(OutboundError, match="supply its CA certificate"):
            await client.request("GET")
    async with client_of(https_server, ca_pem="garbage") as client:
        with pytest.raises(OutboundError, match="PEM"):
            await client.request("GET")
    async with client_of(https_server, ca_pem=tls_files.authority.read_text()) as client:
        assert (await client.request("GET")).status == 200


@pytest.mark.parametrize(
    ("response", "cause", "retryable"),
    [
        (b"HTTP/1.1 307 X\r\nLocation: /other\r\n\r\n", "redirects are not followed", False),
        (b"HTTP/1.1 301 X\r\nx-amz-bucket-region: eu-west-1\r\n\r\n", "region eu-west-1", False),
        (b"HTTP/1.1 503 X\r\n\r\n<html>", "responded with 503", True),
        (b"HTTP/1.1 200 X\r\nContent-Length: 9\r\n\r\nabc", "incomplete response", True),
        (b"HTTP/1.1 200 X\r\n\r\n<Result><Key>", "not a complete Result", True),
        (b"HTTP/1.1 200 X\r\n\r\n <Error><Code>InternalError</Code></Error>", "Internal", True),
        (None, "did not respond in time", True),
    ],
)
async def test_failures_have_a_cause(response, cause, retryable):
    async with client_of_stub(response) as client:
        with pytest.raises(OutboundError, match=cause) as caught:
            (await client.request("GET", "bucket")).document("Result")
    assert caught.value.retryable is retryable


async def test_a_stalled_upload_times_out():
    async with client_of_stub(None) as client:
        body = Stream(chunks_of(*[bytes(4096)] * 50_000), 4096 * 50_000)
        with pytest.raises(OutboundError, match="did not respond in time"):
            await client.request("PUT", "bucket", b"k", body=body)


@pytest.mark.parametrize(
    "url", ["host:9000", "ftp://h", "http://h/b", "http://u:p@h", "http://h:x"]
)
def test_bad_addresses(url):
    with pytest.raises(OutboundError, match="must look like"):
        S3Client(S3Endpoint(url), SystemClock())
