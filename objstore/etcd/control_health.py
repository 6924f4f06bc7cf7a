"""The readiness check and the notices of a cluster node's control store."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import structlog

from objstore.cluster.control.problems import (
    BEHIND,
    ETCD_CUT_OFF,
    ETCD_FULL,
    ETCD_LOST,
    ETCD_UNREACHABLE,
    FULL_REMEDY_EXTERNAL,
    FULL_REMEDY_MANAGED,
    ROLLED_BACK,
    explained,
)
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.mirror.messages import Link
from objstore.etcd.node_role import EtcdNode
from objstore.etcd.recovery.rollback_repair import ControlRepair
from objstore.model.errors import ControlStoreUnfit, StorageFull, Unavailable
from objstore.observability.readiness import Readiness
from objstore.runtime.tasks import until_tick

__all__ = ["ControlHealth"]

SPACE_CHECK_S: Final = 30.0
"""How often a node tests whether etcd is full. Each test is a transaction in etcd."""
_TICK_S: Final = 2.0
"""The unit in which outages are timed. A full etcd is tested this often, so that its notice ends soon after the cause."""
_ELECTION_S: Final = 14.0
"""An outage of etcd counts as an election for this long, and its notice does not suggest that etcd is lost."""
_REBOOT_S: Final = 600.0
"""The same for an outage that a stopped node or an etcd version explains. It leaves time for a reboot."""

_log = structlog.get_logger("objstore.control")


class ControlHealth:
    """Reports a lagging mirror, and an unreachable, full or rolled-back etcd, each with its remedy."""

    def __init__(
        self,
        mirror: EtcdMirror,
        repair: ControlRepair,
        check_space: Callable[[], Awaitable[None]],
        node: EtcdNode | None = None,
        rebuild_notice: Callable[[], str] | None = None,
    ) -> None:
        """`check_space` raises `StorageFull` if etcd is full, and `node` is None for an external etcd.

        The optional `rebuild_notice` returns what an automatic rebuild waits for, or an empty string.
        """
        self._mirror = mirror
        self._repair = repair
        self._check_space = check_space
        remedy = FULL_REMEDY_EXTERNAL if node is None else FULL_REMEDY_MANAGED
        self._full_notice = ETCD_FULL.format(remedy)
        self._node = node
        self._rebuild_notice = rebuild_notice
        self._outage_s = 0.0
        """How long the mirror has been unable to connect to etcd."""
        self._unexplained_s = 0.0
        """How long neither a stopped node nor a problem of the local member has explained that."""

    def report_to(self, readiness: Readiness) -> None:
        """Add the check and the notices of the control store to the node's readiness."""
        readiness.add_check("control", lambda: BEHIND if self._mirror.is_behind else "")
        readiness.add_notice("etcd", self._etcd_notice)
        readiness.add_notice("rollback", self._rollback_notice)

    async def watch_space(self) -> None:
        """Detect a full etcd before a client does, notice when it has space again, and time outages. Runs until cancelled."""
        since_check_s = 0.0
        while True:
            await asyncio.sleep(until_tick(_TICK_S))
            since_check_s += _TICK_S
            self._time_outage()
            if self._mirror.is_etcd_full or since_check_s >= SPACE_CHECK_S:
                since_check_s = 0.0
                with suppress(Unavailable):  # The mirror reports an unreachable etcd.
                    await self._test_space()

    def _time_outage(self) -> None:
        """Add one tick to the duration of the current outage of etcd, or reset the duration if etcd works."""
        if self._mirror.problem is None:
            self._outage_s = 0.0
            self._unexplained_s = 0.0
            return
        self._outage_s += _TICK_S
        if self._node is not None and self._node.explains_outage():
            self._unexplained_s = 0.0
        else:
            self._unexplained_s += _TICK_S

    async def _test_space(self) -> None:
        """Record in the mirror whether etcd is full, and log it when it becomes full."""
        try:
            await self._check_space()
        except StorageFull:
            if not self._mirror.is_etcd_full:
                _log.error("etcd_full", cause=self._full_notice)
            self._mirror.is_etcd_full = True
        else:
            self._mirror.is_etcd_full = False

    def _etcd_notice(self) -> str:
        """Return why this node cannot use etcd, with the remedy, or an empty string if it can."""
        rebuild_notice = "" if self._rebuild_notice is None else self._rebuild_notice()
        if rebuild_notice:
            return rebuild_notice
        problem = self._mirror.problem
        if problem is None:
            return self._full_notice if self._mirror.is_etcd_full else ""
        does_peer_reach_etcd = self._mirror.find_relay() is not None
        if does_peer_reach_etcd and not isinstance(problem, ControlStoreUnfit):
            return ETCD_CUT_OFF
        text = explained(problem).message
        is_lasting = self._outage_s >= _REBOOT_S or self._unexplained_s >= _ELECTION_S
        if is_lasting and text == ETCD_UNREACHABLE:
            return text + ETCD_LOST
        return text

    def _rollback_notice(self) -> str:
        """Return that etcd was rolled back and how far its repair is, or an empty string."""
        is_diverged = self._mirror.position.link == Link.DIVERGED
        if is_diverged and not self._repair.has_conflicts:
            return ROLLED_BACK
        return self._repair.notice()
