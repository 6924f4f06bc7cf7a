"""The serving lease: a node's short-lived permission to serve requests, granted once its copy of etcd is confirmed current.

Each process checks the lease before a request. `ServingLeases` renews it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from objstore.cluster.control.problems import NO_LEASE, public_error
from objstore.cluster.control.store import ControlStore, MirroredStore

__all__ = ["LEASE_WORD", "WAIT_S", "Lease", "serving_check"]

LEASE_WORD: Final = 1
"""Index of the shared memory word that holds the expiry time of the node's serving lease, in ms of the boot clock."""
WAIT_S: Final = 10.0
"""How long a request waits for an expired lease to be renewed, so that a brief pause or network fault causes no error."""
_POLL_S: Final = 0.02


class Lease:
    """A node's time-limited permission to serve requests. A renewal can only move the expiry time later.

    The callback `read_end_s` returns the expiry time, and `now_s` the current time. Both are in seconds of the boot clock.
    """

    def __init__(self, read_end_s: Callable[[], float], now_s: Callable[[], float]) -> None:
        self._read_end_s = read_end_s
        self._now_s = now_s
        self._end_s = 0.0

    def is_held(self) -> bool:
        now_s = self._now_s()
        if now_s >= self._end_s:
            self._end_s = self._read_end_s()
        return now_s < self._end_s

    async def wait(self, check: Callable[[], None]) -> None:
        """Wait until the lease covers the time of this call, or raise `Unavailable` after `WAIT_S`.

        On an overloaded cluster, a renewal can have expired when it arrives. It still proves that this node has every change
        that was acknowledged before its end, and a later change is concurrent with the caller's request.

        `check` is called repeatedly during the wait, and can raise an exception to end it early.
        """
        called_s = self._now_s()
        while self._read_end_s() <= called_s:
            if self._now_s() >= called_s + WAIT_S:
                raise public_error(NO_LEASE)
            await asyncio.sleep(_POLL_S)
            check()


def serving_check(control: ControlStore, lease: Lease | None) -> Callable[[], Awaitable[None]]:
    """Return the check that precedes each request. Only a standalone server has no lease.

    The check returns when this node has every acknowledged change of buckets, keys and policies, or raises `Unavailable`.
    """
    require_current = (
        control.require_current if isinstance(control, MirroredStore) else lambda: None
    )

    async def ensure_current() -> None:
        require_current()
        if lease is not None and not lease.is_held():
            await lease.wait(require_current)

    return ensure_current
