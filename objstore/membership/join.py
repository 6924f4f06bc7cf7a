"""Joining a cluster: connects to the peers before anything is formatted, so that a rejected node leaves no trace."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

import structlog

from objstore import __version__
from objstore.cluster.peers.bulk_stream import TakeBuffer
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.addresses import parse_address
from objstore.config.cluster_secret import read_secret_file, secret_file_notice
from objstore.config.nodes import listed_nodes, own_node
from objstore.config.settings import ClusterSettings
from objstore.config.sockets import bind
from objstore.model.instant import Clock
from objstore.model.limits import MIB
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.storage import AlignedBuffers

__all__ = ["asked_by_worker", "joined", "nodes_notice"]

_FIRST_CONTACT_S: Final = 3.0
_BUFFERS_KEPT_BYTES_MAX: Final = 32 * MIB
"""Memory for shards that is kept for the next ones."""
_OWN_ADDRESS: Final = (
    "give each node an address of its own machine as --peer-address; two nodes never share one"
)
_UNKNOWN_NAME: Final = (
    "look for a typo, or make the name known to all nodes, by DNS or in /etc/hosts"
)

_log = structlog.get_logger("objstore.peers")


@asynccontextmanager
async def joined(cluster: ClusterSettings, node_id: NodeId, clock: Clock) -> AsyncIterator[Peers]:
    """Be one of the nodes for the length of the block. Raises `StartupError`."""
    if cluster.cluster_secret_file is None:
        raise StartupError("cluster_secret_file is missing")
    secrets = read_secret_file(cluster.cluster_secret_file)
    if problem := secret_file_notice(cluster.cluster_secret_file):
        _log.warning("cluster_secret_open", cause=problem)
    own = _own(cluster, secrets, node_id, clock)
    async with Peers(own, _listen(own.about.address), take=_buffers()) as peers:
        if objections := await peers.first_contact(_FIRST_CONTACT_S):
            raise StartupError(
                *objections, next_step="nothing was changed here; do that, and start again"
            )
        yield peers


def asked_by_worker(
    cluster: ClusterSettings, secrets: Sequence[ClusterSecret], clock: Clock
) -> Peers:
    """Return the other nodes for a worker of this one: it has no name among them, and nobody asks it."""
    return Peers(_own(cluster, secrets, NodeId(""), clock), [], take=_buffers())


def _buffers() -> TakeBuffer:
    """Return where shards from other nodes land: a drive writes from there without a copy."""
    return AlignedBuffers(kept_bytes_max=_BUFFERS_KEPT_BYTES_MAX).take


def _own(
    cluster: ClusterSettings, secrets: Sequence[ClusterSecret], node_id: NodeId, clock: Clock
) -> LocalNode:
    about = Handshake(
        node_id=node_id,
        session=clock.now(),
        address=own_node(cluster),
        zone=cluster.zone,
        version=__version__,
        nodes=listed_nodes(cluster),
    )
    return LocalNode([credentials_of(secret) for secret in secrets], about, clock)


def nodes_notice(peers: Peers) -> str:
    """Say how many of the others do not answer; names are for those who have the secret."""
    away = sum(view.state not in {"self", "alive"} for view in peers.views())
    if not away:
        return ""
    return f"{away} of {len(peers.others) + 1} nodes do not answer: `objstore-node cluster status` names them"


def _listen(address: str) -> list[socket.socket]:
    try:
        return bind(parse_address(address))
    except StartupError as refusal:
        is_unknown = isinstance(refusal.__cause__, socket.gaierror)
        raise StartupError(
            f"peer_address: {refusal.causes[0]}",
            next_step=_UNKNOWN_NAME if is_unknown else _OWN_ADDRESS,
        ) from refusal
