"""The search for all names of data that was found unreadable (`objstore.service.object_data.lost_data`).

No index leads from data to its names, so the search reads the rows of one replica of each partition. It verifies only the shards
of marked data. One search serves all marks that wait at its start, and it starts again after a restart or an election.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from objstore.cluster.control.store import Item
from objstore.integrity.scrub.calls import RowPosition, RowSlice
from objstore.integrity.scrub.nodes import Nodes
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.report import Report
from objstore.integrity.scrub.shards import ShardScrub
from objstore.integrity.scrub.state import PassRecord
from objstore.integrity.scrub.throttle import Throttle
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.service.object_data.lost_data import mark_key

__all__ = ["NameSearch"]


class NameSearch:
    """One search. Its entries belong to the pass that `record` has the number of."""

    def __init__(
        self, parts: ScrubParts, nodes: Nodes, record: PassRecord, marks: Sequence[Item]
    ) -> None:
        self._parts = parts
        self._nodes = nodes
        self._record = record
        self._marks = {mark.key: mark for mark in marks}
        self._throttle = Throttle(
            parts.settings.scrub_rate_bytes, parts.is_contended, lambda: asyncio.sleep(0)
        )
        self._report = Report(parts, nodes, record)
        self._shards = ShardScrub(parts, record, self._report, self._throttle)
        self._lost: set[str] = set()
        self._undecided: set[str] = set()

    async def run(self) -> None:
        """List the unreadable names. Remove the marks that have none. A mark whose names may be incomplete stays as it is."""
        await self._report.load()
        survey = await self._nodes.survey()
        missing = survey.missing().keys()
        partitions = map(PartitionId, range(survey.ring.partitions_count if survey.ring else 1))
        if any(missing >= set(survey.homes(partition)) for partition in partitions):
            self._undecided.update(self._marks)
        for partition in survey.partitions():
            try:
                async for found in self._nodes.slices(survey, partition, RowPosition()):
                    await self._examine(partition, found)
                    await self._throttle.step()
            except ObjstoreError:
                self._undecided.update(self._marks)
                survey = await self._nodes.survey()
        for key, mark in self._marks.items():
            if key not in self._undecided and (key in self._lost or not missing):
                await self._parts.lost_data.settle(mark, is_lost=key in self._lost)

    async def _examine(self, partition: PartitionId, found: RowSlice) -> None:
        for subject, extent in found.extents:
            if (key := mark_key(extent.data_id)) not in self._marks:
                continue
            count = self._report.losses_count
            is_listed = self._report.is_listed(subject, extent)
            if not is_listed:
                self._record.skipped.clear()
                await self._shards.scrub([(partition, subject, extent)])
            if is_listed or self._report.losses_count > count:
                self._lost.add(key)
            elif self._record.skipped:
                self._undecided.add(key)
        await self._report.name_parts(found.multipart)
