"""Joining a cluster: connects to the peers before anything is formatted, so that a rejected node leaves no trace."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import structlog

from objstore import __version__
from objstore.cluster.cluster_time import CorrectedClock
from objstore.cluster.peers.bulk_stream import Allocator
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.handshake import OTHER_CLUSTER, Handshake
from objstore.cluster.peers.local_node import DIFFERENT_SECRETS, LocalNode
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.roster import Roster
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.cluster_secret import read_secret_file, secret_file_notice
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings
from objstore.model.instant import Clock
from objstore.model.limits import MIB
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.node_management.joining.peer_address import bind_peer_address
from objstore.node_management.joining.seeds import Seeds
from objstore.observability.readiness import Readiness
from objstore.runtime.tasks import Loop
from objstore.storage import AlignedBuffers

__all__ = ["asked_by_worker", "find_cluster", "listening", "nodes_notice", "report_wait"]

_FIRST_CONTACT_S: Final = 3.0
_LONE_START_S: Final = 3.0
"""Members dial an offline node at least this often."""
_SURVEY_S: Final = 0.5
_BUFFERS_KEPT_BYTES_MAX: Final = 32 * MIB
"""Memory for shards that is kept for reuse."""
_UNCHANGED: Final = "fix this and start the node again; nothing was changed on it"

_log = structlog.get_logger("objstore.peers")


@asynccontextmanager
async def listening(
    cluster: ClusterSettings,
    roster: Roster,
    clock: Clock,
    readiness: Readiness,
    drives_digest: Callable[[], int],
) -> AsyncIterator[Peers]:
    """Listen on the peer address and dial the nodes of the roster, for the length of the block. Raises `StartupError`."""
    if cluster.cluster_secret_file is None:
        raise StartupError("cluster_secret_file is missing")
    secrets = read_secret_file(cluster.cluster_secret_file)
    if problem := secret_file_notice(cluster.cluster_secret_file):
        _log.warning("cluster_secret_open", cause=problem)
    sockets = await bind_peer_address(roster.address, partial(report_wait, readiness))
    local = _local_node(cluster, secrets, roster.node_id, clock, roster.founders)
    async with Peers(
        local, sockets, take=_buffers(), roster=roster, drives_digest=drives_digest
    ) as peers:
        yield peers


async def find_cluster(peers: Peers, readiness: Readiness) -> Loop:
    """Wait until the roster has the members or the founders. Return the loop that keeps surveying the seeds.

    Raises `StartupError` if the other nodes reject this one.
    """
    roster, seeds = peers.roster, Seeds(peers)
    readiness.step = "finding the other nodes"
    if list(roster.founders) == [roster.address] and not roster.knows_cluster:
        # This may be the first node of a cluster that has grown since, restarted with an empty directory.
        await asyncio.sleep(_LONE_START_S)
    while True:
        waiting, objections = await asyncio.gather(
            seeds.survey(), peers.first_contact(_FIRST_CONTACT_S)
        )
        causes = seeds.copies or objections or (seeds.refusals if waiting else ())
        if causes and not _may_be_their_fault(causes, peers):
            raise StartupError(*causes, next_step=_UNCHANGED)
        waiting = "; ".join(causes) or waiting
        if not waiting:
            return seeds.follow
        report_wait(readiness, waiting)
        await asyncio.sleep(_SURVEY_S)


def _may_be_their_fault(causes: Sequence[str], peers: Peers) -> bool:
    """Return whether to wait, because the rejecting nodes may be on wrong volumes, or at most half have another secret."""
    others = {*peers.roster.seeds, *peers.addresses} - {peers.address}
    rest = {cause for cause in causes if OTHER_CLUSTER not in cause}
    return all(DIFFERENT_SECRETS in cause for cause in rest) and 2 * len(rest) <= len(others)


def report_wait(readiness: Readiness, cause: str) -> None:
    if cause != readiness.step:
        _log.warning("cluster_not_joined", cause=cause)
    readiness.step = cause


def asked_by_worker(
    cluster: ClusterSettings, secrets: Sequence[ClusterSecret], node_id: NodeId, clock: Clock
) -> Peers:
    """Return the peers of a worker of this node. A worker dials anonymously and does not listen."""
    roster = Roster(address=own_node(cluster), node_id=node_id, has_cluster=True)
    return Peers(_local_node(cluster, secrets, "", clock, ()), [], take=_buffers(), roster=roster)


def _buffers() -> Allocator:
    """Return the allocator of receive buffers for shards. They are aligned, so a drive writes them without a copy."""
    return AlignedBuffers(arena_bytes=_BUFFERS_KEPT_BYTES_MAX).take


def _local_node(
    cluster: ClusterSettings,
    secrets: Sequence[ClusterSecret],
    node_id: str,
    clock: Clock,
    founders: Sequence[str],
) -> LocalNode:
    """Peers see the system clock, so that `cluster status` shows its error."""
    about = Handshake(
        node_id=node_id,
        session=clock.now(),
        address=own_node(cluster),
        zone=cluster.zone,
        version=__version__,
        nodes=tuple(founders),
        corrects_clock=isinstance(clock, CorrectedClock),
    )
    system = clock.system if isinstance(clock, CorrectedClock) else clock
    return LocalNode([credentials_of(secret) for secret in secrets], about, system)


def nodes_notice(peers: Peers) -> str:
    """Count the nodes that do not respond. The text is served without authentication, so it names none."""
    away = sum(view.state not in {"self", "alive"} for view in peers.views())
    if not away:
        return ""
    return f"no response from {away} of {len(peers.others) + 1} nodes: `objstore-node cluster status` lists them"
