"""Waiting for catalog reads on other nodes, for as long as those make progress.

A read on a hard disk can take longer than any timeout that would notice a silent node in time. So the RPCs have a long timeout,
and a caller that has waited for a while asks the node whether it is reading its disks. That is enough, because the node itself
fails each read that hangs. A node of an older release does not know the question, and so gets the retry timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from objstore.metadata.cluster_catalog.background_calls import BackgroundCalls
from objstore.metadata.sqlite.shared_reader import LookupKind
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.runtime import timeouts

__all__ = ["READING", "READ_S_MAX", "RemoteReads"]

T = TypeVar("T")

READ_S_MAX: Final = 120.0
READING: Final = Method[None, bool]("led.reading", 2.0)
"""The RPC that asks whether a node has catalog lookups that need the disk and make progress."""
BULK_READS_MAX: Final = {LookupKind.LISTING: 4, LookupKind.SCAN: 2}
"""The bulk connections to one node that slow reads may take. The others remain for shards and point lookups."""
CHECKS_COUNT: Final = 8
"""The checks per retry timeout."""


class RemoteReads:
    """Create it on the event loop that uses it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[asyncio.Timeout, tuple[RemoteNode, float]] = {}
        """Each call in flight, with its node and the time of its start."""
        self._slots: dict[tuple[str, LookupKind], asyncio.Semaphore] = {}
        self._questions = BackgroundCalls()
        self._is_watched = False

    async def close(self) -> None:
        await self._questions.close()

    async def call(
        self, node: RemoteNode, rpc: Callable[[], Awaitable[T]], bulk: LookupKind | None
    ) -> T:
        """Make an RPC. `bulk` is the kind of the read if it uses the bulk transport.

        Raises `TimeoutError` if the node shows no progress for the retry timeout.
        """
        async with asyncio.timeout(None) as timeout:
            self._waiting[timeout] = node, self._loop.time()
            if not self._is_watched:
                self._watch()
            try:
                if bulk not in BULK_READS_MAX:
                    return await rpc()
                new = asyncio.Semaphore(BULK_READS_MAX[bulk])
                async with self._slots.setdefault((node.node_id, bulk), new):
                    return await rpc()
            finally:
                del self._waiting[timeout]

    def _watch(self) -> None:
        """Give a deadline to the calls that are not quick, and ask their nodes. One timer is cheaper than one for each call."""
        retry_s = timeouts.current.retry_s
        before = self._loop.time() - retry_s / CHECKS_COUNT
        slow = {}
        for timeout, (node, since) in self._waiting.items():
            if since < before and not timeout.expired():
                slow[node.node_id] = node
                if timeout.when() is None:
                    timeout.reschedule(since + retry_s)
        for node in slow.values():
            self._questions.start(self._ask(node))
        self._is_watched = bool(self._waiting)
        if self._is_watched:
            self._loop.call_later(retry_s / CHECKS_COUNT, self._watch)

    async def _ask(self, node: RemoteNode) -> None:
        if await READING.call(node, None):
            until = self._loop.time() + timeouts.current.retry_s
            for timeout, (other, _) in self._waiting.items():
                if other.node_id == node.node_id and not timeout.expired():
                    timeout.reschedule(until)
