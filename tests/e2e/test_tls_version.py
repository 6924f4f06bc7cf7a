"""The TLS version of a connection, as the application receives it."""

from __future__ import annotations

import asyncio
import json
import ssl
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from objstore.config.addresses import Address
from objstore.config.settings import ListenSettings
from objstore.config.sockets import bind
from objstore.server.http.listener import Listener
from objstore.server.http.tls import load_tls
from objstore.testing.raw_client import RawCall, RawClient


@pytest.mark.parametrize(
    ("version", "header", "expected"),
    [
        (ssl.TLSVersion.TLSv1_2, b"", "1.2"),
        (ssl.TLSVersion.TLSv1_3, b"", "1.3"),
        (ssl.TLSVersion.TLSv1_3, b"X-Forwarded-Proto: https\r\n", ""),
    ],
)
def test_the_scope_has_the_clients_tls_version(tls_files, version, header, expected):
    """Policies deny old versions; a proxy's own connection says nothing about its client's."""
    seen = []

    async def app(scope, _receive, send):
        seen.append(scope["tls_version"])
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body"})

    async def scenario():
        settings = ListenSettings(trusted_proxies=("127.0.0.1",))
        listener = Listener(app, settings, tls=load_tls(tls_files.cert, tls_files.key))
        sockets = bind(Address("127.0.0.1", 0))
        await listener.start(sockets)
        context = ssl.create_default_context(cafile=tls_files.authority)
        context.maximum_version = version
        reader, writer = await asyncio.open_connection(*sockets[0].getsockname(), ssl=context)
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n" + header + b"\r\n")
        await reader.readuntil(b"\r\n\r\n")
        writer.transport.abort()
        await listener.drain(1)

    asyncio.run(scenario())
    assert seen == [expected]


def test_each_connection_keeps_its_tls_version(https_server):
    """Identical requests over TLS 1.2 and TLS 1.3 are authorized separately."""
    s3, client = https_server.client(), RawClient.of(https_server)

    def read(connection):
        call = client.signed(RawCall("GET", f"/{bucket}/k"))
        connection.request("GET", call.path, headers=dict(call.headers))
        answer = connection.getresponse()
        answer.read()
        return answer.status

    def connect(version):
        context = ssl.create_default_context(cafile=https_server.tls.authority)
        context.maximum_version = version
        return closing(HTTPSConnection("127.0.0.1", https_server.port, context=context))

    with (
        https_server.bucket() as bucket,
        connect(ssl.TLSVersion.TLSv1_3) as new,
        connect(ssl.TLSVersion.TLSv1_2) as old,
    ):
        s3.put_object(Bucket=bucket, Key="k", Body=b"content")
        assert {read(one) for one in [new] * 8 + [old] * 8} == {200}
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject"}
        deny["Resource"] = f"arn:aws:s3:::{bucket}/*"
        deny["Condition"] = {"NumericLessThan": {"s3:TlsVersion": "1.3"}}
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [deny]}))
        assert [read(one) for one in [old, new] * 4] == [403, 200] * 4
