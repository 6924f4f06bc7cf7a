"""Expelled nodes: those that `cluster recover` declared lost when it overruled their majority.

Together, such nodes still hold a majority of the old etcd and of the old catalog, whose history conflicts with the recovered one.
Their jobs could delete shards that the recovered catalog refers to. So every node refuses their connections. An expelled node
that learns of this stops, and leaves a marker so that it cannot start later while the recovered nodes are offline.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

from objstore.cluster.control.keys import EXPELLED
from objstore.cluster.control.store import ControlStore
from objstore.cluster.peers.peers import Peers
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.drive_management.startup.labels import read_labels
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.runtime.tasks import Pacer, supervised
from objstore.storage.atomic_files import replace_file

__all__ = ["EXPELLED", "Expulsion", "enforce_expulsion"]

_POLL_S: Final = 0.2


class Expulsion:
    """Keeps expelled nodes away from this node, and stops this node if it is expelled."""

    def __init__(self, peers: Peers, node_id: NodeId, directories: Sequence[Path]) -> None:
        self._peers = peers
        self._node_id = node_id
        self._directories = directories
        self._control: ControlStore | None = None

    async def follow(self, control: ControlStore) -> None:
        """Apply the list in the control store, now and from now on. Raises `StartupError` if this node is in it."""
        self._control = control
        await self.check()

    def unfollow(self) -> None:
        """Stop reading the control store. It closes before the watch ends."""
        self._control = None

    async def check(self, *, reads_marker: bool = False) -> None:
        """Raise `StartupError` if this node is expelled."""
        peers = self._peers
        if self._control is not None:
            items = await self._control.list(EXPELLED)
            peers.expelled.update(item.key.removeprefix(EXPELLED) for item in items)
        if self._node_id in peers.expelled or any(peer.expels for peer in peers.others):
            await asyncio.to_thread(self._mark)
        elif not (reads_marker and await asyncio.to_thread(self._is_marked)):
            return
        raise StartupError(
            "`cluster recover` declared this node lost, and the cluster has continued without its data",
            next_step="start it with new directories, and keep the old ones: they may hold writes that no other node has",
        )

    async def watch(self) -> None:
        """Repeat `check` after each change of the peers or the mirror, until cancelled."""
        pacer = Pacer(self._peers.changes)
        while True:
            await self.check()
            await pacer.pause(_POLL_S, is_quiet=True)

    def _markers(self) -> list[Path]:
        """Return the marker's path on each drive of this node, which excludes bare mount points and other nodes' disks."""
        labels = read_labels(self._directories).items()
        return [at / FOLDER / "expelled" for at, label in labels if label.node == self._node_id]

    def _mark(self) -> None:
        for marker in self._markers():
            with suppress(OSError):  # The node stops in any case.
                marker.parent.mkdir(mode=0o700, exist_ok=True)
                replace_file(marker.absolute(), b"")

    def _is_marked(self) -> bool:
        return any(os.access(marker, os.F_OK) for marker in self._markers())


@asynccontextmanager
async def enforce_expulsion(
    peers: Peers, node_id: NodeId, directories: Sequence[Path]
) -> AsyncIterator[Expulsion]:
    """End the block with `StartupError` as soon as this node learns that it is expelled."""
    expulsion = Expulsion(peers, node_id, directories)
    await expulsion.check(reads_marker=True)
    try:
        async with supervised(expulsion.watch):
            yield expulsion
    except ExceptionGroup as group:
        if isinstance(cause := group.exceptions[0], StartupError):
            raise cause from None
        raise
