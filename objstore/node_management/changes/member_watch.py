"""The member watch: keeps the peers of a process equal to the node records in its control store."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random
from typing import Final

from objstore.cluster.control.store import CLUSTER_KEY, ControlStore
from objstore.cluster.control.view import ControlView
from objstore.cluster.nodes import NODES, list_nodes
from objstore.cluster.peers.peers import Peers
from objstore.cluster.stored_rings import METADATA_RINGS, holds_data
from objstore.model.errors import Unavailable
from objstore.runtime.tasks import Pacer, background

__all__ = ["MemberWatch"]

_REFRESH_S: Final = 1.0
"""How often changes that are not in the node records are applied, such as the address that a peer announces."""


class MemberWatch:
    """Reads only the local mirror, so it also works while etcd is down."""

    def __init__(self, peers: Peers, control: ControlStore) -> None:
        self._peers = peers
        self._control = control

    async def load(self) -> None:
        """Apply the current records. Raises `Unavailable`."""
        self._peers.roster.records = tuple((await list_nodes(self._control)).values())
        self._peers.changes.notify()
        await self._refresh()

    async def follow(self) -> None:
        """Apply every change of the records. Runs until cancelled."""
        changed = asyncio.Event()
        jitter = Random()  # noqa: S311 - spreads retries
        view = ControlView(self._control, NODES, jitter=jitter, on_change=lambda _: changed.set())
        async with background(view.follow, self._follow_peers):
            while await changed.wait():
                changed.clear()
                try:
                    await self.load()
                except Unavailable:
                    changed.set()
                    await asyncio.sleep(_REFRESH_S)

    async def _follow_peers(self) -> None:
        peers, pacer = self._peers, Pacer(self._peers.changes)
        while True:
            is_settled = bool(peers.local.about.cluster) and not peers.roster.provisional
            is_quiet = is_settled and all(peer.is_connected for peer in peers.others)
            await pacer.pause(_REFRESH_S, is_quiet=is_quiet)
            with suppress(Unavailable):
                await self._refresh()

    async def _refresh(self) -> None:
        peers, roster = self._peers, self._peers.roster
        cluster = peers.local.about.cluster
        if not cluster:
            items = await self._control.list(CLUSTER_KEY, limit=1)
            cluster = next((item.value.decode() for item in items if item.key == CLUSTER_KEY), "")
        roster.has_cluster = roster.has_cluster or bool(cluster)
        if cluster and roster.provisional and await self._are_founders_recorded():
            roster.drop_absent({p.address: p.node_id for p in peers.others if p.is_connected})
        peers.refresh(cluster)

    async def _are_founders_recorded(self) -> bool:
        """Return whether the node records have the address of every founder that the cluster needs.

        The first metadata ring of a new cluster waits for the founders. A converted standalone store has that ring from the
        start, but its node has no address until it registers.
        """
        if not await self._control.list(METADATA_RINGS, limit=1):
            return False
        for record in self._peers.roster.records:
            if not record.address and await holds_data(self._control, record.node_id):
                return False
        return True
