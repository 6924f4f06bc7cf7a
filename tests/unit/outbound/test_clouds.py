"""The S3 client against imitations of cloud services on loopback: credentials, regions and transcoding."""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
from http.server import BaseHTTPRequestHandler
from types import SimpleNamespace

import pytest

from objstore.operating_system.clock import SystemClock
from objstore.outbound.credentials import ProviderChain
from objstore.outbound.errors import OutboundError
from objstore.outbound.regions import Route
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.s3.syntax.dates import iso_date
from tests.kit.fakes.forward_proxy import serving
from tests.kit.fakes.machine_clock import MachineClock

pytestmark = [pytest.mark.anyio, pytest.mark.usefixtures("environ")]
SESSION = {"Version": 1, "SecretAccessKey": "s", "Expiration": "2999-01-01T00:00:00Z"}


@pytest.fixture
def cloud():
    """A server that records requests, and passes them to `respond`."""
    state = SimpleNamespace(requests=[], clock=MachineClock(), respond=lambda _: (200, {}, ""))

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            scope = re.search(r"=(\w+)/\d+/([\w-]+)", self.headers["Authorization"] or "")
            self.key, self.region = scope.groups() if scope else ("", "")
            state.requests.append(self)
            status, headers, body = state.respond(self)
            self.send_response(status)
            for name, value in ({"Content-Length": len(body)} | headers).items():
                if value is not None:
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body.encode())

        do_HEAD = do_PUT = do_GET  # noqa: N815 - the names of http.server

    with serving(Handler) as port:
        state.url = f"http://127.0.0.1:{port}"
        state.client = lambda **given: S3Client(S3Endpoint(state.url, **given), state.clock)
        yield state


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_a_rewritten_profile_replaces_expired_credentials(cloud, tmp_path, method):
    def save(key):
        keys = f"aws_access_key_id={key}\naws_secret_access_key=s\naws_session_token=for-{key}"
        (tmp_path / "credentials").write_text(f"[work]\n{keys}")

    expired = 400, {}, "<Error><Code>ExpiredToken</Code></Error>"
    cloud.respond = lambda request: expired if request.key == "old" else (200, {}, "")
    save("old")
    async with cloud.client(chain=ProviderChain(profile="work")) as client:
        with pytest.raises(OutboundError, match="renew the session") as caught:
            await client.request("GET")
        assert caught.value.retryable
        for key, elapsed_ms in (("new", 1000), ("newer", 60_000)):
            save(key)
            cloud.clock.run(elapsed_ms)
            await client.request(method, "b", b"k")
            assert cloud.requests[-1].headers["x-amz-security-token"] == f"for-{key}"


async def test_requests_share_a_slow_provider_that_does_not_block_the_loop(cloud, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    (tmp_path / "config").write_text(f"[default]\ncredential_process = cat '{pipe}'")

    async def provide():
        with await asyncio.to_thread(pipe.open, "w") as stream:
            json.dump(SESSION | {"AccessKeyId": "slow"}, stream)

    async with cloud.client(chain=ProviderChain()) as client:
        await asyncio.gather(client.request("GET"), client.request("GET"), provide())
    assert [one.key for one in cloud.requests] == ["slow", "slow"]


async def test_a_session_is_renewed_before_it_expires(cloud, environ):
    """A short session is renewed in its last five minutes."""
    environ(AWS_CONTAINER_CREDENTIALS_FULL_URI=cloud.url)
    session = SESSION | {"Token": "t", "Expiration": iso_date(SystemClock().now() + 240_000)}
    cloud.respond = lambda _: (200, {}, json.dumps(session))
    client = cloud.client(chain=ProviderChain())
    for key in ("first", "second"):
        session["AccessKeyId"] = key
        assert (await client.credentials()).access_key == key
        cloud.clock.run(60_000)


async def test_instance_metadata_is_used_only_on_request(cloud, environ):
    environ(AWS_EC2_METADATA_SERVICE_ENDPOINT=cloud.url, AWS_EC2_METADATA_DISABLED="false")
    role = json.dumps(SESSION | {"AccessKeyId": "instance", "Token": "t"})
    cloud.respond = lambda request: (200, {}, role if request.path.endswith("/role") else "role")
    with pytest.raises(OutboundError, match="only on request"):
        await cloud.client(chain=ProviderChain()).credentials()
    assert not (await cloud.client(chain=ProviderChain(optional=True)).credentials()).access_key
    assert not cloud.requests
    found = await cloud.client(chain=ProviderChain(instance_metadata=True)).credentials()
    assert found.access_key == "instance"


async def test_a_missing_profile_or_library_is_named(cloud, monkeypatch):
    with pytest.raises(OutboundError, match="typo"):
        await cloud.client(chain=ProviderChain(profile="typo", optional=True)).credentials()
    monkeypatch.setitem(sys.modules, "botocore.session", None)
    with pytest.raises(OutboundError, match=r"objstore\[aws\]"):
        await cloud.client(chain=ProviderChain()).credentials()


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_each_bucket_is_signed_for_its_region(cloud, method):
    def respond(request):
        region, _, key = request.path[1:].partition("/")
        if request.region == region:
            return 200, {}, ""
        error = f"<Error><Code>AuthorizationHeaderMalformed</Code><Region>{region}</Region></Error>"
        return 400, {} if key else {"x-amz-bucket-region": region}, error

    cloud.respond, regions = respond, ["eu-west-1", "us-east-1", "ap-south-1"]
    async with cloud.client(access_key="a", secret_key="s") as client:
        for _ in range(2):
            cloud.requests.clear()
            for bucket in regions:
                await client.request(method, bucket, b"k")
    assert [one.region for one in cloud.requests] == regions


@pytest.mark.parametrize(
    ("host", "region", "expected"),
    [
        ("s3.amazonaws.com", "eu-west-1", "s3.eu-west-1.amazonaws.com"),
        ("s3-us-west-2.amazonaws.com", "eu-west-1", "s3.eu-west-1.amazonaws.com"),
        (
            "s3-fips.dualstack.us-east-1.amazonaws.com",
            "us-west-2",
            "s3-fips.dualstack.us-west-2.amazonaws.com",
        ),
        ("s3.cn-north-1.amazonaws.com.cn", "cn-northwest-1", "s3.cn-northwest-1.amazonaws.com.cn"),
        ("s3.amazonaws.com", "example.com/", "s3.amazonaws.com"),
        ("s3.us-east-1.example.com", "eu-west-1", "s3.us-east-1.example.com"),
    ],
)
def test_only_aws_hosts_follow_the_region(host, region, expected):
    assert Route(host, "us-east-1").in_region(region).host == expected


@pytest.mark.parametrize(
    ("plain", "compressed", "stored"),
    [
        ({"Content-Length": None}, {}, "gz"),
        ({}, {}, "gz"),
        ({}, {}, "plain"),
        ({"Content-Length": None}, {"Content-Length": None}, "plain"),
    ],
)
async def test_objects_arrive_as_stored(cloud, plain, compressed, stored):
    encoded = 200, compressed | {"Content-Encoding": "gzip"}, "gz"
    cloud.respond = lambda one: (
        encoded if "gzip" in one.headers["Accept-Encoding"] else (200, plain, "plain")
    )
    async with cloud.client() as client, client.download("b", b"k", size=len(stored)) as download:
        assert await download.read() == stored.encode()


async def test_many_and_repeated_headers(cloud):
    headers = {f"x-amz-meta-{number}": "1" for number in range(500)} | {"X-AMZ-META-0": "2"}
    cloud.respond = lambda _: (200, headers, "")
    async with cloud.client() as client:
        assert (await client.request("GET")).headers["x-amz-meta-0"] == "1,2"
