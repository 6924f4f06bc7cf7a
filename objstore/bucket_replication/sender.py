"""The sender for one destination and bucket partition: reads the versions that are due, sends them, and records the results.

The log, the scans and the retries only name versions. Each is sent as it is stored now, so a repeated or late delivery never
restores older tags or locks.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import structlog
from msgspec.structs import replace

from objstore.bucket_replication.authorization import withhold
from objstore.bucket_replication.destinations import Destinations
from objstore.bucket_replication.failures import (
    Name,
    can_list_deletion,
    forget_failure,
    note_failure,
    refusal_of,
)
from objstore.bucket_replication.transfer import Item
from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import MarkDeletions, MarkReplication
from objstore.model.buckets.replication import Progress, Replication, Scan, bare_version
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from objstore.model.changes import Cause, Change
from objstore.model.errors import Corrupt, ObjstoreError
from objstore.model.features import REPLICATION_TRACKING
from objstore.model.instant import Clock
from objstore.model.merge import NO_ORIGIN, Origin
from objstore.model.names import PartitionId
from objstore.model.object_lock import is_protected
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.service.ports import Ids
from objstore.service.targets.grants import Grants

__all__ = ["SENT_CAUSES", "Sender", "SenderParts", "Work"]

_WRITES: Final = frozenset({Cause.PUT, Cause.POST, Cause.COPY, Cause.COMPLETE, Cause.MARKER})
_UPDATES: Final = frozenset({Cause.TAGS, Cause.TAGS_DELETE, Cause.RETENTION, Cause.LEGAL_HOLD})
SENT_CAUSES: Final = _WRITES | _UPDATES | {Cause.DELETE}
_LOCKED: Final = re.compile("protected by object lock|WORM protected")
"""The messages of objstore and MinIO, whose error codes also have other causes."""

_Lookup = Callable[..., Awaitable[Sequence[ObjectVersion | None]]]

_log = structlog.get_logger("objstore.worker")


class SenderParts(NamedTuple):
    """The dependencies that all senders of a node share."""

    catalog: Catalog
    destinations: Destinations
    ids: Ids
    clock: Clock
    grants: Grants
    features: FeatureGate
    results: Counter[str]


@dataclass(slots=True, eq=False)
class Work:
    """A version or deletion that a change, a scan or a retry has named."""

    name: Name
    is_delete: bool
    change: Change | None = None
    scan: int = 0
    """The flags of the scan that found it."""
    item: Item | None = None
    """What to send, as of the last `Sender.prepare`."""
    is_done: bool = False

    @property
    def is_update(self) -> bool:
        return self.change is not None and self.change.cause in _UPDATES

    @property
    def is_retry(self) -> bool:
        return self.change is None and not self.scan


@dataclass
class Sender:
    """Calls may run concurrently if they concern different keys. `bucket` and `replication` follow the settings."""

    parts: SenderParts
    partition: PartitionId
    destination: str
    progress: Progress
    bucket: BucketRecord
    replication: Replication
    successes: int = 0

    async def prepare(self, works: Sequence[Work]) -> None:
        """Give each work its item, or finish it if there is nothing to send."""
        versions = await self._read(self.parts.catalog.local_versions, works)
        deletions, marks = [], []
        prepared: dict[Name, Item] = {}
        for work, version in zip(works, versions, strict=True):
            work.item = None
            if version is None and work.is_delete and not work.is_done:
                deletions.append(work)
            elif version is None or work.is_delete:
                self.progress.vanished += _was_file(work)
            elif not self._is_wanted(work, version):
                work.item = self._check(work, version)
            elif version.is_delete_marker and self._is_held(work, version):
                continue
            elif self._is_withheld(version):
                marks.append((*work.name, True))
            elif work.name in prepared and work.is_update:
                work.item = prepared[work.name]  # It carries the present tags and lock.
            else:
                work.item = prepared[work.name] = self._item(work, version)
        if deletions:
            await self._prepare_deletions(deletions)
        if marks:
            await self._submit(MarkReplication, versions=tuple(marks))
        self._finish_empty(works)

    def _finish_empty(self, works: Sequence[Work]) -> None:
        for work in works:
            if work.item is None and not work.is_done:
                if work.is_retry:
                    forget_failure(self.progress, work.name, self.parts.clock.now())
                self._finish(work)

    async def send(self, works: Sequence[Work]) -> OutboundError | None:
        """Send prepared work. Raise if the destination is down. Otherwise return the error that left some unfinished, if any."""
        items = list({id(work.item): work.item for work in works if work.item}.values())
        if not items:
            return None
        await withhold(self.parts.grants, self.bucket, self.replication, self.destination, items)
        writer = await self.parts.destinations.writer(self.bucket, self.destination)
        try:
            await writer.send([item for item in items if not item.is_done])
        except Exception as error:
            await self.record(works)
            if isinstance(error, ObjstoreError):
                raise
            await writer.probe()
            if isinstance(error, OutboundError):
                return error
            _log.warning("replication_request_failed", bucket=self.bucket.name, exc_info=error)
            return OutboundError(f"the request failed: {error!r}", retryable=False)
        await self.record(works)
        return None

    async def record(self, works: Sequence[Work]) -> None:
        """Finish the work whose item has a result. The catalog first records what the cursor alone would not show."""
        marks, acknowledged, waiting = [], [], []
        for work in works:
            if (item := work.item) is None or not item.is_done:
                continue
            origin = item.version.origin
            if not item.is_delete and self._needs_mark(work, item):
                marks.append((*work.name, None if item.is_skipped else bool(item.error)))
            elif item.is_delete and origin and (item.is_unsupported or not item.error):
                acknowledged.append((*work.name, origin.change))
            else:
                self._note_result(work, item)
                continue
            waiting.append((work, item))
        if marks:
            await self._submit(MarkReplication, versions=tuple(marks))
        if acknowledged:
            await self._submit(MarkDeletions, acknowledged=tuple(acknowledged))
        for work, item in waiting:
            self._note_result(work, item)

    # --- preparation

    def _is_wanted(self, work: Work, version: ObjectVersion) -> bool:
        scan, origin = work.scan, version.origin or NO_ORIGIN
        if not scan:
            return work.change is None or self.destination in origin.destinations
        if self._is_unread(origin):
            return False  # The log will name it, and plain S3 would then store it a second time.
        if scan & Scan.DELETIONS and not version.is_delete_marker:
            return self.destination in origin.failed
        if self.destination in (origin.destinations if scan & Scan.MISSED else origin.failed):
            return True
        rule = self.replication.rule_for(self.destination, version)
        if rule is None or scan & Scan.ALL:
            return rule is not None
        return bool(scan & Scan.EXISTING and rule.existing and not origin.is_replica)

    def _is_unread(self, origin: Origin) -> bool:
        is_unread = origin.change > self.progress.read_through and not origin.is_replica
        return is_unread and self.destination in origin.destinations

    def _check(self, work: Work, version: ObjectVersion) -> Item | None:
        """Return the item that asks whether the destination has a file. It sends the file only if a rule has selected it."""
        origin = version.origin or NO_ORIGIN
        rule = work.scan & Scan.CHECK and self.replication.rule_for(self.destination, version)
        if not rule or version.is_delete_marker or self._is_unread(origin):
            return None
        return Item(version, rule, may_create=self.destination in origin.destinations)

    def _is_held(self, work: Work, deletion: ObjectVersion) -> bool:
        """Return whether a scan must leave a deletion in a warehouse for later (`objstore.bucket_replication.warehouse`)."""
        if not (work.scan and self.progress.checked):
            return False
        if work.scan & Scan.DELETIONS:
            return (deletion.origin or NO_ORIGIN).change > self.progress.released
        self.progress.held_scan |= work.scan & ~int(Scan.CHECK)
        return True

    def _is_withheld(self, version: ObjectVersion) -> bool:
        """Return whether a version's rule is paused. If so, the next change of the settings starts a scan."""
        replication, progress = self.replication, self.progress
        if not replication.disabled_rules or not replication.is_paused(self.destination, version):
            return False
        progress.paused_revision = progress.paused_revision or self.bucket.settings_revision
        return True

    def _item(self, work: Work, version: ObjectVersion) -> Item:
        change, origin = work.change, version.origin or NO_ORIGIN
        rules = self.replication.by_destination[self.destination]
        has_failed = self.destination in origin.failed
        rule = rules[0] if len(rules) == 1 and not has_failed else None
        rule = rule or self.replication.matching_rule(self.destination, version)
        item = Item(version, rule or rules[0])
        if change is None and not work.scan & (Scan.EXISTING | Scan.ALL):
            item.refusal = refusal_of(self.progress, work.name)
        if rule is None and has_failed:  # Its rule was removed.
            item.is_skipped = item.is_done = True
        elif change is not None and change.cause in _WRITES:
            item.is_new = change.is_current
        elif change is not None and origin.is_replica and not has_failed:
            # If its own site lacks it, it was deleted there. Only a lock defeats that deletion.
            item.may_create = is_protected(version.lock, change.at)
        return item

    async def _prepare_deletions(self, works: Sequence[Work]) -> None:
        """The version of an item is its tombstone. It has none below the feature level of tombstones."""
        rules = {}
        for work in works:
            version = bare_version(*work.name)
            rule = self.replication.matching_rule(self.destination, version)
            if not self._is_withheld(version) and rule is not None and rule.deletes:
                rules[work] = rule
        found = await self._pending_tombstones(list(rules))
        missing = [work for work in rules if work.change and work not in found]
        # Raising the level here would end the rollback of an upgrade without any request.
        if missing and await self.parts.features.level() >= REPLICATION_TRACKING.level:
            await self._submit(MarkDeletions, pending=tuple(work.name for work in missing))
            found |= await self._pending_tombstones(missing)
        for work, rule in rules.items():
            if not work.scan or (work in found and not self._is_held(work, found[work])):
                tombstone = _without_tags(found.get(work) or bare_version(*work.name))
                work.item = Item(tombstone, rule, is_delete=True)

    async def _pending_tombstones(self, works: Sequence[Work]) -> dict[Work, ObjectVersion]:
        found = await self._read(self.parts.catalog.local_tombstones, works)
        return {
            work: tombstone
            for work, tombstone in zip(works, found, strict=True)
            if tombstone and self.destination in (tombstone.origin or NO_ORIGIN).destinations
        }

    async def _read(self, lookup: _Lookup, works: Sequence[Work]) -> Sequence[ObjectVersion | None]:
        """Return the records that exist. A damaged version is listed as a failure."""
        if not works:
            return ()
        with suppress(Corrupt):
            return await lookup(self.bucket.bucket_id, self.partition, [w.name for w in works])
        if len(works) > 1:
            return [found for work in works for found in await self._read(lookup, [work])]
        (work,) = works
        if lookup == self.parts.catalog.local_versions:
            await self._submit(MarkReplication, versions=((*work.name, True),))
            cause = "the source's record is damaged"
            note_failure(self.progress, work.name, cause, self.parts.clock.now(), is_delete=False)
            self._finish(work)
        return [None]

    # --- results

    def _needs_mark(self, work: Work, item: Item) -> bool:
        origin = item.version.origin or NO_ORIGIN
        is_changed = bool(item.error) != (self.destination in origin.failed)
        if item.is_missing and work.scan:
            return False
        if item.is_skipped:
            is_unsent = is_changed or bool(work.change or self.progress.scan & Scan.MISSED)
            return is_unsent and self.destination in origin.destinations
        if is_changed or not work.scan:
            return is_changed
        return bool(work.scan & (Scan.EXISTING | Scan.ALL)) and not origin.is_replica

    def _note_result(self, work: Work, item: Item) -> None:
        progress, now = self.progress, self.parts.clock.now()
        self.parts.results["failed" if item.error else "completed"] += not item.refusal
        if not item.error:
            forget_failure(progress, work.name, now)
            self._count(work, item)
            self._count_dropped(item)
        elif _scan_finds(item) or can_list_deletion(progress, work.name):
            is_final = item.is_final and not item.is_delete
            note_failure(
                progress, work.name, item.error, now, is_delete=item.is_delete, is_final=is_final
            )
        elif item.is_unsupported or _LOCKED.search(item.error):
            progress.lost_deletes += 1  # Waiting could hold the cursor for years.
        else:
            return  # Only the log knows of this deletion, so it stays unfinished.
        self._finish(work)

    def _count(self, work: Work, item: Item) -> None:
        progress, version = self.progress, item.version
        self.successes += not item.is_skipped
        if work.scan and (work.scan == Scan.CHECK or not item.may_create):
            progress.lacking += (
                item.is_missing and work.scan == progress.scan
            )  # Not an earlier scan's.
        elif not (item.is_skipped or item.is_delete or version.is_delete_marker or work.is_update):
            progress.sent += 1
            progress.sent_bytes += version.size
            if work.scan and work.scan & Scan.ALL:
                progress.resynced += 1
                progress.resynced_bytes += version.size

    def _count_dropped(self, item: Item) -> None:
        dropped = self.progress.dropped
        for extra, cause in item.dropped.items():
            if extra.name not in dropped:
                where = {"bucket": self.bucket.name, "to": self.destination}
                _log.warning("replication_fallback", **where, effect=extra.effect, cause=cause)
            dropped[extra.name] = dropped.get(extra.name, 0) + 1

    def _finish(self, work: Work) -> None:
        work.is_done, work.item = True, None
        if work.change is not None:
            self.progress.unfinished.discard(work.change.number)

    async def _submit(self, kind: type[MarkReplication | MarkDeletions], **fields: Any) -> None:
        parts = self.parts
        fields["destination"] = self.destination
        command = kind(
            op_id=parts.ids.op(), at=parts.clock.now(), bucket_id=self.bucket.bucket_id, **fields
        )
        await parts.catalog.submit_to(self.partition, command)


def _was_file(work: Work) -> bool:
    is_marker = work.change is not None and work.change.is_delete_marker
    return not (work.is_delete or work.is_done or is_marker or work.name[0] == ICEBERG_CATALOG_KEY)


def _without_tags(tombstone: ObjectVersion) -> ObjectVersion:
    """A deletion needs only the lock, and is sent even if the rule's author may not read the version."""
    origin = tombstone.origin and replace(
        tombstone.origin, stamps=replace(tombstone.origin.stamps, tags=0)
    )
    return replace(tombstone, tags=(), origin=origin)


def _scan_finds(failed: Item) -> bool:
    return not failed.is_delete or (failed.version.origin is not None and not failed.is_unsupported)
