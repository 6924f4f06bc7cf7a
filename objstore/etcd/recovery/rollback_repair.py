"""Repair of an etcd that was rolled back: writes back the changes that a mirror still has.

Every write is a compare-and-set, and the repair record comes last. An interrupted repair is therefore simply repeated, and
several nodes can repair at once. The record tells all mirrors of the lost history that they can follow etcd again.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.lineage import (
    SESSIONS,
    ControlDump,
    contains,
    find_fork,
    make_stamp,
    repair_item,
)
from objstore.cluster.control.store import ControlSource, Precondition
from objstore.etcd.recovery.rollback_merge import Side, merge
from objstore.model.errors import Unavailable
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.service.registry import BUCKETS

__all__ = ["RESOLVE", "ControlRepair", "Resolution"]

_NOTICE_S: Final = 3600.0
"""How long the status shows that a repair has happened."""
_CURRENT_S: Final = 8.0
"""Attempts repeat every few seconds while a conflict exists. An older result belongs to a node that has left."""
_LOGGED_MAX: Final = 200
"""The most keys in each list of a log line."""
_CONFLICT_NOTICE: Final = (
    "etcd was rolled back, and changes from before and after the rollback conflict ({count} in total): "
    "`objstore-node cluster resolve` lists them, and `cluster resolve --keep` resolves them"
)
_REPAIRED_NOTICE: Final = (
    "etcd was rolled back to an older state, and this node has written the lost changes back; "
    "`control_store_rolled_back` in its log lists them"
)

_log = structlog.get_logger("objstore.control")


class Resolution(msgspec.Struct, frozen=True):
    """The response of `RESOLVE`."""

    conflicts: list[str]
    """Keys of the records that both sides have changed."""
    is_resolved: bool


RESOLVE: Final = Method[Side | None, Resolution]("control.resolve", 120.0)
"""Decides the conflicts of a repair for one side. Without a side, it only lists them."""


class ControlRepair:
    """Writes changes back to an etcd that has lost them, and handles `objstore-node cluster resolve`."""

    def __init__(self, source: ControlSource) -> None:
        self.restored_buckets: set[str] = set()
        """The buckets that were written back, until `RestoredBuckets` has reopened them."""
        self._source = source
        self._repairing = asyncio.Lock()
        self._blocked: ControlDump | None = None
        """The mirror whose repair has conflicts."""
        self._conflicts: list[str] = []
        self._attempted_s = 0.0
        self._repaired_s: float | None = None
        self._logged: tuple[str, list[str]] | None = None

    def register(self, router: Router) -> None:
        router.register(RESOLVE, self._resolve)

    @property
    def has_conflicts(self) -> bool:
        """Whether the last attempt needs an operator's decision."""
        if self._blocked is None:
            return False
        return self._repairing.locked() or _now_s() - self._attempted_s < _CURRENT_S

    def notice(self) -> str:
        """Return that a repair has conflicts or has happened recently, or an empty string."""
        if self.has_conflicts:
            return _CONFLICT_NOTICE.format(count=len(self._conflicts))
        is_recent = self._repaired_s is not None and _now_s() - self._repaired_s < _NOTICE_S
        return _REPAIRED_NOTICE if is_recent else ""

    async def repair(self, mirror: ControlDump, keep: Side | None = None) -> bool:
        """Write back what has no conflict. Return whether etcd now has all changes of the mirror. Raises `Unavailable`."""
        async with self._repairing:
            try:
                conflicts = await self._attempt(mirror, keep)
            except Unavailable as error:
                _log.warning("control_repair_postponed", cause=str(error))
                raise
            finally:
                self._attempted_s = _now_s()
            self._blocked = mirror if conflicts else None
            self._conflicts = conflicts
            return not conflicts

    async def _resolve(self, keep: Side | None) -> Resolution:
        """Return the conflicts of the blocked repair. If `keep` names a side, also finish the repair with its versions."""
        blocked = self._blocked
        if blocked is None or not self.has_conflicts:
            return Resolution([], is_resolved=False)
        conflicts = self._conflicts
        if keep is None:
            return Resolution(conflicts, is_resolved=False)
        return Resolution(conflicts, is_resolved=await self.repair(blocked, keep))

    async def _attempt(self, mirror: ControlDump, keep: Side | None) -> list[str]:
        """Merge a mirror into etcd, and return the keys that conflict. The other changes are written in any case."""
        etcd = ControlDump.of(*await self._source.dump())
        if etcd.cluster != mirror.cluster or etcd.recoveries < mirror.recoveries:
            raise Unavailable("etcd does not hold the current data of this cluster")
        if contains(etcd, mirror):
            return []
        fork = find_fork(mirror, etcd)  # The point up to which both have the same history.
        writes, conflicts = merge(mirror, etcd, fork, keep)
        record, value = repair_item(mirror, fork)
        if self._logged != (record, conflicts):
            self._logged = record, conflicts
            _log.error(
                "control_store_rolled_back",
                buckets=_names([*writes, *conflicts], BUCKETS),
                written_back=_names(writes),
                conflicts=_names(conflicts),
                step=_CONFLICT_NOTICE.format(count=len(conflicts)) if conflicts else "none",
            )
        all_writes = dict(writes)
        if not conflicts:
            # The repair record comes last, and marks the repair as complete.
            all_writes[record] = value
        try:
            await self._write(etcd, all_writes, record)
        finally:
            buckets = (key for key in writes if key.startswith(BUCKETS))
            self.restored_buckets.update(key.removeprefix(BUCKETS) for key in buckets)
        if not conflicts:
            self._repaired_s = _now_s()
            _log.warning("control_store_repaired", items=len(writes))
        return conflicts

    async def _write(self, etcd: ControlDump, writes: dict[str, bytes | None], record: str) -> None:
        """Apply `writes` in order, where None deletes an item. Raises `Unavailable` if another node interferes.

        Each write requires that its item is unchanged since the dump `etcd`, and that the repair `record` does not exist yet.
        """
        session = os.urandom(8).hex()
        sessions = dict(etcd.sessions)
        unfinished = Precondition(record, 0)  # Revision 0 means that the item does not exist.
        for key, value in writes.items():
            item = etcd.items.get(key)
            expected = 0 if item is None else item.revision
            if value is None:
                stamp = make_stamp(session, sessions, key)
                revision: int | None = await self._source.remove(
                    key, expected_revision=expected, while_held=unfinished, stamp=stamp
                )
            else:
                stamp = make_stamp(session, sessions)
                revision = await self._source.put(
                    key, value, expected_revision=expected, while_held=unfinished, stamp=stamp
                )
            if not revision:
                raise Unavailable("another node has changed etcd during the repair")
            sessions[SESSIONS + session] = revision


def _names(keys: Iterable[str], prefix: str = "") -> list[str]:
    """Return the first keys under `prefix`, without that prefix, for a log line."""
    return [key.removeprefix(prefix) for key in keys if key.startswith(prefix)][:_LOGGED_MAX]


def _now_s() -> float:
    return asyncio.get_running_loop().time()
