"""Peer health for workers: the main process shares what its heartbeats show, so that an idle worker needs few of its own."""

from __future__ import annotations

import asyncio
from typing import Final

from objstore.cluster.failure_detector import Health
from objstore.cluster.peers.peers import Peers
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import QUIET_S, until_tick, wait_for_event

__all__ = ["follow_peer_health", "register_peer_health"]

_RETRY_S: Final = 0.5
_States = dict[NodeId, tuple[Health, int]]
"""The health of each peer, and the digest of its drives."""
_STATES: Final = Method[_States, _States]("worker.peer-health", 24 * 3_600.0, is_control=True)
"""Takes the states that the worker knows. If they are current, the response waits for a change."""


def register_peer_health(router: Router, peers: Peers) -> None:
    def states() -> _States:
        watch, nodes = peers.watch, [peer.node_id for peer in peers.others if peer.node_id]
        return {node: (watch.health(node), watch.drive_digests.get(node, 0)) for node in nodes}

    async def after(known: _States) -> _States:
        if states() == known:
            await wait_for_event(peers.changes.next, until_tick(QUIET_S))
        return states()

    router.register(_STATES, after)


async def follow_peer_health(main: Client, peers: Peers) -> None:
    """Run in a worker until cancelled."""

    def wake_all(_transition: object) -> None:
        for peer in peers.others:
            peer.wake()

    peers.watch.on_change = wake_all
    known: _States = {}
    while True:
        try:
            before, known = known, await _STATES.call(main, known)
        except ObjstoreError:
            await asyncio.sleep(_RETRY_S)
            continue
        for peer in peers.others:
            state = known.get(peer.node_id)
            peer.may_rest = state is not None and state[0] is Health.ALIVE
            if state is not None and state != before.get(peer.node_id):
                peers.watch.reported[peer.node_id] = state[0]
                peer.wake()
