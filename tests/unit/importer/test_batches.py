"""MergeVersions requests of the importer, against a destination that sends malformed responses."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from objstore.importer.transfer import MergeBatcher
from objstore.operating_system.clock import SystemClock
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry, MergeOutcome

ACCEPTED = msgspec.msgpack.encode([MergeOutcome()])
NOT_UTF8 = b"\x91\x92\xcc\xc8\xa1\xff"


@pytest.mark.parametrize("body", [b"", b"<html>", b"\x90", ACCEPTED[:-1], NOT_UTF8])
def test_malformed_200_response_is_a_retryable_error(body):
    bodies = [body, ACCEPTED]

    async def handle(reader, writer):
        await reader.readuntil(b"last-field")
        sent = bodies.pop(0)
        head = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(sent)
        writer.write(head + sent)
        writer.close()

    async def story():
        entry = MergeEntry(EntryKind.OBJECT, "key", {}, b"last-field")
        async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
            endpoint = S3Endpoint(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
            async with S3Client(endpoint, SystemClock()) as client:
                batcher = MergeBatcher(client, "bucket")
                with pytest.raises(OutboundError, match="invalid response") as raised:
                    await batcher.merge(entry)
                assert raised.value.retryable
                await batcher.merge(entry)

    asyncio.run(story())
    assert not bodies
