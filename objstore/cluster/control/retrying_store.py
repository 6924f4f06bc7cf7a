"""A control store wrapper for startup, which retries writes for as long as the store is unavailable.

A member of etcd that died takes its majority away for a second or two, and a node that starts just then would end. Whoever
changes an item by compare-and-set, and is told no although its first try succeeded, looks what is there, as it does where
others change it.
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
    """`ControlStore` over another one."""

    generation = 0

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self.revision = control.revision
        self.list = control.list
        self.watch = control.watch

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        return await self._patiently(lambda: self._control.get(key))

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        """See `ControlStore`."""
        return await self._patiently(
            lambda: self._control.put(key, value, expected_revision=expected_revision)
        )

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        """See `ControlStore`."""
        return await self._patiently(
            lambda: self._control.delete(key, expected_revision=expected_revision)
        )

    async def _patiently(self, call: Callable[[], Awaitable[T]]) -> T:
        is_told = False
        while True:
            try:
                return await call()
            except (OtherCluster, StorageFull):
                raise
            except Unavailable as error:
                if not is_told:
                    _log.warning("start_waits_for_control_store", cause=str(error))
                is_told = True
            await asyncio.sleep(RETRY_S)
