"""Confirmation that a write to etcd has reached a mirror on a drive.

A rebuild of etcd reads only mirrors, so a running node's write succeeds only when a mirror that survives a crash has it. That is
normally the writer's own mirror. A gateway or a node without a working drive keeps its mirror in a temporary folder, and so needs
the confirmation of a peer. The settlement rule in `recovery/rebuild_rules.py` relies on this.

A mirror counts when most of its files have the change. The first file alone is not enough, because it normally shares a drive
with the etcd member. A node that restarted without that drive would rebuild etcd from a copy that lacks the change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from objstore.cluster.control.problems import UNCONFIRMED, public_error
from objstore.etcd.drives.placement import ControlDirectory
from objstore.etcd.mirror.messages import Position
from objstore.etcd.propagation.serving_leases import CONFIRM
from objstore.model.errors import ObjstoreError
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime import timeouts
from objstore.runtime.tasks import cancel_and_wait

__all__ = ["DurableWrites"]

_STORED: Final = Method[tuple[int, ...], bool](
    "control.stored", CONFIRM.timeout_s + timeouts.current.mirror_stall_s
)
"""Waits until the called node's mirror has reached a position, and returns whether that is on a drive.

The time limit includes the wait for a copy of that mirror that stalls.
"""


class DurableWrites:
    """Waits until this node's writes are in a mirror on a drive, and confirms those of its peers."""

    def __init__(self, home: ControlDirectory, peers: Sequence[RemoteNode]) -> None:
        self._home = home
        self._control = home.control
        self._peers = peers

    def register(self, router: Router) -> None:
        router.register(_STORED, self._is_stored)

    async def confirm(self) -> None:
        """Return when most files of a mirror on drives have all changes of the local mirror.

        If that must be a peer's mirror and no peer confirms it, the method raises `Unavailable`.
        It returns at once if the nodes do not rebuild etcd by themselves.
        """
        if not self._control.is_rebuilt_if_lost():
            return
        await self._control.files.await_copies()
        if self._home.is_mirror_on_drive:
            return
        if self._home.is_starting:
            return  # Every start repeats the registration, and a mirror can move to a drive only after it.
        position = tuple(self._control.newest)
        loop = asyncio.get_running_loop()
        connected = [peer for peer in self._peers if peer.is_connected]
        calls = [loop.create_task(_is_stored_at(peer, position)) for peer in connected]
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
        """Wait until the local mirror has reached a peer's position. Return whether a rebuild would find the changes here."""
        wanted = Position.of(position)
        await self._control.reach(wanted)
        await self._control.files.await_copies()
        # A rebuild that has begun since the peer's write may have missed it.
        is_same_etcd = self._control.fence == wanted.recoveries
        return self._home.is_mirror_on_drive and is_same_etcd


async def _is_stored_at(peer: RemoteNode, position: tuple[int, ...]) -> bool:
    """Return whether a peer confirms that its mirror has reached `position` and is on a drive. A failed call counts as False."""
    try:
        return await _STORED.call(peer, position)
    except ObjstoreError as error:
        if not is_unknown_method(error):
            return False
    # Release 0.4.0 does not say where its mirror is, so any response to `CONFIRM` counts.
    # A node that is still starting also lacks `_STORED`, but it rejects this call too.
    responses, _ = await CONFIRM.broadcast([peer], position)
    return bool(responses)
