"""The rewrite of one extent with the scheme that it would get now, for the rebalancer and the repair job."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import dataclass
from typing import Protocol

from objstore.jobs.job import NO_BUCKET
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.metadata.state_machine.commands import Command, CommandResult, ReplaceExtent
from objstore.metadata.state_machine.records import RepairItem
from objstore.model.instant import Clock
from objstore.model.names import PartitionId
from objstore.replication.extent_copy import copy_extent, planned_copy
from objstore.replication.store import DataStore
from objstore.replication.upload_margin import UploadMargin
from objstore.service.ports import Ids

__all__ = ["Rewriter"]


class _Catalog(Protocol):
    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult: ...


@dataclass(frozen=True)
class Rewriter:
    """Copies an extent like an upload. One command then points its record to the copy, and queues the old data for collection."""

    catalog: _Catalog
    data: DataStore
    ids: Ids
    clock: Clock

    async def rewrite(
        self, partition: PartitionId, owner: Reference | RepairItem, margin: UploadMargin | None
    ) -> None:
        """Raises `MarginReached`, and the errors of a read or a write. A rewrite never uses a fallback scheme."""
        data, old, lives = self.data, owner.extent, self.data.lives()
        data_id, is_reduced = self.ids.data(self.clock.now()), data.is_reduced(old)
        scheme = data.scheme_of(old.size, is_reduced=is_reduced)
        planned = await planned_copy(data, old, data_id, scheme)
        async with margin.rewriting(old, planned) if margin else nullcontext():
            extent = await copy_extent(
                data, old, data_id, is_reduced=is_reduced, may_fall_back=False, is_batched=True
            )
        command = ReplaceExtent(
            op_id=self.ids.op(),
            at=self.clock.now(),
            bucket_id=owner.bucket_id or NO_BUCKET,
            key=owner.key,
            version_id=owner.version_id,
            upload_id=owner.upload_id,
            data_id=old.data_id,
            part=old.part,
            extent=extent,
        )
        await self.catalog.submit_to(partition, command)
        data.report_replaced(extent, lives)
