"""Bulk requests over the framed connection."""

from __future__ import annotations

import asyncio

import pytest

from objstore.model.errors import StorageFull, Unavailable
from objstore.rpc.framed_bulk import (
    IN_FLIGHT_BYTES_MAX,
    PAYLOAD_BYTES_MAX,
    FramedBulk,
    register_framed_bulk,
)
from tests.kit.fakes.router_client import RouterClient, raw_router


async def echo(body, payload):
    await asyncio.sleep(0)
    if body == b"full":
        raise StorageFull("drive is full")
    return body, [payload, b"!"]


def node_and_call(*, is_released=False):
    node = RouterClient(raw_router({}, {"echo": echo}))
    if not is_released:
        register_framed_bulk(node.router)
    framed = FramedBulk(node)

    async def call(size, method="echo", body=b"body"):
        client = framed.client(size)
        response, payload = await client.exchange(method, body, [b"a", bytes(size)], deadline_s=1)
        assert (response, bytes(payload)) == (body, b"a" + bytes(size) + b"!")

    return node, call


def test_large_payloads_and_those_beyond_the_limit_in_flight_use_bulk_connections():
    node, call = node_and_call()
    count = IN_FLIGHT_BYTES_MAX // PAYLOAD_BYTES_MAX

    async def scenario():
        await call(PAYLOAD_BYTES_MAX + 1)
        await asyncio.gather(*(call(PAYLOAD_BYTES_MAX) for _ in range(count + 1)))
        await call(0)

    asyncio.run(scenario())
    assert node.transports == ["bulk", *["framed"] * count, "bulk", "framed"]


def test_node_without_the_method_is_asked_once():
    node, call = node_and_call(is_released=True)
    for _ in range(2):
        asyncio.run(call(10))
    assert node.transports == ["framed", "bulk", "bulk"]


def test_errors_of_the_enclosed_request_are_raised_without_a_second_attempt():
    node, call = node_and_call()
    with pytest.raises(StorageFull):
        asyncio.run(call(10, body=b"full"))
    with pytest.raises(Unavailable):
        asyncio.run(call(10, method="unknown"))
    assert node.transports == ["framed", "framed"]
