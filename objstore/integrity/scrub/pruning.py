"""Removal of the entries of unrecoverable objects that have been deleted, overwritten or restored since the scrub found them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import apsw

from objstore.integrity.scrub import calls
from objstore.integrity.scrub.findings import SUPERSEDED, Finding, Findings
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.parts import ScrubParts
from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.model.errors import CorruptRecord, NotFound, ObjstoreError
from objstore.model.names import ObjectKey, PartitionId, VersionId
from objstore.model.objects import BucketRecord, Extent, ExtentBody

__all__ = ["current_extent", "is_superseded", "prune"]

_PARTS_TABLE: Final = 1
"""`ReferencePosition.table` of the parts."""


async def prune(
    parts: ScrubParts, nodes: Nodes, entries: Sequence[tuple[str, Finding]]
) -> list[tuple[str, Finding]]:
    """Remove the obsolete and the superseded entries, and return the others. An entry that cannot be checked stays."""
    survey = await nodes.survey()
    kept = []
    for name, finding in entries:
        is_settled = False
        with suppress(ObjstoreError):
            is_settled = await _is_obsolete(parts, nodes, survey, finding)
        # Second, because a damaged row that becomes noncurrent also leaves its position.
        if await is_superseded(parts, nodes, survey, finding):
            await Findings(parts.control, SUPERSEDED).put(name, finding)
            is_settled = True
        if is_settled:
            await Findings(parts.control).remove(name, finding)
        else:
            kept.append((name, finding))
    return kept


async def is_superseded(parts: ScrubParts, nodes: Nodes, survey: Survey, finding: Finding) -> bool:
    """Return whether the newest replica that responds shows that the operator has dealt with the damage."""
    partition = finding.partition
    holders = survey.holders(partition) if finding.subject.version_id else []
    for drive in sorted(holders, key=lambda drive: -survey.applied(drive, partition)):
        request = calls.SupersededRequest(drive, finding.subject, finding.found, parts.clock.now())
        with suppress(ObjstoreError):
            return await nodes.call(drive, calls.IS_SUPERSEDED, request)
    return False


async def _is_obsolete(parts: ScrubParts, nodes: Nodes, survey: Survey, finding: Finding) -> bool:
    subject, partition = finding.subject, finding.partition
    bucket = await parts.registry.find(finding.bucket) if finding.bucket else None
    if finding.bucket and (bucket is None or bucket.bucket_id != subject.bucket_id):
        return True
    if finding.data_id:
        extent = await current_extent(parts, partition, bucket, subject)
        return extent is None or extent.data_id != finding.data_id
    if finding.row is None:
        return False
    # An ordinary lookup of a damaged row would make its replica suspect, so the files are read directly.
    rows = [
        await nodes.call(drive, calls.READ_ROW, calls.RowAddress(drive, partition, finding.row))
        for drive in survey.holders(partition)
    ]
    return bool(rows) and not any(row.is_damaged for row in rows)


async def current_extent(
    parts: ScrubParts, partition: PartitionId, bucket: BucketRecord | None, subject: calls.Subject
) -> Extent | None:
    """Return the extent that the leader now has for a version or part, or None if there is none."""
    try:
        return None if bucket is None else await _look_up(parts, partition, bucket, subject)
    except (apsw.Error, UnicodeDecodeError) as error:
        raise CorruptRecord(f"the catalog row cannot be read: {error}") from error


async def _look_up(
    parts: ScrubParts, partition: PartitionId, bucket: BucketRecord, subject: calls.Subject
) -> Extent | None:
    if subject.upload_id:
        before = ReferencePosition(
            _PARTS_TABLE, subject.bucket_id, subject.upload_id, subject.part - 1
        )
        found, _ = await parts.catalog.readable(partition, before, limit=1)
        wanted = subject.upload_id, subject.part
        return next((r.extent for r in found if (r.upload_id, r.extent.part) == wanted), None)
    try:
        key, version_id = ObjectKey(subject.key), VersionId(subject.version_id)
        version = (await parts.catalog.find(bucket, key, version_id)).version
    except NotFound:
        return None
    return version.body.extent if version and isinstance(version.body, ExtentBody) else None
