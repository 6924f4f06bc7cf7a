"""Removal of the entries of unrecoverable objects that have been deleted, overwritten or restored since the scrub found them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from objstore.integrity.scrub import calls
from objstore.integrity.scrub.findings import Finding, Findings
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.shards import current_extent
from objstore.model.errors import ObjstoreError

__all__ = ["prune"]


async def prune(
    parts: ScrubParts, nodes: Nodes, entries: Sequence[tuple[str, Finding]]
) -> list[tuple[str, Finding]]:
    """Remove the obsolete entries from the list, and return the others. An entry that cannot be checked stays."""
    survey = await nodes.survey() if any(finding.row for _, finding in entries) else None
    kept = []
    for name, finding in entries:
        with suppress(ObjstoreError):
            if await _is_obsolete(parts, nodes, survey, finding):
                await Findings(parts.control).remove(name, finding)
                continue
        kept.append((name, finding))
    return kept


async def _is_obsolete(
    parts: ScrubParts, nodes: Nodes, survey: Survey | None, finding: Finding
) -> bool:
    subject, partition = finding.subject, finding.partition
    bucket = await parts.registry.find(finding.bucket) if finding.bucket else None
    if finding.bucket and (bucket is None or bucket.bucket_id != subject.bucket_id):
        return True
    if finding.data_id:
        extent = await current_extent(parts, partition, bucket, subject)
        return extent is None or extent.data_id != finding.data_id
    if finding.row is None or survey is None:
        return False
    # An ordinary lookup of a damaged row would make its replica suspect, so the files are read directly.
    rows = [
        await nodes.call(drive, calls.READ_ROW, calls.RowAddress(drive, partition, finding.row))
        for drive in survey.holders(partition)
    ]
    return bool(rows) and not any(row.is_damaged for row in rows)
