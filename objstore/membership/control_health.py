"""Readiness checks and notices of a node's control store."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import structlog

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.control.mirror_messages import Link
from objstore.cluster.control.problems import (
    BEHIND,
    ETCD_CUT_OFF,
    ETCD_FULL,
    ROLLED_BACK,
    explained,
)
from objstore.membership.control_repair import ControlRepair
from objstore.model.errors import ControlStoreUnfit, StorageFull, Unavailable
from objstore.observability.health import Readiness

__all__ = ["ControlHealth"]

SPACE_CHECK_S: Final = 30.0
_FULL_CHECK_S: Final = 2.0

_log = structlog.get_logger("objstore.control")


class ControlHealth:
    """Names a lagging mirror, and an unreachable, full or rolled-back etcd, each with its remedy."""

    def __init__(
        self, mirror: EtcdMirror, repair: ControlRepair, check_space: Callable[[], Awaitable[None]]
    ) -> None:
        self._mirror = mirror
        self._repair = repair
        self._check_space = check_space

    def report_to(self, readiness: Readiness) -> None:
        readiness.add_check("control", lambda: BEHIND if self._mirror.is_behind else "")
        readiness.add_notice("etcd", self._etcd_notice)
        readiness.add_notice("rollback", self._rollback_notice)

    async def watch_space(self) -> None:
        """Detect a full etcd before a client does, and notice when it has space again. Runs until cancelled."""
        mirror, waited_s = self._mirror, 0.0
        while True:
            await asyncio.sleep(_FULL_CHECK_S)
            waited_s += _FULL_CHECK_S
            if mirror.is_etcd_full or waited_s >= SPACE_CHECK_S:
                waited_s = 0.0
                with suppress(Unavailable):  # The mirror reports an unreachable etcd.
                    await self._probe()

    async def _probe(self) -> None:
        try:
            await self._check_space()
        except StorageFull:
            if not self._mirror.is_etcd_full:
                _log.error("etcd_full", cause=ETCD_FULL)
            self._mirror.is_etcd_full = True
        else:
            self._mirror.is_etcd_full = False

    def _etcd_notice(self) -> str:
        problem = self._mirror.problem
        if problem is None:
            return ETCD_FULL if self._mirror.is_etcd_full else ""
        if self._mirror.find_relay() is None or isinstance(problem, ControlStoreUnfit):
            return explained(problem).message
        return ETCD_CUT_OFF

    def _rollback_notice(self) -> str:
        is_diverged = self._mirror.position.link == Link.DIVERGED
        if is_diverged and not self._repair.has_conflicts:
            return ROLLED_BACK
        return self._repair.notice()
