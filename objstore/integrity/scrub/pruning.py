"""Removal of the entries of unrecoverable objects that have been deleted, overwritten or restored since the scrub found them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import apsw
from msgspec.structs import replace

from objstore.integrity.scrub import calls
from objstore.integrity.scrub.findings import SUPERSEDED, Finding, Findings
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.parts import ScrubParts
from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.metadata.sqlite.superseded import DISMISSED
from objstore.model.errors import CorruptRecord, NotFound, ObjstoreError
from objstore.model.names import ObjectKey, PartitionId, VersionId
from objstore.model.objects import BucketRecord, Extent, ExtentBody
from objstore.model.restore_window import object_key_of

__all__ = ["current_extent", "dismiss", "is_superseded", "prune"]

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
        # A version that seems gone may have become noncurrent or retired. The next pass then needs the time of this entry.
        if (is_settled and finding.subject.version_id) or await is_superseded(
            parts, nodes, survey, finding
        ):
            await Findings(parts.control, SUPERSEDED).put(name, finding)
            is_settled = True
        if is_settled:
            await Findings(parts.control).remove(name, finding)
        else:
            kept.append((name, finding))
    return kept


async def dismiss(parts: ScrubParts, nodes: Nodes, bucket: str, key: bytes, version_id: str) -> int:
    """Make the listed damage of a key's noncurrent and retired versions superseded, or that of one version. Return how many."""
    survey, count = await nodes.survey(), 0
    for name, finding in await Findings(parts.control).page():
        subject = finding.subject
        is_same_key = finding.bucket == bucket and object_key_of(subject.key) == key
        if not is_same_key or version_id not in {"", subject.version_id}:
            continue
        dismissed = replace(finding, found=DISMISSED)
        if await is_superseded(parts, nodes, survey, dismissed):
            await Findings(parts.control, SUPERSEDED).put(name, dismissed)
            await Findings(parts.control).remove(name, finding)
            count += 1
    return count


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
