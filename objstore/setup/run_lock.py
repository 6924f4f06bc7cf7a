"""The lock that lets only one run of a setup file write at a time, in the whole cluster (`docs/formats/control.md`)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from time import monotonic
from typing import Final

from objstore.cluster.control.keys import SETUP_LOCK_KEY
from objstore.cluster.control.store import ControlStore
from objstore.model.errors import OperationAborted, Unavailable

ABANDONED_AFTER_S: Final = 45.0
"""Another node takes a lock that is not renewed for this long. The time exceeds that for which one write of a run can wait."""
_RENEW_INTERVAL_S: Final = 2.0
"""The shortest time between two renewals, so that a run of many quick writes does not need a renewal for each."""
_POLL_INTERVAL_S: Final = 0.1
"""How often a waiting node reads the lock, which bounds its delay after the lock is released."""
_ABSENT_REVISION: Final = 0
"""The expected revision of a control-store item that must not exist."""


class RunLock:
    """A control-store item that names the node which runs a setup file.

    Taking the lock is a write, so it also brings the node's mirror of the control store up to date.
    """

    def __init__(self, control: ControlStore, node: str) -> None:
        self._control = control
        self._node = node.encode()
        self._local_lock = asyncio.Lock()
        """Orders the runs of this node, which the item cannot tell apart."""
        self._revision = _ABSENT_REVISION
        """The revision of this node's last write of the item."""
        self._renewed_at_s = 0.0

    @asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        """Wait for the lock, hold it for the block, and then release it."""
        async with self._local_lock:
            await self._acquire()
            try:
                yield
            finally:
                # If the release fails, other nodes take the lock once it counts as abandoned.
                with suppress(Unavailable):
                    await self._control.delete(SETUP_LOCK_KEY, expected_revision=self._revision)

    async def renew(self) -> None:
        """Write the lock again if a renewal is due, to show that its holder is alive. A run calls this before each write.

        Raises `OperationAborted` if another node has taken the lock.
        """
        if monotonic() - self._renewed_at_s <= _RENEW_INTERVAL_S:
            return
        if not await self._write_lock(self._revision):
            raise OperationAborted("Another node has taken over the setup.")

    async def _acquire(self) -> None:
        """Wait until the lock is free, abandoned, or left over from an earlier run of this node, and then take it."""
        # Each renewal changes the item. Measuring how long it stays the same needs no clock that the nodes share.
        previous_item = None
        unchanged_since_s = monotonic()
        while True:
            item = await self._control.get(SETUP_LOCK_KEY)
            if item != previous_item:
                previous_item = item
                unchanged_since_s = monotonic()
            is_abandoned = monotonic() - unchanged_since_s > ABANDONED_AFTER_S
            if item is None or item.value == self._node or is_abandoned:
                revision = item.revision if item else _ABSENT_REVISION
                if await self._write_lock(revision):
                    return
            await asyncio.sleep(_POLL_INTERVAL_S)

    async def _write_lock(self, expected_revision: int) -> bool:
        """Write this node's name into the lock with a compare-and-set. Return False if the item has another revision."""
        sent_at_s = monotonic()
        revision = await self._control.put(
            SETUP_LOCK_KEY, self._node, expected_revision=expected_revision
        )
        if not revision:
            return False
        self._revision = revision
        self._renewed_at_s = sent_at_s
        return True
