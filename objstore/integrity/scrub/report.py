"""The bookkeeping of a pass for the list of unrecoverable objects: adding entries, naming parts, and clearing healed entries."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
import structlog

from objstore.integrity.scrub.calls import RowPosition, Subject
from objstore.integrity.scrub.findings import (
    FINDINGS_MAX,
    SUPERSEDED,
    Finding,
    Findings,
    finding_id,
)
from objstore.integrity.scrub.nodes import Nodes, Survey
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.pruning import is_superseded
from objstore.integrity.scrub.state import PassRecord
from objstore.metadata.sqlite.superseded_damage import former_name
from objstore.model.names import PartitionId
from objstore.model.objects import BucketRecord, Extent
from objstore.model.restore_window import RETIRED

__all__ = ["Report"]

_CAUSE_CHARS_MAX: Final = 300
_LIST_IS_FULL: Final = "the list of unrecoverable objects is full, so only the log names the others"
_log = structlog.get_logger("objstore.scrub")


class Report:
    """Call `load` first."""

    def __init__(self, parts: ScrubParts, nodes: Nodes, record: PassRecord) -> None:
        self._nodes = nodes
        self._survey: Survey | None = None
        self._parts = parts
        self._record = record
        self._findings = Findings(parts.control)
        self._known: dict[str, Finding] = {}
        self._superseded_list = Findings(parts.control, SUPERSEDED)
        self._superseded: dict[str, Finding] = {}
        self._buckets: dict[bytes, BucketRecord] = {}
        self.losses_count = 0
        """The calls of `add`, including those for superseded damage."""

    @property
    def has_overflowed(self) -> bool:
        """Whether an unrecoverable object did not fit into the list."""
        return _LIST_IS_FULL in self._record.skipped

    async def load(self) -> None:
        self._known = dict(await self._findings.page())
        self._superseded = dict(await self._superseded_list.page())
        listed = sum(one.pass_number == self._record.number for one in self._known.values())
        self._record.unrecoverable = max(self._record.unrecoverable, listed)

    def is_listed(self, subject: Subject, extent: Extent) -> bool:
        finding = self._known.get(finding_id(subject))
        return finding is not None and finding.data_id == extent.data_id

    def is_counted(self, subject: Subject, cause: str = "") -> bool:
        """Return whether this pass has already listed an object."""
        finding = self._known.get(finding_id(subject, cause[:_CAUSE_CHARS_MAX]))
        return finding is not None and finding.pass_number == self._record.number

    async def bucket(self, bucket_id: bytes) -> BucketRecord | None:
        """Return None if the bucket has been deleted."""
        if bucket_id and bucket_id not in self._buckets:
            buckets = await self._parts.registry.list(prefix="", after="", limit=0)
            self._buckets = {bucket.bucket_id: bucket for bucket in buckets}
        return self._buckets.get(bucket_id)

    async def add(
        self,
        partition: PartitionId,
        subject: Subject,
        cause: str,
        *,
        data_id: bytes = b"",
        row: RowPosition | None = None,
    ) -> bool:
        """List an object as unrecoverable. Return False instead if its damage is superseded."""
        record, cause = self._record, cause[:_CAUSE_CHARS_MAX]
        self.losses_count += 1
        if data_id:
            await self._parts.lost_data.mark(data_id)
        name = finding_id(subject, cause)
        listed = self._known.get(name)
        if listed is not None and listed.pass_number == record.number:
            return True
        earlier = self._earlier(name, subject)
        if earlier and subject.upload_id and not subject.key:
            subject = msgspec.structs.replace(earlier[0].subject, part=subject.part)
        bucket = await self.bucket(subject.bucket_id)
        found = self._parts.clock.now() if listed is None else listed.found
        bucket_name = "" if bucket is None else bucket.name
        finding = Finding(
            subject, bucket_name, cause, found, record.number, partition, data_id, row
        )
        for time in dict.fromkeys([*(one.found for one in earlier), found]):
            if await self._move_if_superseded(name, msgspec.structs.replace(finding, found=time)):
                return False
        record.unrecoverable += 1
        _log_finding(finding)
        if listed is not None or len(self._known) < FINDINGS_MAX:
            await self._findings.put(name, finding)
            self._known[name] = finding
        else:
            record.skip(_LIST_IS_FULL)
        return True

    def _earlier(self, name: str, subject: Subject) -> list[Finding]:
        """Return the entries that may describe the same damage, also from before its version was retired."""
        key, version_id = former_name(subject.key, subject.version_id)
        former = finding_id(msgspec.structs.replace(subject, key=key, version_id=version_id))
        in_window = finding_id(msgspec.structs.replace(subject, key=RETIRED + key))
        lists, names = (self._known, self._superseded), (name, former, in_window)
        return [entries[one] for one in names for entries in lists if one in entries]

    async def _move_if_superseded(self, name: str, finding: Finding) -> bool:
        if not finding.subject.version_id:
            return False
        self._survey = self._survey or await self._nodes.survey()
        if not await is_superseded(self._parts, self._nodes, self._survey, finding):
            return False
        if name in self._superseded or len(self._superseded) < FINDINGS_MAX:
            await self._superseded_list.put(name, finding)
            self._superseded[name] = finding
        if name in self._known:
            await self._findings.remove(name, self._known.pop(name))
        return True

    def buckets_with_lost_parts(self) -> set[tuple[PartitionId, bytes]]:
        """Return the partitions and the IDs of the buckets in which this pass has found parts with unreadable data."""
        return {
            (PartitionId(one.partition), one.subject.bucket_id)
            for one in self._known.values()
            if one.pass_number == self._record.number and one.data_id and one.subject.upload_id
        }

    async def name_parts(self, owners: Iterable[Subject]) -> None:
        """Add the key and the version ID to the entries of damaged parts."""
        for owner in owners if self._known else ():
            finding = self._known.get(name := finding_id(owner))
            if finding is None or finding.pass_number != self._record.number:
                continue
            named = msgspec.structs.replace(owner, part=finding.subject.part)
            if named == finding.subject:
                continue
            finding = msgspec.structs.replace(finding, subject=named)
            if await self._move_if_superseded(name, finding):
                self._record.unrecoverable -= 1
            else:
                _log_finding(finding)
                await self._findings.put(name, finding)
                self._known[name] = finding

    async def note_intact(self, subject: Subject, extent: Extent) -> None:
        """Clear the entry of an extent that can be read again."""
        if self._known and self.is_listed(subject, extent):
            name = finding_id(subject)
            await self._findings.remove(name, self._known.pop(name))

    async def clear_unconfirmed(self) -> None:
        """After a complete pass, clear the entries in its scope that it did not find again."""
        record = self._record
        for stored, entries in (
            (self._findings, self._known),
            (self._superseded_list, self._superseded),
        ):
            for name, finding in entries.items():
                is_in_scope = record.bucket_id in {b"", finding.subject.bucket_id}
                if is_in_scope and finding.pass_number != record.number:
                    await stored.remove(name, finding)


def _log_finding(finding: Finding) -> None:
    subject = finding.subject
    _log.error(
        "scrub_unrecoverable",
        bucket=finding.bucket,
        key=subject.key.decode(errors="backslashreplace"),
        version_id=subject.version_id,
        upload_id=subject.upload_id,
        cause=finding.cause,
    )
