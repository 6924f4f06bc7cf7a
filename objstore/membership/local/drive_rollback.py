"""Detection of a drive that was restored from a filesystem snapshot, which otherwise looks like a crash.

A leader knows up to which entry each follower has acknowledged its log, and a follower knows what its leader has committed. A
crash loses neither, so a shorter log means a rollback. The leader refills the log by itself, but the drive also lacks the shards
written since it was taken. Nodes keep this knowledge in memory, so a rollback while all other nodes restart goes unnoticed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.jobs.rebuild import mark_for_rebuild
from objstore.metadata.replicas.discard_check import read_progress
from objstore.metadata.replicas.host import ReplicaHost
from objstore.metadata.replicas.log import LogEnd
from objstore.model.names import DriveId, PartitionId
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["rebuild_if_rolled_back", "register_acknowledged"]

_Acknowledged = dict[ReplicaId, dict[PartitionId, int]]

_ACKNOWLEDGED: Final = Method[list[ReplicaId], _Acknowledged]("replicas.acknowledged", 3.0)
"""Returns the last entry that each of these replicas has acknowledged to the node, or committed as its leader."""

_log = structlog.get_logger("objstore.replicas")


def register_acknowledged(router: Router, host: ReplicaHost, leader_commits: _Acknowledged) -> None:
    async def acknowledged(replicas: list[ReplicaId]) -> _Acknowledged:
        found: _Acknowledged = {}
        for replica in replicas:
            led = [each for each in host.voted_by(replica) if host.is_serving(each)]
            progress = await read_progress(host, led) or {}
            found[replica] = entries = dict(leader_commits.get(replica, {}))
            for partition, each in progress.items():
                entries[partition] = max(entries.get(partition, 0), each.durable.get(replica, 0))
        return found

    router.register(_ACKNOWLEDGED, acknowledged)


async def rebuild_if_rolled_back(
    control: ControlStore,
    peers: Sequence[Client],
    logs: Mapping[ReplicaId, Mapping[PartitionId, LogEnd]],
    slots: Iterable[DriveId],
) -> None:
    """Mark all `slots` of this node for a rebuild if one of its `logs` went backwards. Call it before the logs take part."""
    responses = (await _ACKNOWLEDGED.broadcast(peers, list(logs))).responses.values()
    shorter = {
        partition
        for response in responses
        for replica, entries in response.items()
        for partition, entry in entries.items()
        if (end := logs[replica].get(partition)) is not None and end.entry < entry
    }
    if shorter:
        cause = "this node was restored to an older state; its missing shards are rebuilt from the other nodes"
        _log.warning("node_rolled_back", partitions=len(shorter), cause=cause)
        for slot in slots:
            await mark_for_rebuild(control, slot)
