"""One pass of the scrub, from its checkpoint to its end.

The position is saved every few seconds. Work after the last checkpoint is repeated after a restart or an election, which is
harmless: verifying and repairing are idempotent.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from copy import copy
from time import monotonic
from typing import Final

import msgspec
import structlog

from objstore.integrity.scrub.calls import RowPosition, SliceRequest
from objstore.integrity.scrub.catch_up import CatchUp
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.replacement import replace_files
from objstore.integrity.scrub.replicas import ReplicaScrub
from objstore.integrity.scrub.report import Report
from objstore.integrity.scrub.shard_walk import ShardWalk, is_object
from objstore.integrity.scrub.state import (
    PassRecord,
    Phase,
    ScrubState,
    Walk,
    change_state,
    read_state,
)
from objstore.integrity.scrub.throttle import Throttle
from objstore.model.limits import MIB
from objstore.model.names import DriveId, PartitionId

__all__ = ["ScrubPass"]

_CHECKPOINT_S: Final = 5.0
_SURVEY_S: Final = 30.0
"""Drives come and go during a pass, so the list of catalog files is refreshed."""
_REPLACEMENT_S: Final = 5.0
"""How long a pass waits for an offline drive to return with a new catalog file."""
_REPLACEMENT_POLL_S: Final = 0.25
_QUICK_BYTES: Final = 256 * MIB
"""Gateways verify larger objects only from `_LINK_S` before the last walk, because that delays a rename noticeably."""
_LINK_S: Final = 5.0
_PROGRESS: Final = (
    "files_done",
    "partition",
    "position",
    "objects",
    "objects_waiting",
    "size_bytes",
    "skipped",
    "unverified",
    "cursor",
)
"""The fields of a pass's record that are reset when a step is repeated."""

_log = structlog.get_logger("objstore.scrub")


class _StoppedError(Exception):
    """The pass was paused or cancelled."""


class ScrubPass:
    """Runs the pass that `record` describes, and keeps the record up to date."""

    def __init__(self, parts: ScrubParts, nodes: Nodes, record: PassRecord) -> None:
        self._parts = parts
        self._nodes = nodes
        self._record = record
        self._throttle = Throttle(parts.settings.scrub_rate_bytes, parts.is_contended, self._poll)
        self._report = Report(parts, nodes, record)
        self._replicas = ReplicaScrub(nodes, record, self._report, self._throttle)
        self._catch_up = CatchUp(parts, record, self._throttle, self._scrub_rows_again)
        self._shard_walk = ShardWalk(parts, nodes, record, self._report, self._throttle, self._save)
        self._saved_s = monotonic()
        self._survey: Survey | None = None
        self._surveyed_s = 0.0
        self._stays_offline: set[DriveId] = set()
        self._known_files: set[DriveId] = set()
        """The catalog files of the last survey. They outlast it, because the walks make no survey."""

    async def run(self) -> None:
        """Return when the pass has ended, or has been paused or cancelled."""
        record = self._record
        _log.info(
            "scrub_running", number=record.number, bucket=record.bucket, percent=record.percent
        )
        await self._report.load()
        lost_data = self._parts.lost_data
        if record.cursor.walk < Walk.LINKS:
            await lost_data.guard_links((record.started, _QUICK_BYTES))
        try:
            while record.phase is not Phase.DONE:
                await self._run_phase()
                record.phase, record.partition = Phase(record.phase + 1), 0
                self._survey = None
            await self._shard_walk.run(Walk.SHARDS)
            await lost_data.guard_links((record.started, 2**62))
            if record.size_bytes_total > _QUICK_BYTES:
                await self._throttle.wait(_LINK_S)
            await self._shard_walk.run(Walk.LINKS)
            await self._shard_walk.name_parts()
        except _StoppedError:
            await change_state(self._parts.control, self._store)
            return
        if not record.skipped:
            await self._report.clear_unconfirmed()
        await lost_data.recheck((await lost_data.marks()).values())
        await change_state(self._parts.control, self._finish)
        await lost_data.guard_links(None)
        _log.info(
            "scrub_ended",
            number=record.number,
            objects=record.objects,
            found=record.found,
            repaired=record.repaired,
            unrecoverable=record.unrecoverable,
            skipped=record.skipped,
        )

    async def _run_phase(self) -> None:
        record = self._record
        while record.phase > Phase.OBJECTS and await self._run_step(self._catch_up.step):
            pass
        if record.phase is Phase.FILES:
            await self._run_step(self._check_files)
        elif record.phase is Phase.REPLACE:
            await replace_files(self._nodes, record, self._report, self._throttle)
        elif record.phase is Phase.OBJECTS or (record.bucket and record.damaged):
            while await self._run_step(self._scrub_next_slice):
                pass

    async def _run_step(self, step: Callable[[], Awaitable[bool | None]]) -> bool | None:
        """Run a step. If it skipped something while a catalog file was being replaced, repeat it with the new file."""
        record = self._record
        before = {name: copy(getattr(record, name)) for name in _PROGRESS}
        result = await step()
        if record.skipped == before["skipped"] or not await self._was_file_replaced():
            return result
        for name, value in before.items():
            setattr(record, name, value)
        self._survey = None
        return await self._run_step(step)

    async def _was_file_replaced(self) -> bool:
        """Return whether all drives are online, and one has a new catalog file. Wait once for each drive that is offline."""
        until_s = monotonic() + _REPLACEMENT_S
        while offline := (survey := await self._nodes.survey(self._bucket_id)).missing().keys():
            if monotonic() >= until_s or offline <= self._stays_offline:
                self._stays_offline.update(offline)
                return False
            await self._throttle.wait(_REPLACEMENT_POLL_S)
        known, self._known_files = self._known_files, set(survey.files)
        return not self._known_files <= known

    async def _scrub_next_slice(self) -> bool:
        """Return False if no slice is left."""
        partition = await self._next_partition()
        if partition is not None:
            await self._scrub_slice(partition)
        return partition is not None

    async def _check_files(self) -> None:
        record, survey = self._record, await self._current_survey()
        largest = [
            max(
                (survey.files[drive].partitions[partition] for drive in survey.holders(partition)),
                key=lambda summary: summary.applied,
            )
            for partition in survey.partitions()
        ]
        record.objects_total = sum(summary.objects for summary in largest)
        record.size_bytes_total = sum(summary.size_bytes for summary in largest)
        for drive in survey.files:
            if drive not in record.files_done:
                await self._replicas.check_file(survey, drive)
                record.files_done.append(drive)

    async def _next_partition(self) -> PartitionId | None:
        record = self._record
        partitions = (await self._current_survey()).partitions()
        following = next((p for p in partitions if p >= record.partition), None)
        if following != record.partition:
            record.partition, record.position = following or 0, b""
        return following

    async def _scrub_slice(self, partition: PartitionId) -> None:
        record, survey = self._record, await self._current_survey()
        after = RowPosition()
        if record.position:
            after = msgspec.msgpack.decode(record.position, type=RowPosition)
        request = SliceRequest(DriveId(""), partition, after, self._bucket_id, 2**62)
        found = record.found
        best, end = await self._replicas.scrub_slice(survey, request)
        if record.phase is Phase.OBJECTS:
            record.objects += best.objects
            record.objects_waiting += min(best.objects, sum(is_object(s) for s, _ in best.extents))
            record.size_bytes += best.inline_bytes + best.saved_bytes
        await self._report.name_parts(best.multipart)
        record.position = b"" if end is None else msgspec.msgpack.encode(end)
        record.partition += end is None
        if record.found != found:
            await self._save()

    async def _scrub_rows_again(self, request: SliceRequest) -> RowPosition | None:
        return (await self._replicas.scrub_slice(await self._current_survey(), request))[1]

    @property
    def _bucket_id(self) -> bytes:
        return b"" if self._record.phase is Phase.OTHER_ROWS else self._record.bucket_id

    async def _current_survey(self) -> Survey:
        if self._survey is None or monotonic() - self._surveyed_s > _SURVEY_S:
            self._survey = await self._nodes.survey(self._bucket_id)
            self._surveyed_s, self._known_files = monotonic(), set(self._survey.files)
            for drive, reason in self._survey.missing().items():
                self._replicas.note_unverified(drive, reason)
            if not self._survey.files:
                self._record.skip("no catalog file could be read")
        return self._survey

    async def _poll(self) -> None:
        state = await read_state(self._parts.control)
        if state.is_paused or not self._is_current(state):
            raise _StoppedError
        if monotonic() - self._saved_s >= _CHECKPOINT_S:
            await self._save()

    async def _save(self) -> None:
        await change_state(self._parts.control, self._store)
        self._saved_s = monotonic()

    def _is_current(self, state: ScrubState) -> bool:
        return state.current is not None and state.current.number == self._record.number

    def _store(self, state: ScrubState) -> None:
        if self._is_current(state):
            state.current = self._record

    def _finish(self, state: ScrubState) -> None:
        if self._is_current(state):
            state.current = self._record
            result = "incomplete" if self._record.skipped else "complete"
            state.finish(self._parts.clock.now(), result)  # type: ignore[arg-type]  # both are results
