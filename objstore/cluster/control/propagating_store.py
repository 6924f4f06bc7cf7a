"""A control store wrapper for the S3 request path. A write returns only after it has taken effect in every process and node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

from objstore.cluster.control.keys import CONFIGURATIONS, IMPORTS, SHARE_COUNTERS
from objstore.cluster.control.store import ControlStore
from objstore.cluster.control.view import Write

__all__ = ["Propagate", "PropagatingStore"]

Propagate: TypeAlias = Callable[[Write], Awaitable[None]]

_NOT_AWAITED: Final = (CONFIGURATIONS, SHARE_COUNTERS, IMPORTS)
"""Key prefixes whose writes return without waiting until all processes and nodes see them.

A bucket configuration takes effect only through a later write of the bucket record. The other two prefixes hold statistics.
"""


class PropagatingStore:
    """A `ControlStore` that waits after each successful write, by calling `propagate`, until all processes and nodes see it.

    Writes under the key prefixes in `_NOT_AWAITED` do not wait.
    """

    def __init__(self, store: ControlStore, propagate: Propagate | None) -> None:
        self.propagate = propagate
        """A callback that waits until all processes and nodes see a write. None if this is the only server process."""
        self.revision, self.get, self.list = store.revision, store.get, store.list
        self.watch = store.watch
        self._store = store

    @property
    def generation(self) -> int:
        return self._store.generation

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        revision = await self._store.put(key, value, expected_revision=expected_revision)
        if revision is not None:
            await self._await(Write(key, revision))
        return revision

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        is_deleted = await self._store.delete(key, expected_revision=expected_revision)
        if is_deleted:
            await self._await(Write(key, expected_revision or 0, is_delete=True))
        return is_deleted

    async def _await(self, write: Write) -> None:
        if self.propagate is not None and not write.key.startswith(_NOT_AWAITED):
            await self.propagate(write)
