"""What a call to another process costs, as CPU time of both sides together: Unix sockets, RPC and bulk connections.

    .venv/bin/python -m benchmarks.peers_bench

Both ends live in one process, so that its CPU time is the whole price. Calls go 32 at a time, as under load, and one by one.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from time import process_time

import uvloop

from objstore.cluster.peers.bulk_pool import BulkPool
from objstore.cluster.peers.dial import dial
from tests.kit.fakes.framed_pair import beside
from tests.kit.fakes.peer_nodes import node, open_door
from tests.kit.fakes.router_client import raw_router

CALLS = 20_000
BODY = bytes(200)
BLOCK = bytes(4 << 20)
BLOCKS = 128


async def echo(body: bytes) -> bytes:
    return body


async def measure(name: str, call: Callable[[], Awaitable[object]], calls: int) -> None:
    for together in (1, 32):

        async def some(count: int = calls // together) -> None:
            for _ in range(count):
                await call()

        await some(100)
        begun = process_time()
        await asyncio.gather(*(some() for _ in range(together)))
        print(f"{name:12} {together:2} at a time  {(process_time() - begun) / calls * 1e6:8.1f} us")


async def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with beside(Path(directory), raw_router({"echo": echo}, {})) as unix:
            await measure("Unix socket", lambda: unix.call("echo", BODY, deadline_s=60), CALLS)

    async def echo_bulk(body: bytes, _payload: memoryview) -> tuple[bytes, tuple[()]]:
        return body, ()

    async with open_door(node("b"), {"echo": echo}, {"echo-bulk": echo_bulk}) as (address, _):
        async with dial(address, node("a")) as dialed:
            connection = dialed.connection
            await measure("RPC", lambda: connection.call("echo", BODY, deadline_s=60), CALLS)
        pool = BulkPool(address, node("a"))
        await measure("bulk", lambda: pool.exchange("echo-bulk", BODY, deadline_s=60), CALLS // 10)
        begun = process_time()
        for _ in range(BLOCKS):
            await pool.exchange("echo-bulk", b"", [BLOCK], deadline_s=60)
        spent = process_time() - begun
        print(
            f"bulk, 4 MiB blocks          {spent / (BLOCKS * len(BLOCK) / (1 << 30)):8.2f} s a GiB"
        )
        await pool.close()


if __name__ == "__main__":
    uvloop.run(main())
