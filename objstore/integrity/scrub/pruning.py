"""Removal of the entries of unrecoverable objects that have been deleted, overwritten or restored since the scrub found them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from typing import Final, TypeVar

import apsw
from msgspec.structs import replace

from objstore.integrity.scrub import calls
from objstore.integrity.scrub.findings import SUPERSEDED, Finding, Findings, finding_id
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.parts import ScrubParts
from objstore.metadata.sqlite.reference_scan_by_key import ReferencePosition
from objstore.metadata.sqlite.row_verifier import OBJECT_TABLES
from objstore.metadata.sqlite.superseded_damage import DISMISSED, former_name
from objstore.model.errors import CorruptRecord, NotFound, ObjstoreError
from objstore.model.names import ObjectKey, PartitionId, VersionId
from objstore.model.objects import BucketRecord, Extent
from objstore.model.restore_window import KEPT, RETIRED, object_key_of
from objstore.rpc.method import SizedMethod
from objstore.service.object_data.lost_data import NEW, mark_key

__all__ = ["current_extent", "dismiss", "is_superseded", "prune", "snapshots_holding"]

T = TypeVar("T")

_PARTS_TABLE: Final = 1
"""`ReferencePosition.table` of the parts."""
_VERSIONS_TABLE: Final = OBJECT_TABLES.index("versions")
"""`RowPosition.table` of the noncurrent and the retired versions."""


async def prune(
    parts: ScrubParts, nodes: Nodes, entries: Sequence[tuple[str, Finding]]
) -> list[tuple[str, Finding]]:
    """Remove the obsolete and the superseded entries, and return the others. An entry that cannot be checked stays.

    So does one whose data may have names that are not listed yet, because the alarm must not pause.
    """
    survey, marks = await nodes.survey(), await parts.lost_data.marks()
    kept = []
    for entry in entries:
        data_id, left = entry[1].data_id, [entry]
        mark = marks.get(mark_key(data_id))
        if mark is None or mark.value != NEW:
            with suppress(ObjstoreError):
                left = await _prune_entry(parts, nodes, survey, *entry)
        if mark is None and data_id and left:  # An older release has listed it.
            await parts.lost_data.mark(data_id)
        elif mark is not None and not left:
            await parts.lost_data.recheck([mark])
        kept += left
    return kept


async def _prune_entry(
    parts: ScrubParts, nodes: Nodes, survey: Survey, name: str, finding: Finding
) -> list[tuple[str, Finding]]:
    """Return the entry, the one that replaces it, or nothing."""
    is_obsolete, findings = False, Findings(parts.control)
    with suppress(ObjstoreError):
        is_obsolete = await _is_obsolete(parts, nodes, survey, finding)
    if not is_obsolete and not await is_superseded(parts, nodes, survey, finding):
        return [(name, finding)]
    left = []
    if finding.subject.version_id:
        moved = await _find_retired(parts, nodes, finding)
        if moved is None or await is_superseded(parts, nodes, survey, moved):
            # A version that seems gone may have become noncurrent or retired. The next pass then needs the time of this entry.
            await Findings(parts.control, SUPERSEDED).put(name, finding)
        else:
            left = [(finding_id(moved.subject), moved)]
            await findings.put(*left[0])
    await findings.remove(name, finding)
    return left


async def _find_retired(parts: ScrubParts, nodes: Nodes, finding: Finding) -> Finding | None:
    """Return the entry for the hidden row to which a version has moved, if its bucket has snapshots."""
    bucket, old = await parts.registry.find(finding.bucket), finding.subject
    if bucket is None or not await parts.catalog.snapshots(bucket):
        return None
    # An earlier survey can name a follower as the newest replica, although it has not applied the move.
    survey = await nodes.survey(old.bucket_id)
    key, version_id = former_name(old.key, old.version_id)
    for hidden in (old.key,) * bool(finding.row) + (KEPT + key, RETIRED + key):
        start = calls.RowPosition(old.bucket_id, _VERSIONS_TABLE, (hidden, -(2**63) + 1))
        async for found in nodes.slices(survey, finding.partition, start):
            for subject, row in _same_damage(found, finding):
                if former_name(subject.key, subject.version_id) == (key, version_id):
                    return replace(finding, subject=subject, row=row)
            if (
                found.end is None
                or found.end[1] != _VERSIONS_TABLE
                or found.end.key[:1] != (hidden,)
            ):
                break
    return None


def _same_damage(
    found: calls.RowSlice, finding: Finding
) -> list[tuple[calls.Subject, calls.RowPosition | None]]:
    """Return the rows of a slice that have an entry's upload, its extent, or like it a damaged record."""
    old = finding.subject
    if old.upload_id:
        owners = (one for one in found.multipart if one.upload_id == old.upload_id)
        return [(replace(one, part=old.part), finding.row) for one in owners]
    if finding.data_id:
        return [(one, None) for one, extent in found.extents if extent.data_id == finding.data_id]
    return [(fault.subject, fault.position) for fault in found.faults]


async def dismiss(parts: ScrubParts, nodes: Nodes, bucket: str, key: bytes, version_id: str) -> int:
    """Make the listed damage of a key's noncurrent and retired versions superseded, or that of one version. Return how many."""
    survey = await nodes.survey()
    listed = await Findings(parts.control).page()
    entries = [
        (name, one)
        for name, one in listed
        if (one.bucket, object_key_of(one.subject.key)) == (bucket, key)
    ]
    # A version that has just been retired must be dismissed under its new ID.
    moved = [await _prune_entry(parts, nodes, survey, *entry) for entry in entries]
    count = moved.count([])
    for name, finding in chain.from_iterable(moved):
        if version_id not in {"", finding.subject.version_id}:
            continue
        dismissed = replace(finding, found=DISMISSED)
        if await is_superseded(parts, nodes, survey, dismissed):
            await Findings(parts.control, SUPERSEDED).put(name, dismissed)
            await Findings(parts.control).remove(name, finding)
            count += 1
    return count


async def is_superseded(parts: ScrubParts, nodes: Nodes, survey: Survey, finding: Finding) -> bool:
    """Return whether the operator has dealt with the damage."""
    return await _call_newest(parts, nodes, survey, finding, calls.IS_SUPERSEDED) or False


async def snapshots_holding(
    parts: ScrubParts, nodes: Nodes, findings: Sequence[Finding]
) -> list[list[str]]:
    """Return the bucket snapshots that hold each damaged version."""
    survey = await nodes.survey()
    return [
        await _call_newest(parts, nodes, survey, one, calls.SNAPSHOTS_OF) or [] for one in findings
    ]


async def _call_newest(
    parts: ScrubParts,
    nodes: Nodes,
    survey: Survey,
    finding: Finding,
    method: SizedMethod[calls.SupersededRequest, T],
) -> T | None:
    """Return the response about a damaged version from the newest replica that gives one."""
    for drive in survey.newest_first(finding.partition) if finding.subject.version_id else ():
        request = calls.SupersededRequest(drive, finding.subject, finding.found, parts.clock.now())
        with suppress(ObjstoreError):
            return await nodes.call(drive, method, request)
    return None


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
    return version.body.extent if version else None
