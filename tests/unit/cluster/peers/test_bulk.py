"""Bulk requests between nodes over real sockets and TLS."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from objstore.cluster.peers import bulk_pool
from objstore.cluster.peers.bulk_pool import CONNECTIONS_MAX, BulkPool
from objstore.cluster.peers.payload_budget import PayloadBudget
from objstore.cluster.peers.sealed_payload import STEP_BYTES
from objstore.model.errors import InvariantError, ShardMissing, SlowDown, Unavailable
from objstore.rpc.method import BulkMethod
from objstore.rpc.router import Router
from tests.kit.fakes.peer_nodes import listening, node, open_door, silent_address

LONG_S = 600.0


@asynccontextmanager
async def pool_to(address, **options):
    """Give the requests of node a."""
    pool = BulkPool(address, options.pop("own", None) or node("a"), **options)
    try:
        yield pool
    finally:
        await pool.close()


class Gate:
    """A method whose requests wait until they are let through."""

    def __init__(self):
        self.open = asyncio.Event()
        self.began = asyncio.Queue()

    async def __call__(self, body, payload):
        self.began.put_nowait(body)
        await self.open.wait()
        return body, [payload]


def test_a_node_that_has_used_its_share_of_memory_waits_and_blocks_no_other() -> None:
    async def scenario():
        gate, router = Gate(), Router()
        router.register_bulk(BulkMethod[bytes, bytes]("write", LONG_S), gate, lambda _: 600)
        async with (
            listening(node("b"), router, PayloadBudget(1000)) as (address, _),
            pool_to(address) as greedy,
            pool_to(address, own=node("c")) as other,
        ):
            writes = [greedy.exchange("write", b"a", [b"1"], deadline_s=LONG_S) for _ in range(6)]
            waiting = asyncio.gather(*writes)
            assert await gate.began.get() == b"a"
            last = asyncio.get_running_loop().create_task(
                other.exchange("write", b"c", [b"2"], deadline_s=LONG_S)
            )
            assert await gate.began.get() == b"c"
            assert gate.began.empty()
            gate.open.set()
            assert [bytes(one.payload) for one in (*await waiting, await last)] == [b"1"] * 6 + [
                b"2"
            ]

    asyncio.run(scenario())


def test_response_payloads_arrive_intact_in_buffers_that_the_caller_allocates() -> None:

    async def scenario():
        async def turn(body, payload):
            return body, [payload[half:], payload[:half]] if (half := len(payload) // 2) else []

        taken = []

        def take(size):
            taken.append(size)
            return memoryview(bytearray(size))

        async with (
            open_door(node("b"), bulk_methods={"turn": turn}) as (address, _),
            pool_to(address, take=take) as pool,
        ):
            sizes = [0, 2, 100_001, 3_000_000] * 4
            answers = await asyncio.gather(
                *(
                    pool.exchange("turn", b"%d" % size, [bytes(size - 1), b"x"], deadline_s=LONG_S)
                    for size in sizes
                    if size
                ),
                pool.exchange("turn", b"0", deadline_s=LONG_S),
            )
            for body, payload in answers:
                size = int(body)
                assert len(payload) == size
                if size:
                    assert payload[(size + 1) // 2 - 1] == ord("x")
            received = [size for size in taken if size != STEP_BYTES]
            assert sorted(received) == sorted(size for size in sizes if size)

    asyncio.run(scenario())


def test_remote_error_is_raised_and_the_connection_stays_open() -> None:
    """A missing shard is a normal response, and its rebuild must not wait for a new connection."""

    async def scenario():
        async def refuse(_body, _payload):
            raise ShardMissing("gone", shard="s")

        async def fail(_body, _payload):
            raise ZeroDivisionError

        async with (
            open_door(node("b"), bulk_methods={"refuse": refuse, "fail": fail}) as (address, _),
            pool_to(address) as pool,
        ):
            with pytest.raises(ShardMissing) as refused:
                await pool.exchange("refuse", b"", [b"payload"], deadline_s=LONG_S)
            assert refused.value == ShardMissing("gone", shard="s")
            with pytest.raises(InvariantError, match="ZeroDivisionError"):
                await pool.exchange("fail", b"", deadline_s=LONG_S)
            with pytest.raises(ShardMissing):
                await pool.exchange("refuse", b"", deadline_s=LONG_S)

    asyncio.run(scenario())


def test_request_waits_and_then_raises_slow_down_if_all_connections_are_busy() -> None:
    """Memory and threads stay bounded, and `SlowDown` means that nothing was sent."""

    async def scenario():
        gate = Gate()
        async with (
            open_door(node("b"), bulk_methods={"m": gate}) as (address, _),
            pool_to(address, retry_timeout_s=0.01) as pool,
        ):
            under_way = [
                asyncio.get_running_loop().create_task(
                    pool.exchange("m", b"%d" % n, deadline_s=LONG_S)
                )
                for n in range(CONNECTIONS_MAX)
            ]
            for _ in under_way:
                await gate.began.get()
            with pytest.raises(SlowDown):
                await pool.exchange("m", b"one more", deadline_s=LONG_S)
            under_way[0].cancel()
            with pytest.raises(SlowDown):  # its thread is as busy as before
                await pool.exchange("m", b"one more", deadline_s=LONG_S)
            assert gate.began.empty()
            gate.open.set()
            assert [(await each).body for each in under_way[1:]] == [
                b"%d" % n for n in range(1, CONNECTIONS_MAX)
            ]

    asyncio.run(scenario())


def test_request_keeps_its_place_in_the_queue_while_the_node_responds(monkeypatch) -> None:
    """The pool's clock advances only with the responses, and the queue takes many times the retry timeout."""
    answered = []
    start_s = time.monotonic()
    monkeypatch.setattr(bulk_pool, "monotonic", lambda: start_s + len(answered) * 0.0001)

    async def slow(body, _payload):
        await asyncio.sleep(0.02)
        answered.append(body)
        return body, []

    async def scenario():
        async with (
            open_door(node("b"), bulk_methods={"m": slow}) as (address, _),
            pool_to(address, retry_timeout_s=0.002) as pool,
        ):
            await pool.exchange("m", b"first", deadline_s=LONG_S)
            bodies = [b"%d" % n for n in range(5 * CONNECTIONS_MAX)]
            calls = (pool.exchange("m", body, deadline_s=LONG_S) for body in bodies)
            assert [response.body for response in await asyncio.gather(*calls)] == bodies

    asyncio.run(scenario())


def test_missing_response_raises_unavailable() -> None:
    """The shard may have been written, so the outcome is unknown (trap T7)."""

    async def scenario():
        gate = Gate()
        async with open_door(node("b"), bulk_methods={"m": gate}) as (address, _):
            async with pool_to(address) as pool:
                with pytest.raises(Unavailable):
                    await pool.exchange("m", b"late", deadline_s=0.05)
                cut = asyncio.get_running_loop().create_task(
                    pool.exchange("m", b"cut", deadline_s=LONG_S)
                )
                while await gate.began.get() != b"cut":
                    pass
            with pytest.raises(Unavailable, match="unknown"):
                await cut

    asyncio.run(scenario())


def test_idle_connection_closed_by_the_peer_is_not_reused() -> None:
    """The first request after a peer's restart must succeed."""

    async def scenario():
        async def echo(body, _payload):
            return body, ()

        where = []
        own = replace(node("a"), route=lambda _: where[-1])
        async with pool_to("b:9002", own=own) as pool:
            for life in (b"1", b"2"):
                async with open_door(node("b"), bulk_methods={"echo": echo}) as (address, _):
                    where.append(address)
                    assert (await pool.exchange("echo", life, deadline_s=LONG_S)).body == life

    asyncio.run(scenario())


def test_rejected_bulk_connection_reports_the_reason() -> None:

    async def scenario():
        with silent_address() as silent:
            await ask_in_vain(silent)

    async def ask_in_vain(silent):
        async with (
            open_door(node("b")) as (address, _),
            pool_to(address, own=node("a", secrets=(2,))) as stranger,
            pool_to(address, own=node("b")) as itself,
            pool_to(silent) as nobody,
        ):
            for pool, why in (
                (stranger, "different cluster secrets"),
                (itself, "lists it twice"),
                (nobody, "cannot connect"),
            ):
                with pytest.raises(Unavailable, match=why):
                    await pool.exchange("m", b"", deadline_s=LONG_S)

    asyncio.run(scenario())
