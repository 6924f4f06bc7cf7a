"""Replacement of the catalog files that the scrub could not repair row by row.

The drive monitor does the work: it sets a condemned file aside once the other replicas hold everything committed, and the leaders
copy their partitions into a new file, verifying each row. The monitor only knows log positions. So a file is condemned only while
each of its partitions has another replica that this pass found intact.
"""

from __future__ import annotations

from contextlib import suppress
from time import monotonic
from typing import Final

from objstore.integrity.scrub import calls
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.report import Report
from objstore.integrity.scrub.state import PassRecord
from objstore.integrity.scrub.throttle import Throttle
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId, PartitionId

__all__ = ["replace_files", "replaceable"]

_POLL_S: Final = 0.5
_TIMEOUT_S: Final = 3600.0
_PARTITIONS: Final = tuple(map(PartitionId, range(PARTITIONS_COUNT)))


def replaceable(survey: Survey, record: PassRecord) -> list[DriveId]:
    """Return damaged files that can be discarded together."""
    chosen: list[DriveId] = []

    def has_source(partition: PartitionId, drive: DriveId) -> bool:
        needed = min(1, survey.applied(drive, partition))
        return partition not in record.lost_partitions and any(
            other in survey.files
            and not survey.files[other].damage
            and other not in (drive, *chosen, *record.unverified)
            and partition not in record.damaged.get(other, ())
            and survey.applied(other, partition) >= needed
            for other in survey.homes(partition)
        )

    for drive in sorted(record.damaged.keys() & survey.files.keys()):
        held = [partition for partition in _PARTITIONS if drive in survey.homes(partition)]
        if held and all(has_source(partition, drive) for partition in held):
            chosen.append(drive)
    return chosen


def _is_settled(survey: Survey, record: PassRecord) -> bool:
    """Return whether no replacement is in progress: no further drive is offline, and new files have all that can be copied."""
    offline = set(record.unverified) - record.damaged.keys()

    def can_be_copied(partition: PartitionId) -> bool:
        return partition not in record.lost_partitions and any(
            survey.applied(drive, partition) and partition not in record.damaged.get(drive, ())
            for drive in survey.holders(partition)
        )

    return survey.missing().keys() <= offline and all(
        drive in offline or drive in record.damaged or survey.applied(drive, partition)
        for partition in filter(can_be_copied, survey.partitions())
        for drive in survey.homes(partition)
    )


async def replace_files(
    nodes: Nodes, record: PassRecord, report: Report, throttle: Throttle
) -> None:
    """Have the damaged files replaced, and wait until the new ones are complete."""
    deadline_s = monotonic() + _TIMEOUT_S
    while record.damaged:
        survey = await nodes.survey()
        chosen = replaceable(survey, record)
        if _is_settled(survey, record):
            members = {member.drive for member in survey.ring.members} if survey.ring else set()
            for drive in record.damaged.keys() - members:
                record.repaired += len(record.damaged.pop(drive))
            if survey.missing() and record.damaged:
                record.skip("a damaged catalog file is not replaced while another drive is offline")
                return
            if not chosen:
                break
        if monotonic() >= deadline_s:
            record.skip("the replacement of a damaged catalog file has not finished")
            return
        for drive in chosen:
            with suppress(ObjstoreError):  # The next round repeats the request.
                await nodes.call(drive, calls.REPLACE_FILE, drive)
        await throttle.step()
        await throttle.wait(_POLL_S)
    if record.damaged and record.unverified:
        record.skip("a damaged catalog file is not replaced until the other replicas are verified")
        return
    for drive, partitions in record.damaged.items():
        cause = f"{survey.files[drive].path} is damaged and cannot be replaced: a partition has no other verified replica"
        await report.add(PartitionId(partitions[0]), calls.Subject(), cause)
