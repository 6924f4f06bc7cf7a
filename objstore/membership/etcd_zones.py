"""The coordinator's part in spreading the etcd members over the zones (`objstore.cluster.etcd.zone_spread`)."""

from __future__ import annotations

from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.etcd.zone_spread import ZONES_MIN
from objstore.cluster.feature_level import FeatureGate
from objstore.jobs.job import Job, JobState, Scope
from objstore.membership.etcd_node import EtcdNode
from objstore.membership.removal import EtcdMembership
from objstore.model.features import ETCD_ZONES

__all__ = ["EtcdZoneJob"]

_LOOK_S: Final = 10.0

_log = structlog.get_logger("objstore.cluster")


class EtcdZoneJob(Job):
    """Removes a surplus etcd member from the fullest zone, but only while all nodes respond and all members serve."""

    name = "etcd-zones"
    scope = Scope.COORDINATOR

    def __init__(
        self, control: ControlStore, node: EtcdNode, membership: EtcdMembership | None
    ) -> None:
        """`membership` is None for an external etcd."""
        super().__init__()
        self.interval_s = _LOOK_S
        self._control = control
        self._node = node
        self._membership = membership

    async def work(self) -> JobState:
        spread = await self._node.zone_spread()
        if self._membership is None or len(set(spread.zones.values())) < ZONES_MIN:
            return JobState.IDLE
        members, nodes = await self._node.members(), list(spread.zones)
        has_joiner = any(spread.target_size(n, members, nodes) for n in nodes if n not in members)
        if not (has_joiner or spread.surplus(members, nodes)):
            return JobState.IDLE
        # The nodes that join wait for this feature level too.
        if not await FeatureGate(self._control).is_available(ETCD_ZONES):
            return JobState.IDLE
        parts = await self._node.parts(nodes)
        if len(parts) < len(nodes) or not all(m in parts and parts[m].is_serving for m in members):
            return JobState.IDLE
        surplus = spread.surplus(members, [node for node in nodes if parts[node].has_program])
        if surplus is not None:
            await self._membership.resign(surplus)
            _log.info("etcd_member_left_zone", member=str(surplus), zone=spread.zones[surplus])
        return JobState.IDLE
