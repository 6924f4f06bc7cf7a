"""The claim with which one node reserves all nodes for its rebuild of etcd.

A claim only prevents wasted work. Safety does not depend on it, because the fences keep two rebuilds apart.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from time import monotonic
from typing import Final

from objstore.cluster.peers.peer import Peer
from objstore.model.errors import ObjstoreError
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import background

__all__ = ["RebuildClaims"]

_CLAIM_S: Final = 5.0
"""A claim lasts this long unless it is renewed, so a node that hangs does not block other rebuilds."""
_RENEW_S: Final = _CLAIM_S / 3
"""The pause between renewals, and the timeout of each. A renewal that times out leaves time to send the next one."""

_CLAIM: Final = Method[tuple[str, bool], bool]("control.claim", 10.0)
"""Takes the address of the claiming node, and True to claim the called node or False to release it.
Returns False if another node holds the claim."""


class RebuildClaims:
    """Records which node has claimed this one, and claims the nodes for this node's own rebuild."""

    def __init__(self, address: str, peers: Sequence[Peer]) -> None:
        self._address = address
        self._peers = peers
        self._claiming = asyncio.Lock()
        self._claimant = ""
        """The address of the node that has claimed this one, or an empty string."""
        self._claimed_at_s = 0.0

    def register(self, router: Router) -> None:
        router.register(_CLAIM, self._handle_claim)

    @property
    def is_claimed(self) -> bool:
        """Whether some node, possibly this one, is rebuilding etcd. A claim ends when it expires or its node disconnects."""
        connected = {peer.address for peer in self._peers if peer.is_connected}
        is_claimant_running = self._claimant == self._address or self._claimant in connected
        return is_claimant_running and monotonic() < self._claimed_at_s + _CLAIM_S

    @property
    def is_claiming(self) -> bool:
        """Whether a task of this node is inside `claim_all`."""
        return self._claiming.locked()

    @asynccontextmanager
    async def claim_all(self, lost: Collection[str]) -> AsyncIterator[bool]:
        """Claim this node and all connected peers that are not `lost`, for the length of the block.

        Yield False if another node holds a claim. All nodes claim in the order of the addresses, which prevents a livelock.
        """
        peers = {
            peer.address: peer
            for peer in self._peers
            if peer.is_connected and peer.address not in lost
        }
        async with self._claiming, AsyncExitStack() as stack:
            has_all = True
            for address in sorted([self._address, *peers]):
                # The release is registered first, because a claim can take effect although its call fails.
                stack.push_async_callback(self._send, peers, address, is_wanted=False)
                if not await self._send(peers, address, is_wanted=True):
                    has_all = False
                    break
            if has_all:
                await stack.enter_async_context(background(partial(self._renew, peers.values())))
            yield has_all

    async def _send(self, peers: Mapping[str, Peer], address: str, *, is_wanted: bool) -> bool:
        """Claim or release the node at `address`. Return False if another node holds its claim.

        An older release knows no claims, and counts as claimed. A failed release is ignored, because the claim expires.
        """
        request = (self._address, is_wanted)
        if address == self._address:
            return await self._handle_claim(request)
        try:
            return await _CLAIM.call(peers[address], request)
        except ObjstoreError as error:
            if is_wanted and not is_unknown_method(error):
                raise
        return True

    async def _renew(self, peers: Collection[Peer]) -> None:
        """Renew the claim on this node and on `peers`, until cancelled."""
        # True claims the node, and False would release it. A renewal is simply a repeated claim.
        request = (self._address, True)
        while True:
            await asyncio.sleep(_RENEW_S)
            await self._handle_claim(request)
            await _CLAIM.broadcast(peers, request, timeout_s=_RENEW_S)

    async def _handle_claim(self, request: tuple[str, bool]) -> bool:
        """Grant, renew or release a node's claim on this node. Return False if another node holds the claim."""
        claimant, is_wanted = request
        if self.is_claimed and self._claimant != claimant:
            return False
        self._claimant = claimant if is_wanted else ""
        self._claimed_at_s = monotonic()
        return True
