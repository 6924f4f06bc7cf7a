"""The coordinator's part in choosing the etcd members (`objstore.etcd.member.plan`)."""

from __future__ import annotations

from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.etcd.initial_members import NodeAddress
from objstore.etcd.member.plan import ZONES_MIN
from objstore.etcd.node_role import EtcdNode
from objstore.etcd.removal import EtcdMembership
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.features import ETCD_ZONES

__all__ = ["EtcdMembersJob"]

_LOOK_S: Final = 10.0

_log = structlog.get_logger("objstore.cluster")


class EtcdMembersJob(Job):
    """Removes abandoned learners, and a surplus etcd member while all data nodes respond and all members serve."""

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
        if self._membership is not None:
            await self._node.remove_abandoned_learners()
            if (surplus := await self._surplus()) is not None:
                await self._membership.resign(surplus)
                _log.info("etcd_member_left_zone", member=str(surplus))
                # The next member may have to leave too. Until then, etcd needs it for a majority.
                return JobState.BUSY
        return JobState.IDLE

    async def _surplus(self) -> NodeAddress | None:
        plan, members = await self._node.plan(), await self._node.members()
        nodes = [node for node in plan.zones if node in members or node not in plan.idle]
        has_joiner = any(plan.target_size(n, members, nodes) for n in nodes if n not in members)
        if not (has_joiner or plan.surplus(members, nodes)):
            return None
        # The nodes that join wait for this feature level too.
        is_spread = len(set(plan.zones.values())) >= ZONES_MIN
        if is_spread and not await FeatureGate(self._control).is_available(ETCD_ZONES):
            return None
        parts = await self._node.parts(nodes)
        if len(parts) < len(nodes) or not all(m in parts and parts[m].is_serving for m in members):
            return None
        # A node of release 0.2.0 would join again, unless the zones are the reason.
        if not all(part.version for part in parts.values()) and (plan.idle or not is_spread):
            return None
        candidates = [node for node in nodes if parts[node].has_program]
        return plan.surplus(members, candidates, kept=self._node.address)
