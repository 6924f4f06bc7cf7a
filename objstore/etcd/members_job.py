"""The coordinator's part in choosing the etcd members (`objstore.etcd.member.plan`)."""

from __future__ import annotations

from typing import Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.etcd.initial_members import NodeAddress, is_serving
from objstore.etcd.member.plan import ZONES_MIN
from objstore.etcd.node_role import EtcdNode
from objstore.etcd.removal import EtcdMembership
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.features import ETCD_ZONES

__all__ = ["EtcdMembersJob"]

_INTERVAL_S: Final = 10.0
"""How often the coordinator checks the members. Each check requests the member list from etcd."""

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
        self.interval_s = _INTERVAL_S
        self._control = control
        self._node = node
        self._membership = membership

    async def work(self) -> JobState:
        """Remove the abandoned learners and at most one surplus member."""
        if self._membership is None:
            return JobState.IDLE
        await self._node.remove_abandoned_learners()
        surplus = await self._surplus_member()
        if surplus is None:
            return JobState.IDLE
        await self._membership.resign(surplus)
        _log.info("etcd_member_left_zone", member=str(surplus))
        # The next member may have to leave too. Until then, etcd needs it for a majority.
        return JobState.BUSY

    async def _surplus_member(self) -> NodeAddress | None:
        """Return the node whose member should leave etcd now, or None if there is none or its removal has to wait."""
        plan = await self._node.plan()
        members = await self._node.members()
        nodes = [node for node in plan.zones if node in members or node not in plan.idle]
        non_members = [node for node in nodes if node not in members]
        should_any_join = any(plan.target_size(node, members, nodes) > 0 for node in non_members)
        if not should_any_join and plan.surplus(members, nodes) is None:
            return None
        # In a new cluster, this call also raises the feature level, for which the nodes that should join wait.
        is_spread = len(set(plan.zones.values())) >= ZONES_MIN
        if is_spread and not await FeatureGate(self._control).is_available(ETCD_ZONES):
            return None
        reports = await self._node.member_reports(nodes)
        do_all_respond = len(reports) == len(nodes)
        if not do_all_respond or not all(is_serving(member, reports) for member in members):
            return None
        # A node of release 0.2.0 would join again, unless the zones are the reason.
        has_older_release = not all(report.version for report in reports.values())
        are_zones_the_reason = is_spread and not plan.idle
        if has_older_release and not are_zones_the_reason:
            return None
        candidates = [node for node in nodes if reports[node].has_program]
        return plan.surplus(members, candidates, kept=self._node.address)
