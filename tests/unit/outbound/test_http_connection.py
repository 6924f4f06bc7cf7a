"""Response framing in the HTTP client of OIDC issuers, Vault and etcd."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

from objstore.config.settings import KmsSettings, Secret
from objstore.encryption.vault_client import VaultClient
from objstore.outbound import http
from objstore.outbound.http import Endpoint, HttpConnection
from objstore.server.gateway.issuer_documents import fetch_document

BODY = b'{"data": {"a": 1}}'
UNFRAMED = [
    b"HTTP/1.0 200 OK\r\n\r\n",
    b"HTTP/1.1 200 OK\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
]


@asynccontextmanager
async def closing_server(response):
    """Yield the URL of a server that sends fixed bytes and closes the connection."""

    async def handle(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        writer.close()

    async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"


async def fetch(response):
    async with closing_server(response) as url:
        return await fetch_document(url)


@pytest.mark.parametrize("head", UNFRAMED)
def test_issuer_response_ended_by_close_is_accepted(head):
    assert asyncio.run(fetch(head + BODY)) == BODY


@pytest.mark.parametrize("head", UNFRAMED)
def test_vault_response_ended_by_close_is_accepted_on_each_call(head):
    async def story():
        async with closing_server(head + BODY) as url:
            client = VaultClient(KmsSettings(vault_address=url, vault_token=Secret("token")))
            return [(await client.call("transit/keys/a")).data for _ in range(2)]

    assert asyncio.run(story()) == [{"a": 1}] * 2


@pytest.mark.parametrize(
    "response",
    [
        b"",
        b"HTTP/1.1 200 OK\r\nServer: x\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-LENGTH: 3\r\n\r\n{}",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n",
    ],
)
def test_truncated_response_is_rejected(response):
    with pytest.raises(OSError, match="closed the connection"):
        asyncio.run(fetch(response))


def test_response_ended_by_close_keeps_the_size_limit():
    with pytest.raises(OSError, match="too large"):
        asyncio.run(fetch(UNFRAMED[0] + bytes(256 * 1024 + 1)))


@pytest.mark.parametrize("final", [UNFRAMED[0], b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n"])
def test_interim_responses_are_skipped(final):
    interim = b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n"

    async def handle(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(interim)
        await asyncio.sleep(0.05)
        writer.write(final + b"{}")
        writer.close()

    async def story():
        async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
            return await fetch_document(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")

    assert asyncio.run(story()) == b"{}"


@pytest.mark.parametrize(
    ("rest", "idle_s_max", "connections_count"),
    [
        (b"Content-Length: 2\r\n\r\n{}", 600, 1),
        (b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", 600, 1),
        (b"Connection: close\r\nContent-Length: 2\r\n\r\n{}", 600, 3),
        (b"Content-Length: 2\r\n\r\n{}", 0, 3),
    ],
)
def test_connection_is_reused_unless_closed_or_idle(
    monkeypatch, rest, idle_s_max, connections_count
):
    """A TLS handshake costs etcd and its client ten times as much as a request."""
    monkeypatch.setattr(http, "_IDLE_S_MAX", idle_s_max)
    writers = []

    async def handle(reader, writer):
        writers.append(writer)
        with suppress(EOFError, OSError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(b"HTTP/1.1 200 OK\r\n" + rest)

    async def story():
        async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
            endpoint = Endpoint.of(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
            connection = await HttpConnection.open(endpoint, None)
            for number in range(3):
                if number and not connection.is_reusable:
                    connection.close()
                    connection = await HttpConnection.open(endpoint, None)
                assert (await connection.exchange("/", b"", {})).body == b"{}"
            for each in (connection, *writers):
                each.close()

    asyncio.run(story())
    assert len(writers) == connections_count
