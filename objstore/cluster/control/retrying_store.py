"""A control store wrapper for startup, which retries calls for as long as the store is unavailable.

When an etcd member dies, etcd can lack a leader for a second or two, and a node that starts at that moment would exit. A retried
compare-and-set can fail because its first attempt succeeded. Callers handle that like any conflict, by reading the item again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import structlog

from objstore.cluster.control.store import ControlStore, Item
from objstore.model.errors import OtherCluster, StorageFull, Unavailable

__all__ = ["RetryingControlStore"]

T = TypeVar("T")

RETRY_S: Final = 0.2

_log = structlog.get_logger("objstore.control")


class RetryingControlStore:
    """A `ControlStore` that retries `get`, `put` and `delete` after `Unavailable`."""

    generation = 0

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self.revision = control.revision
        self.list = control.list
        self.watch = control.watch

    async def get(self, key: str) -> Item | None:
        return await self._retry(lambda: self._control.get(key))

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        return await self._retry(
            lambda: self._control.put(key, value, expected_revision=expected_revision)
        )

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        return await self._retry(
            lambda: self._control.delete(key, expected_revision=expected_revision)
        )

    async def _retry(self, call: Callable[[], Awaitable[T]]) -> T:
        is_logged = False
        while True:
            try:
                return await call()
            except (OtherCluster, StorageFull):
                raise
            except Unavailable as error:
                if not is_logged:
                    _log.warning("start_waits_for_control_store", cause=str(error))
                is_logged = True
            await asyncio.sleep(RETRY_S)
