"""Typed methods and the router, over both real transports."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from objstore.cluster.peers.bulk_pool import BulkPool
from objstore.cluster.peers.dial import dial
from objstore.model.errors import InvariantError, NoSuchUpload, Unavailable
from objstore.rpc.method import BulkMethod, Method, SizedMethod
from objstore.rpc.router import Router
from tests.kit.fakes.peer_nodes import listening, node
from tests.kit.fakes.router_client import RouterClient

LONG_S = 600.0
ADD = Method[tuple[int, int], int]("add", LONG_S)
ADD_BULK = BulkMethod[tuple[int, int], int]("add-bulk", LONG_S)


async def add(request):
    return sum(request)


async def add_bulk(request, payload):
    return sum(request), [payload]


def adder():
    router = Router()
    router.register(ADD, add)
    router.register_bulk(ADD_BULK, add_bulk)
    return router


@asynccontextmanager
async def clients():
    async with listening(node("b"), adder()) as (address, _), dial(address, node("a")) as dialed:
        pool = BulkPool(address, node("a"))
        try:
            yield dialed.connection, pool
        finally:
            await pool.close()


@pytest.mark.parametrize("body", [b"", b"\xc1", b"\x92\x01", b"\x92\x01\xa1x", b"\x92\x01\x02\x03"])
def test_a_malformed_request_gets_an_error_and_the_connection_stays(body):
    async def scenario():
        async with clients() as (framed, bulk):
            with pytest.raises(InvariantError, match="add"):
                await framed.call(ADD.name, body, deadline_s=LONG_S)
            with pytest.raises(InvariantError, match="add-bulk"):
                await bulk.exchange(ADD_BULK.name, body, deadline_s=LONG_S)
            assert await ADD.call(framed, (1, 2)) == 3
            assert await ADD_BULK.call(bulk, (1, 2), [b"a", b"b"]) == (3, b"ab")

    asyncio.run(scenario())


def test_an_unknown_method_is_distinguishable_from_a_malformed_response():
    async def scenario():
        async with clients() as (framed, bulk):
            for kind, name, client in ((Method, "add", framed), (BulkMethod, "add-bulk", bulk)):
                with pytest.raises(Unavailable) as unknown:
                    await kind[None, None]("newer", LONG_S).call(client, None)
                assert unknown.value.detail == {"method": "newer"}
                with pytest.raises(Unavailable, match="malformed response") as malformed:
                    await kind[tuple[int, int], str](name, LONG_S).call(client, (1, 2))
                assert not malformed.value.detail

    asyncio.run(scenario())


def test_a_name_is_registered_once_across_both_transports():
    router = adder()
    for name in (ADD.name, ADD_BULK.name):
        with pytest.raises(InvariantError, match="twice"):
            router.register(Method[None, None](name, LONG_S), add)
        with pytest.raises(InvariantError, match="twice"):
            router.copy().register_bulk(BulkMethod[None, None](name, LONG_S), add_bulk)


def test_a_broadcast_returns_the_result_of_each_peer():
    async def refuse(_request):
        raise NoSuchUpload

    current, older, refusing = RouterClient(adder()), RouterClient(Router()), RouterClient(Router())
    refusing.router.register(ADD, refuse)
    responses, errors = asyncio.run(ADD.broadcast([older, current, refusing], (1, 2)))
    assert responses == {current: 3}
    assert {peer: type(error) for peer, error in errors.items()} == {
        older: Unavailable,
        refusing: NoSuchUpload,
    }


def test_a_sized_method_chooses_the_transport_by_the_size_of_the_request():
    method, peer = SizedMethod[list[int], int]("sum", LONG_S), RouterClient(Router())
    peer.router.register(method, add)
    for count in (1, 100):
        assert asyncio.run(method.call(peer, [1] * count, framed_bytes_max=50)) == count
    assert peer.transports == ["framed", "bulk"]
