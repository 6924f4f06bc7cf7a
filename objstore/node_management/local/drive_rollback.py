"""Detection of a drive that was restored from a filesystem snapshot, which otherwise looks like a crash.

A leader knows up to which entry each follower has acknowledged its log, and a follower knows what its leader has committed. A
crash loses neither, so a shorter log means a rollback. The leader refills the log by itself, but the drive also lacks the shards
written since then.

That comparison takes one RPC at startup, but it misses a rollback if the other nodes have restarted too, or if the lost writes
were in partitions without a replica on this node. After an unclean shutdown, `RollbackCheck` therefore looks for the shards.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from time import monotonic
from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.consensus import ReplicaId
from objstore.drive_management.directories import DataDirectories
from objstore.jobs.healing.partition_walk import PartitionWalk, Slice
from objstore.jobs.healing.rebuild import mark_for_rebuild, marked_for_rebuild
from objstore.jobs.healing.reference_lookup import look_up
from objstore.jobs.job import Job, JobState, Scope
from objstore.metadata.reference_scan import ScannedCatalog
from objstore.metadata.replicas.hosting.discard_check import read_progress
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.log import LogEnd
from objstore.model.errors import ObjstoreError, ShardMissing
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.replication.locations import Drives, ShardLocations, located, shard_ids
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import gather
from objstore.storage import ShardId

__all__ = ["RollbackCheck", "rebuild_if_rolled_back", "register_acknowledged"]

_Acknowledged = dict[ReplicaId, dict[PartitionId, int]]

_ACKNOWLEDGED: Final = Method[list[ReplicaId], _Acknowledged]("replicas.acknowledged", 3.0)
"""Returns the last entry that each of these replicas has acknowledged to the node, or committed as its leader."""
_DUTY_PERCENT: Final = 33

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
        await _rebuild(control, slots, partitions=len(shorter))


async def _rebuild(control: ControlStore, slots: Iterable[DriveId], **evidence: object) -> None:
    cause = "this node was restored to an older state; its missing shards are rebuilt from the other nodes"
    _log.warning("node_rolled_back", **evidence, cause=cause)
    for slot in slots:
        await mark_for_rebuild(control, slot)


class RollbackCheck(Job):
    """Reads the header of each local shard once after an unclean shutdown, and requests a rebuild if one is missing.

    An unconditional rebuild would make every drive count as empty after a power failure of the whole cluster.
    """

    name = "rollback-check"
    scope = Scope.NODE

    def __init__(
        self,
        control: ControlStore,
        catalog: ScannedCatalog,
        drives: Drives,
        rings: ShardLocations,
        local: DataDirectories,
    ) -> None:
        super().__init__()
        self._control = control
        self._catalog = catalog
        self._drives = drives
        self._rings = rings
        self._local = local
        self._walk = PartitionWalk.start() if local.was_interrupted else PartitionWalk({})

    async def work(self) -> JobState:
        """Check one slice. An error only postpones it, because the status already reports an unavailable catalog or etcd."""
        walk, started_s = self._walk, monotonic()
        if not walk.pending:
            self._walk = walk.retry()
            return JobState.IDLE
        pieces = []
        try:
            pieces.append(await walk.read(self._catalog, next(iter(walk.pending))))
            await self._check(pieces[0])
        except ObjstoreError:
            walk.retry_later(pieces)
            return JobState.IDLE
        await self.throttle(min(self.interval_s, monotonic() - started_s), _DUTY_PERCENT)
        return JobState.BUSY

    async def _check(self, piece: Slice) -> None:
        for reference in piece.references:
            if await self._lacks_shard(extent := reference.extent):
                current = await look_up(self._catalog, piece.partition, reference)
                if current and current.extent == extent:  # It was not deleted or moved meanwhile.
                    slots = [each.slot for each in self._local.listed if each.drive]
                    await _rebuild(self._control, slots, data_id=extent.data_id.hex())
                    self._walk = PartitionWalk({})
                    return

    async def _lacks_shard(self, extent: Extent) -> bool:
        """Return whether a local shard is missing that can be rebuilt, and that no running rebuild covers."""
        await self._rings.catch_up(extent.ring_version)
        for block in range(extent.blocks_count):
            slots, shards = located(self._rings, extent, block), shard_ids(extent, block)
            for slot, shard in zip(slots, shards, strict=True):
                if (
                    slot in self._local.drives
                    and await self._is_missing(slot, shard)
                    and slot not in await marked_for_rebuild(self._control)
                    and sum(await gather(map(self._is_missing, slots, shards))) <= extent.scheme.m
                ):
                    return True
        return False

    async def _is_missing(self, slot: DriveId | None, shard: ShardId) -> bool:
        try:
            if slot is not None and slot in self._drives:
                await self._drives[slot].stat(shard)
        except ObjstoreError as error:
            return isinstance(error, ShardMissing)
        return slot is None
