"""Lifecycle transitions into and out of `REDUCED_REDUNDANCY`, which rewrite the stored bytes with another scheme.

The job copies all extents of a version as they are stored, so encrypted objects need no keys. One command then switches the data
and the class together, if the rules still ask for it. Readers see either form whole. Copies that a crash leaves behind are
removed by the sweep.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from objstore.jobs.lifecycle.due_actions import DueItem, LifecycleContext, LifecycleJob
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import (
    CommandResult,
    LifecycleApplied,
    TransitionVersion,
)
from objstore.metadata.state_machine.due import REDUCED, REWRITE_LANE
from objstore.model.errors import Conflict, DriveUnavailable, QuorumNotReached, StorageFull
from objstore.model.names import DataId, VersionId
from objstore.model.objects import Extent
from objstore.replication.extent_copy import copy_extent
from objstore.replication.store import DataStore

__all__ = ["TransitionJob"]

_Replacements = list[tuple[DataId, Extent]]
_POLL_S: Final = 40.0
_BLOCKED_S: Final = 60.0
_NO_PLACE: Final = "a drive that the new storage class needs is offline or full"


class TransitionJob(LifecycleJob):
    """Rewrites one version at a time, and works at most 50% of the time."""

    name = "transition"
    lane = REWRITE_LANE
    interval_s = _POLL_S
    page_size = 16
    batch_size = 1
    retry_s = 600

    def __init__(self, catalog: Catalog, data: DataStore, context: LifecycleContext) -> None:
        super().__init__(catalog, context)
        self._data = data
        self._blocked_until_s: dict[bool, float] = {}
        """By whether the target is reduced. After a copy found no place, the next ones are postponed without an attempt."""

    def is_failure_of_entry(self, error: Exception) -> bool:  # noqa: ARG002 - an override
        """An offline or full drive can affect some objects only, so every failure lets the others go first."""
        return True

    async def process(self, item: DueItem) -> CommandResult:
        """The first command evaluates the rules again. It may expire the version instead, or name the extents to copy."""
        plan = await super().process(item)
        if not isinstance(plan, LifecycleApplied) or not plan.rewrite_class:
            return plan
        context, lives = self._context, self._data.lives()
        try:
            replacements = await self._copy(plan)
        except Exception:
            # A transition precedes a delete marker. On full drives, it would block the expiration that leads to free space.
            result = await self._evaluate(item, has_failed_rewrite=True)
            if isinstance(result, LifecycleApplied) and result.action:
                return result
            raise
        command = TransitionVersion(
            **context.header(item.bucket_id),
            key=item.entry.key,
            version_id=VersionId(item.entry.id),
            sequence=item.entry.sequence,
            now=context.trusted_now(),
            storage_class=plan.rewrite_class,
            replacements=tuple(replacements),
            keeps_snapshots=await self._keeps_snapshots(item),
        )
        try:
            result = await self._catalog.submit_to(item.partition, command)
        except Conflict:  # After any other error the outcome is unknown, and the copies must stay.
            await self._discard(replacements)
            raise
        if isinstance(result, LifecycleApplied) and not result.action:
            await self._discard(replacements)
        else:
            for _, extent in replacements:
                self._data.report_replaced(extent, lives)
        return result

    async def _copy(self, plan: LifecycleApplied) -> _Replacements:
        """Copy the extents that lack the scheme of the new class. On one or two drives, both classes have the same scheme."""
        data, context = self._data, self._context
        is_reduced = plan.rewrite_class == REDUCED
        replacements: _Replacements = []
        try:
            for old in plan.extents:
                if not old.marks and old.scheme == data.scheme_of(old.size, is_reduced=is_reduced):
                    continue
                data_id = context.ids.data(context.clock.now())
                new = await self._copy_one(old, data_id, is_reduced=is_reduced)
                replacements.append((old.data_id, new))
        except Exception:
            await self._discard(replacements)
            raise
        return replacements

    async def _copy_one(self, old: Extent, data_id: DataId, *, is_reduced: bool) -> Extent:
        """A copy with a fallback scheme would not save space, so the transition waits while a drive is missing."""
        if self._monotonic_s() < self._blocked_until_s.get(is_reduced, 0.0):
            raise DriveUnavailable(_NO_PLACE)
        data = self._data
        if data.fallbacks.is_usable(data.scheme_of(old.size, is_reduced=is_reduced)):
            with suppress(StorageFull, QuorumNotReached):
                return await copy_extent(
                    data, old, data_id, is_reduced=is_reduced, may_fall_back=False
                )
        self._blocked_until_s[is_reduced] = self._monotonic_s() + _BLOCKED_S
        raise DriveUnavailable(_NO_PLACE)

    async def _discard(self, replacements: _Replacements) -> None:
        for _, extent in replacements:
            await self._data.discard(extent)
