"""One round of replication for one destination and bucket partition: new changes, due retries, and a page of a scan.

The log only names versions. Each is sent as it is stored now, so a repeated or late delivery never restores older tags or locks.

A scan finds a failed write again, but only the log and the list of failures know of a deletion. A failed deletion that does not
fit in that list therefore holds the cursor.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec import msgpack

from objstore.bucket_replication.authorization import withhold
from objstore.bucket_replication.destinations import Destinations
from objstore.bucket_replication.transfer import Item
from objstore.jobs.change_consumer import ChangeBatch
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import MarkReplication
from objstore.model.bucket_replication import Failure, Replication, Scan, progress_of
from objstore.model.changes import Cause, Change
from objstore.model.errors import Corrupt
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.merge import NO_ORIGIN
from objstore.model.names import ObjectKey, VersionId
from objstore.model.object_lock import is_protected
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.service.grants import Grants
from objstore.service.ports import Ids

__all__ = ["ITEMS_MAX", "Delivery", "DeliveryParts"]

ITEMS_MAX: Final = 128
_FAILURES_MAX: Final = 25
_CAUSE_CHARS_MAX: Final = 300
_RETRY_MS_FIRST: Final = 1000
_RETRY_MS_MAX: Final = 300_000
_RESCAN_MS: Final = 900_000
_WRITES: Final = frozenset({Cause.PUT, Cause.POST, Cause.COPY, Cause.COMPLETE, Cause.MARKER})
_UPDATES: Final = frozenset({Cause.TAGS, Cause.TAGS_DELETE, Cause.RETENTION, Cause.LEGAL_HOLD})
_SENT: Final = _WRITES | _UPDATES | {Cause.DELETE}
_LOCKED: Final = re.compile("protected by object lock|WORM protected")
"""The messages of objstore and MinIO, whose error codes also have other causes."""

_Name = tuple[ObjectKey, VersionId]
_Mark = tuple[ObjectKey, VersionId, bool | None]


class DeliveryParts(NamedTuple):
    """The dependencies of a round."""

    catalog: Catalog
    destinations: Destinations
    ids: Ids
    clock: Clock
    grants: Grants


class Delivery:
    """Changes `progress` only for work that is complete, so it can be saved after any exception."""

    def __init__(self, parts: DeliveryParts, batch: ChangeBatch, replication: Replication) -> None:
        self._parts = parts
        self._batch = batch
        self._replication = replication
        self._destination = batch.consumer.partition(":")[2]
        self._rules = replication.by_destination[self._destination]
        self._progress = progress_of(batch.state)
        self._damaged: set[_Name] = set()
        self._held: list[Item] = []
        self.sent: list[Item] = []
        """The items that this round has finished."""

    async def run(self, done: dict[int, str | None]) -> None:
        """`done` holds the changes beyond the cursor that an earlier round has sent. Plain S3 would store them once more.

        Each has its error, or None once its result is recorded.
        """
        batch, progress = self._batch, self._progress
        try:
            self._plan_scan()
            await self._send_changes(done)
            await self._retry()
            if progress.scan:
                await self._scan()
        finally:
            batch.state = msgpack.encode(progress)
        if self._held:
            raise OutboundError(
                f"more than {_FAILURES_MAX} version deletions fail, so later changes wait; "
                f"correct the cause or disable DeleteReplication: {self._held[0].error}",
                retryable=True,
            )
        times = [failure.retry_at for failure in progress.failures]
        times += [progress.rescan_at] if progress.unlisted else []
        if progress.scan or times:
            wait_ms = 0 if progress.scan else min(times) - self._parts.clock.now()
            batch.again_s = min(max(wait_ms, 0), _RETRY_MS_MAX) / MS_PER_SECOND

    # --- changes

    async def _send_changes(self, done: dict[int, str | None]) -> None:
        batch = self._batch
        changes = [
            change
            for change in batch.changes
            if change.cause in _SENT
            and not change.origin
            and done.get(change.number, "") is not None
        ]
        names = [(change.key, change.version_id) for change in changes]
        items, waiting = {}, set()
        for change, name, version in zip(changes, names, await self._read(names), strict=True):
            item = self._item_of(change, version)
            # An earlier item of this round already carries the version's present tags and lock.
            if item is None or (change.cause in _UPDATES and name in waiting):
                continue
            items[change.number] = item
            if change.number in done:
                item.finish(done[change.number] or "")
            else:
                waiting.add(name)
        try:
            await self._send(list(items.values()))
        except BaseException:
            done.update({number: item.error for number, item in items.items() if item.is_done})
            raise
        if self._held:
            self._hold_cursor(items, done)
        elif batch.changes:
            batch.acknowledge(batch.changes[-1])
            done.clear()

    def _hold_cursor(self, items: dict[int, Item], done: dict[int, str | None]) -> None:
        """Stop before the first deletion that must be sent again."""
        held = [number for number, item in items.items() if not item.is_done]
        self._batch.acknowledged = held[0] - 1
        done.update(dict.fromkeys(items))
        for number in [number for number in done if number < held[0] or number in held]:
            del done[number]

    def _item_of(self, change: Change, version: ObjectVersion | None) -> Item | None:
        if change.cause is Cause.DELETE:
            return None if version else self._deletion(change.key, change.version_id)
        origin = None if version is None else version.origin
        if version is None or origin is None or self._destination not in origin.destinations:
            return None
        item = self._item(version)
        item.is_new = change.cause in _WRITES and change.is_current
        if change.cause in _UPDATES and self._destination not in origin.failed:
            # The other site may have deleted the version meanwhile. Only a lock defeats that deletion.
            may_be_deleted = item.rule.deletes or origin.is_replica
            item.may_create = not may_be_deleted or is_protected(version.lock, change.at)
        return item

    def _item(self, version: ObjectVersion) -> Item:
        rules = self._rules
        rule = len(rules) > 1 and self._replication.matching_rule(self._destination, version)
        return Item(version, rule or rules[0])

    def _deletion(self, key: ObjectKey, version_id: VersionId) -> Item | None:
        version = ObjectVersion(key, version_id, Instant(0), self._batch.bucket.owner)
        rule = self._replication.matching_rule(self._destination, version)
        if rule is None or not rule.deletes or (key, version_id) in self._damaged:
            return None
        return Item(version, rule, is_delete=True)

    async def _read(self, names: Sequence[_Name]) -> Sequence[ObjectVersion | None]:
        """Return the versions that still exist. A damaged one is listed as a failure."""
        if not names:
            return ()
        batch = self._batch
        with suppress(Corrupt):
            return await self._parts.catalog.local_versions(
                batch.bucket.bucket_id, batch.partition, names
            )
        if len(names) > 1:
            return [version for name in names for version in await self._read([name])]
        self._damaged.add(names[0])
        await self._mark([(*names[0], True)])
        self._note_failure(*names[0], "the source's record is damaged", is_delete=False)
        return [None]

    async def _send(self, items: Sequence[Item], *, marks_all: bool = False) -> None:
        """Send the items, and record in their versions what the cursor alone would not show."""
        if not items:
            return
        destination = self._destination
        await withhold(
            self._parts.grants, self._batch.bucket, self._replication, destination, items
        )
        writer = await self._parts.destinations.writer(self._batch.bucket, destination)
        await writer.send([item for item in items if not item.is_done])
        self.sent += items
        marks: list[_Mark] = []
        for item in items:
            version, origin = item.version, item.version.origin or NO_ORIGIN
            is_changed = bool(item.error) != (destination in origin.failed)
            if item.is_skipped:
                if destination in origin.destinations and (
                    is_changed or self._progress.scan & Scan.MISSED
                ):
                    marks.append((version.key, version.version_id, None))
            elif not item.is_delete and (is_changed or (marks_all and not origin.is_replica)):
                marks.append((version.key, version.version_id, bool(item.error)))
        if marks:
            await self._mark(marks)
        self._note_results(items)

    def _note_results(self, items: Sequence[Item]) -> None:
        for item in items:
            name = item.version.key, item.version.version_id
            if item.error and item.is_delete and not self._can_list_deletion(name):
                self._note_unlisted_deletion(item)
            elif item.error:
                self._note_failure(*name, item.error, is_delete=item.is_delete)
            elif self._progress.failures and self._forget_failure(*name):
                self._progress.rescan_at = Instant(0)  # The cause of the others may be gone too.

    async def _mark(self, marks: Sequence[_Mark]) -> None:
        command = MarkReplication(
            op_id=self._parts.ids.op(),
            at=self._parts.clock.now(),
            bucket_id=self._batch.bucket.bucket_id,
            destination=self._destination,
            versions=tuple(marks),
        )
        await self._parts.catalog.submit_to(self._batch.partition, command)

    # --- failures

    def _forget_failure(self, key: ObjectKey, version_id: VersionId) -> Failure | None:
        failures = self._progress.failures
        found = next((f for f in failures if (f.key, f.version_id) == (key, version_id)), None)
        if found is not None:
            failures.remove(found)
        return found

    def _can_list_deletion(self, name: _Name) -> bool:
        listed = [(f.key, f.version_id) for f in self._progress.failures if f.is_delete]
        return len(listed) < _FAILURES_MAX or name in listed

    def _note_unlisted_deletion(self, item: Item) -> None:
        """Give up only if waiting could stop all replication for years."""
        if item.is_unsupported or _LOCKED.search(item.error):
            self._progress.lost_deletes += 1
        else:
            item.is_done = False
            self._held.append(item)

    def _note_failure(
        self, key: ObjectKey, version_id: VersionId, cause: str, *, is_delete: bool
    ) -> None:
        progress, now = self._progress, self._parts.clock.now()
        before = self._forget_failure(key, version_id)
        since, attempts = (now, 1) if before is None else (before.since, before.attempts + 1)
        retry_at = Instant(now + min(_RETRY_MS_FIRST << min(attempts - 1, 20), _RETRY_MS_MAX))
        progress.failures.append(
            Failure(key, version_id, is_delete, cause[:_CAUSE_CHARS_MAX], since, attempts, retry_at)
        )
        if len(progress.failures) > _FAILURES_MAX:
            progress.failures.remove(min(progress.failures, key=lambda f: (f.is_delete, f.since)))
            if not progress.unlisted:
                progress.rescan_at = Instant(now + _RESCAN_MS)
            progress.unlisted += 1

    async def _retry(self) -> None:
        now = self._parts.clock.now()
        due = [f for f in self._progress.failures if not 0 < f.retry_at - now <= _RETRY_MS_MAX]
        versions = await self._read([(failure.key, failure.version_id) for failure in due])
        items = []
        for failure, version in zip(due, versions, strict=True):
            name = failure.key, failure.version_id
            item = None
            if failure.is_delete == (version is None):
                item = self._deletion(*name) if version is None else self._item(version)
            if item is not None:
                items.append(item)
            elif name not in self._damaged:
                self._forget_failure(*name)
        await self._send(items)

    # --- scans

    def _plan_scan(self) -> None:
        """Start a scan, or start the running one over, if the rules, an operator or unlisted failures call for it."""
        progress, replication = self._progress, self._replication
        wanted = replication.due_scan(self._destination, progress)
        if (
            progress.unlisted
            and not progress.scan
            and progress.rescan_at <= self._parts.clock.now()
        ):
            wanted |= Scan.FAILED
        progress.existing_digest = replication.existing_digests.get(self._destination, 0)
        progress.resync = dict(replication.resyncs).get(self._destination, 0)
        if wanted:
            progress.start_scan(wanted)

    async def _scan(self) -> None:
        batch, progress = self._batch, self._progress
        rows = await self._parts.catalog.local_version_names(
            batch.bucket.bucket_id, batch.partition, progress.after, ITEMS_MAX
        )
        versions = await self._read([(key, version_id) for key, version_id, _ in rows])
        items = [self._item(v) for v in reversed(versions) if v and self._is_in_scan(v)]
        await self._send(items, marks_all=bool(progress.scan & (Scan.EXISTING | Scan.ALL)))
        progress.scanned += len(rows)
        if len(rows) == ITEMS_MAX:
            progress.after = rows[-1][0], rows[-1][2]
        else:
            progress.scan, progress.after = 0, None

    def _is_in_scan(self, version: ObjectVersion) -> bool:
        scan, origin = self._progress.scan, version.origin or NO_ORIGIN
        if self._destination in (origin.destinations if scan & Scan.MISSED else origin.failed):
            return True
        rule = self._replication.rule_for(self._destination, version)
        if rule is None or scan & Scan.ALL:
            return rule is not None
        return bool(scan & Scan.EXISTING and rule.existing and not origin.is_replica)
