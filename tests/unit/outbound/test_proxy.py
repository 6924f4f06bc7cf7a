"""Every outbound HTTP client reaches a host that only the proxy can resolve."""

from __future__ import annotations

import asyncio
import re
import socket
import ssl

import pytest
from structlog.testing import capture_logs

from objstore.config.settings import KmsSettings, Secret
from objstore.encryption.vault_client import VaultClient
from objstore.model.errors import KmsUnavailable
from objstore.model.targets import Target
from objstore.operating_system.clock import SystemClock
from objstore.outbound.errors import OutboundError, ProxyError
from objstore.outbound.proxy import proxy_for
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.outbound.senders.pool import send_once
from objstore.outbound.senders.sender import Message
from objstore.outbound.tls import client_context
from objstore.server.gateway import issuer_documents
from tests.kit.clients.certificates import make_certificates
from tests.kit.fakes.forward_proxy import LOGIN, ForwardProxy, serving

pytestmark = pytest.mark.anyio


async def call_s3(url, ca):
    async with S3Client(S3Endpoint(url, "a", "s", ca_pem=ca.read_text()), SystemClock()) as client:
        await client.request("GET", "bucket")


async def call_webhook(url, ca):
    await send_once(Target("t", "webhook", url, {"ca": ca.read_text()}), [Message("", b"{}")])


async def call_vault(url, ca):
    client = VaultClient(
        KmsSettings(vault_address=url, vault_ca_file=ca, vault_token=Secret("t")), timeout_s=60
    )
    try:
        await client.call("sys/health")
    finally:
        client.close()


async def call_issuer(url, _):
    try:
        await issuer_documents.fetch_document(url)
    finally:
        issuer_documents._tls_context.cache_clear()


@pytest.fixture(scope="module")
def proxy():
    with serving(ForwardProxy) as port:
        yield f"127.0.0.1:{port}"


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("call", [call_s3, call_webhook, call_vault, call_issuer])
async def test_clients_use_the_proxy_and_hide_its_password(call, scheme, proxy, environ, tmp_path):
    files, heads = make_certificates(tmp_path, names=("far.invalid",)), []
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.cert, files.key)
    variable = f"{scheme.upper()}_PROXY"
    environ(SSL_CERT_FILE=files.authority, **{variable: f"http://{LOGIN}@{proxy}"})
    issuer_documents._tls_context.cache_clear()

    async def respond(reader, writer):
        heads.append(head := (await reader.readuntil(b"\r\n\r\n")).lower())
        await reader.readexactly(sum(map(int, re.findall(rb"content-length: (\d+)", head))))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
        writer.transport.abort()

    tls = context if scheme == "https" else None
    async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=tls) as server:
        url = f"{scheme}://far.invalid:{server.sockets[0].getsockname()[1]}"
        await call(url, files.authority)
    assert b"host: far.invalid:" in heads[0]
    assert b"proxy" not in heads[0]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for value, cause in {
            f"ann:other-secret@{proxy}": "user name and password",
            f"{LOGIN}@127.0.0.1:{closed.getsockname()[1]}": "refused",
            f"socks5://{LOGIN}@{proxy}": "must look like",
        }.items():
            environ(**{variable: value})
            with (
                capture_logs() as logs,
                pytest.raises((OutboundError, OSError, KmsUnavailable)) as caught,
            ):
                await call(url, files.authority)
            shown = f"{caught.value} {logs}"
            assert cause in shown
            assert variable in shown
            assert "secret" not in shown


async def test_signed_keys_pass_the_proxy_unchanged(server, s3, bucket, proxy, environ):
    environ(http_proxy=f"{LOGIN}@{proxy}")
    url = server.endpoint_url.replace("127.0.0.1", "far.invalid")
    async with S3Client(
        S3Endpoint(url, server.access_key, server.secret_key), SystemClock()
    ) as client:
        await client.request("PUT", bucket, b"a/..//b %2F", body=b"1")
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["Key"] == "a/..//b %2F"


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("", "localhost a.localhost 127.0.0.2 [::1]", "example.com 10.0.0.1"),
        ("*", "example.com [fd00::1]", ""),
        ('"a.test, .B.test *.c.test"', "a.test x.a.test b.test. x.c.test", "xa.test test"),
        ("a.test:443,[fd00::1]:1", "a.test [fd00::1]:1", "a.test:1 [fd00::1]"),
        ("10.0.0.0/8,fd00::/8,192.0.2.1", "10.1.2.3 [fd00::1] 192.0.2.1", "192.0.2.10 a.test"),
    ],
)
def test_exceptions(no_proxy, direct, proxied):
    variables = {"HTTPS_PROXY": "proxy:3128", "NO_PROXY": no_proxy}
    assert not any(proxy_for(f"https://{host}", variables) for host in direct.split())
    assert all(proxy_for(f"https://{host}", variables) for host in proxied.split())
    assert proxy_for("http://example.com", variables) is None


@pytest.mark.parametrize("value", ["https://p", "p:x", "p:70000", "a..b", "[1]", "http://"])
def test_malformed_proxies(value):
    with pytest.raises(ProxyError, match="http_proxy must look like"):
        proxy_for("http://example.com", {"http_proxy": value})


def test_certificates_are_verified_alike_on_every_python():
    flags = client_context().verify_flags
    assert ssl.VERIFY_X509_STRICT not in flags
    assert ssl.VERIFY_X509_PARTIAL_CHAIN in flags
