"""Slow clients hold a bounded sum of memory, however many they are."""

from __future__ import annotations

import asyncio

from objstore.model.limits import KIB, MIB
from objstore.server.http.protocol import queue_bytes


async def _app(scope, receive, send) -> None:
    """Never asked."""


def test_many_slow_clients_do_not_hold_a_mebibyte_each(connect, state) -> None:
    """4,096 downloads that nobody read on with took 5 GiB, beside what they had asked the drives for."""

    async def scenario() -> None:
        assert connect(_app).transport.queue_bytes == 1 * MIB
        state.connections.update(range(1_023))
        assert connect(_app).transport.queue_bytes < 128 * KIB

    asyncio.run(scenario())
    assert sum(map(queue_bytes, range(128))) == 128 * MIB
    assert sum(map(queue_bytes, range(4_096))) < 640 * MIB
