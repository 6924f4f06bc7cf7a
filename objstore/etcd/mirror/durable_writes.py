"""A running node's write to etcd succeeds only when a mirror on a drive has it, because a rebuild reads only mirrors.

That is normally the writer's own mirror. But that of a gateway or of a node without a working drive is lost in a crash.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from objstore.cluster.control.problems import UNCONFIRMED, public_error
from objstore.etcd.mirror.directory import ControlDirectory
from objstore.etcd.mirror.messages import Position
from objstore.etcd.mirror.serving_leases import CONFIRM
from objstore.model.errors import ObjstoreError
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import cancel_and_wait

__all__ = ["DurableWrites"]

_STORED: Final = Method[tuple[int, ...], bool]("control.stored", 5.0)
"""Waits until the called node's mirror has reached a position, and returns whether that is on a drive."""


class DurableWrites:
    """Confirms this node's writes, and those of its peers."""

    def __init__(self, home: ControlDirectory, peers: Sequence[RemoteNode]) -> None:
        self._home = home
        self._control = home.control
        self._peers = peers

    def register(self, router: Router) -> None:
        router.register(_STORED, self._is_stored)

    async def confirm(self) -> None:
        """Return when a drive has all changes of the local mirror. Raises `Unavailable`."""
        if self._home.is_mirror_on_drive or not self._control.is_rebuilt_if_lost():
            return
        if self._home.is_starting:
            return  # Every start repeats the registration, and a mirror can move to a drive only after it.
        position, loop = tuple(self._control.newest), asyncio.get_running_loop()
        calls = [loop.create_task(_ask(p, position)) for p in self._peers if p.is_connected]
        try:
            pending = set(calls)
            while pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if any(call.result() for call in done):
                    return
        finally:
            await cancel_and_wait(calls)
        raise public_error(UNCONFIRMED)

    async def _is_stored(self, position: tuple[int, ...]) -> bool:
        await self._control.reach(wanted := Position.of(position))
        # A rebuild that has begun since then may have missed the change.
        return self._home.is_mirror_on_drive and self._control.fence == wanted.recoveries


async def _ask(peer: RemoteNode, position: tuple[int, ...]) -> bool:
    try:
        return await _STORED.call(peer, position)
    except ObjstoreError as error:
        if not is_unknown_method(error):
            return False
    # Release 0.4.0 does not say where its mirror is. A node that is still starting rejects this call too.
    return bool((await CONFIRM.broadcast([peer], position)).responses)
