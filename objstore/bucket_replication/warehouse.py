"""The order in which an Iceberg warehouse reaches a destination: its files, then its catalog object, then its deletions.

No rule matches the catalog object. The delivery of its partition takes a *cut*: the current version, and after that the end of
every partition's log. It sends the version once all writes up to those ends have arrived, and then takes the next cut.

A deletion waits until the destination has a catalog that was current after it. Waiting deletions stay in the log, behind the
cursor, and are read a second time. So they need no memory, and never delay the writes that the catalog waits for.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from msgspec import msgpack

from objstore.bucket_replication.authorization import withhold
from objstore.bucket_replication.failures import Name
from objstore.bucket_replication.key_queues import KeyQueues
from objstore.bucket_replication.sender import Sender, Work
from objstore.bucket_replication.site_writer import SiteWriter
from objstore.bucket_replication.transfer import Item
from objstore.metadata.partitioning import partition_of
from objstore.model.buckets.replication import (
    Progress,
    Scan,
    bare_version,
    consumer_name,
    progress_of,
)
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY, base_of, is_warehouse, stamp_of
from objstore.model.changes import FROM_END, Cause, Change, LogPage
from objstore.model.errors import Corrupt
from objstore.model.names import VersionId
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.objects.merge_batch import BATCH_ENTRIES_MAX
from objstore.service.events.change_log import log_ends

__all__ = ["WarehouseOrder"]

_POLL_S: Final = 0.5
_IDLE_POLL_S: Final = 5.0
_RETRY_MS: Final = 3000
_SPARED: Final = (
    "the bucket is no longer a warehouse or has no catalog, so its deletions could destroy the destination's tables; "
    "run `objstore-node warehouse remove BUCKET` at the destination too, or remove the rules"
)


@dataclass
class _Cut:
    catalog: ObjectVersion
    ends: list[int]
    vanished: list[int]
    failed: set[Name] | None = None
    """The failures when the ends were reached. Later ones do not delay this catalog."""


class WarehouseOrder:
    """The part of one delivery that sends the catalog object and holds deletions back."""

    def __init__(self, sender: Sender, start_scan: Callable[[Scan], None]) -> None:
        self._start_scan = start_scan
        self._sender, self._progress, self._catalog = sender, sender.progress, sender.parts.catalog
        bucket = sender.bucket
        self._home = partition_of(bucket.bucket_id, bucket.spread, ICEBERG_CATALOG_KEY)
        self._due: ObjectVersion | None = None
        self._obstacle = self._rejection = self.error = ""
        self._cut: _Cut | None = None
        self._retry_at = 0
        self._barrier: tuple[int, int, bool] | None = None
        """A position in the log, the date of the catalog that releases it, and whether the scans had ended."""
        self._last_held = 0
        self.held: Change | None = None
        """No earlier change is a waiting deletion."""

    def again_s(self, *, has_room: bool) -> float | None:
        """Return when the next round is due. The progress of other partitions does not wake a delivery."""
        progress = self._progress
        if self.held and self.held.number <= progress.released and has_room:
            return 0
        if self._is_owed() or self.held or progress.held_scan or progress.scan & Scan.DELETIONS:
            return _POLL_S
        return _IDLE_POLL_S if progress.checked and self._sender.bucket.spread > 1 else None

    async def plan(self) -> None:
        """Begin a round. Check the existing files if the rules have changed, or the catalog builds on a new replica."""
        sender, progress, bucket = self._sender, self._progress, self._sender.bucket
        self._due, self._obstacle = None, ""
        if not (is_warehouse(bucket) or progress.checked):
            return
        current = await self._current()
        if current is not None and current.is_delete_marker:
            progress.catalog_date = 0
        self._due = sender.replication.due_catalog(sender.destination, current)
        self._obstacle = await self._find_obstacle()
        if self._obstacle or (progress.checked and self._due is None):
            return
        checked = self._check_of(current)
        if checked == progress.checked:
            return
        page = await self._catalog.local_changes(bucket.bucket_id, sender.partition, 0, 0)
        if page.state.revision < bucket.settings_revision:  # Writes still follow the earlier rules.
            self._obstacle = "it waits until the settings of the bucket are in force"
            return
        progress.checked, progress.catalog_date = checked, 0
        self._start_scan(Scan.CHECK)

    def restart(self) -> None:
        """A scan begins."""
        self._cut = self._barrier = None
        self._rejection, self._retry_at = "", 0

    async def _current(self) -> ObjectVersion | None:
        return (await self._catalog.find(self._sender.bucket, ICEBERG_CATALOG_KEY)).version

    def _check_of(self, catalog: ObjectVersion | None) -> str:
        """The ID of the rules changes whenever they are saved, and with each resync."""
        rules_id = dict(self._sender.bucket.configurations).get(REPLICATION.subresource)
        return f"{rules_id} {base_of(catalog) if catalog else ''}"

    async def _find_obstacle(self) -> str:
        sender = self._sender
        rules = sender.replication.by_destination[sender.destination]
        if sender.destination.partition("/")[2] != sender.bucket.name:
            return f"tables name their bucket; replicate to a bucket named {sender.bucket.name}"
        if all(rule.filter.prefix or rule.filter.tags for rule in rules):
            return "the rules may leave out table files; enable a rule without a filter"
        if any(rule.kms_objects is False for rule in rules):
            return "the rules leave out SSE-KMS files; enable SseKmsEncryptedObjects"
        writer = await sender.parts.destinations.writer(sender.bucket, sender.destination)
        if not isinstance(writer, SiteWriter):
            return "the destination is not objstore; register the tables in another catalog, or replicate to objstore"
        return ""

    # --- deletions

    def holds(self, change: Change) -> bool:
        """Return whether a change is left to `release`. After a restart, it may repeat deletions, which is harmless."""
        if not (self._progress.checked and _removes_file(change)):
            return False
        self.held, self._last_held = self.held or change, max(self._last_held, change.number)
        return True

    async def release(self, queues: KeyQueues) -> list[Work]:
        """Dispatch the next deletions that the destination's catalog allows, and return them."""
        sender, progress, held = self._sender, self._progress, self.held
        if held is None or held.number > progress.released:
            await self._pass_barrier()
        if held is None or held.number > progress.released:
            return []
        changes: Sequence[Change] = ()
        with suppress(Corrupt):
            where = sender.bucket.bucket_id, sender.partition, held.number - 1
            changes = (await self._catalog.local_changes(*where, BATCH_ENTRIES_MAX + 1)).changes
        if not changes or changes[0].number != held.number:  # The log has overflowed.
            progress.held_scan |= int(Scan.MISSED)
            self._barrier = self.held = None
            return []
        changes = [one for one in changes if one.number <= self._last_held]
        due = [one for one in changes[:BATCH_ENTRIES_MAX] if one.number <= progress.released]
        works = [
            Work((c.key, c.version_id), c.cause is Cause.DELETE, c) for c in due if _removes_file(c)
        ]
        await queues.dispatch(works)
        self.held = next(iter(changes[len(due) :]), None)
        return works

    async def _pass_barrier(self) -> None:
        sender, progress = self._sender, self._progress
        if self.held is None and (progress.scan or not progress.held_scan):
            return
        if self._barrier is None or self._due is None:
            date = self._due.last_modified if self._due else 0
            self._barrier = progress.read_through, date, not progress.scan
        position, date, is_after_scans = self._barrier
        (home,) = await self._catalog.changes(sender.bucket, {self._home: FROM_END}, 0)
        sent = self._progress_in(home)
        if sent.catalog_date >= date and not await self._spares_tables(sent.catalog_stamp):
            progress.released, self._barrier = position, None
            if progress.held_scan and is_after_scans:
                self._start_scan(Scan(progress.held_scan) | Scan.DELETIONS)
                progress.held_scan = 0

    async def _spares_tables(self, last_sent: str) -> bool:
        """Return whether the destination is a warehouse whose catalog this bucket no longer maintains.

        Only a warehouse rejects changes of the catalog object. Another bucket takes its delete marker before the others.
        """
        sender, current = self._sender, await self._current()
        is_gone = current.is_delete_marker if current else bool(last_sent)
        if is_warehouse(sender.bucket) and not is_gone:
            return False
        if not 0 < self._retry_at - (now := sender.parts.clock.now()) <= _RETRY_MS:
            rule = sender.replication.by_destination[sender.destination][0]
            item = Item(bare_version(ICEBERG_CATALOG_KEY, sender.parts.ids.version()), rule)
            item.may_create = False
            if current and current.is_delete_marker and rule.covers(current):
                item = Item(current, rule)
            writer = await sender.parts.destinations.writer(sender.bucket, sender.destination)
            if isinstance(writer, SiteWriter):
                await writer.send([item])
            if not item.error:
                return False
            self.error = _SPARED if "Iceberg warehouse" in item.error else item.error
            self._retry_at = now + _RETRY_MS
        return True

    # --- the catalog object

    async def publish(self) -> None:
        """Send the catalog of the cut if its files have arrived, and record why it cannot be sent."""
        progress, clock = self._progress, self._sender.parts.clock
        if 0 < self._retry_at - clock.now() <= _RETRY_MS:
            return
        self.error = ""
        if not self._is_owed():
            self._cut, progress.catalog_error = None, self._obstacle
        elif catalog := await self._complete_catalog():
            try:
                progress.catalog_error = self._rejection = await self._send(catalog)
            except OutboundError as outage:
                self.error = str(outage)
            if self._rejection or self.error:
                self._retry_at = clock.now() + _RETRY_MS
            else:
                progress.catalog_date = catalog.last_modified
            self._cut = None

    def _is_owed(self) -> bool:
        is_new = self._due is not None and self._due.last_modified != self._progress.catalog_date
        return is_new and not self._obstacle and self._sender.partition == self._home

    async def _complete_catalog(self) -> ObjectVersion | None:
        """Return the catalog of the cut if the destination has all its files."""
        progress, parts = self._progress, await self._partitions()
        failed = {(f.key, f.version_id) for _, p in parts for f in p.failures if not f.is_delete}
        unlisted = any(part.unlisted for _, part in parts)
        lacking = sum(part.lacking for _, part in parts if part.checked == progress.checked)
        progress.catalog_error = self._rejection
        if failed or unlisted:
            progress.catalog_error = "it waits for the objects that have failed"
        elif lacking:
            resync = f"run `objstore-node replication resync {self._sender.bucket.name}`"
            progress.catalog_error = (
                f"the destination lacks {lacking:,} of the existing objects; {resync}"
            )
        if any(part.scan or part.checked != progress.checked for _, part in parts):
            self._cut = None  # A scan misses the files that are deleted before it reaches them.
            return None
        vanished = [part.vanished for _, part in parts]
        if self._cut is None or self._cut.vanished != vanished:
            catalog = self._sender.replication.due_catalog(
                self._sender.destination, await self._current()
            )
            if catalog is None or self._check_of(catalog) != progress.checked:
                return None
            if self._cut is None or self._cut.catalog.version_id != catalog.version_id:
                self._cut = _Cut(catalog, [end for end, _ in await self._partitions()], vanished)
            self._cut.vanished = (
                vanished  # If it is still current, the source lacks those files too.
            )
        cut = self._cut
        if unlisted or not all(
            part.has_sent(end) for (_, part), end in zip(parts, cut.ends, strict=True)
        ):
            return None
        cut.failed = failed if cut.failed is None else cut.failed & failed
        return None if cut.failed or lacking else cut.catalog

    async def _partitions(self) -> list[tuple[int, Progress]]:
        """Return the end of each log, and a copy of its progress. That of other partitions is as last saved."""
        pages = sorted(
            await log_ends(self._catalog, self._sender.bucket), key=lambda page: page.partition
        )
        return [(page.end, self._progress_in(page)) for page in pages]

    def _progress_in(self, page: LogPage) -> Progress:
        if page.partition == self._sender.partition:
            return progress_of(msgpack.encode(self._progress))
        cursor = page.state.cursors.get(consumer_name(self._sender.destination))
        return progress_of(cursor.state if cursor else b"")

    async def _send(self, catalog: ObjectVersion) -> str:
        sender, progress, name = self._sender, self._progress, self._sender.destination
        item = Item(catalog, sender.replication.by_destination[name][0])
        item.may_create = not progress.catalog_date
        await withhold(sender.parts.grants, sender.bucket, sender.replication, name, [item])
        writer = await sender.parts.destinations.writer(sender.bucket, name)
        if not isinstance(writer, SiteWriter):
            return await self._find_obstacle()
        stamp, own = stamp_of(sender.bucket, catalog), sender.bucket.bucket_id.hex()
        if not item.is_done:
            await writer.send_catalog(item, progress.catalog_stamp if stamp.startswith(own) else "")
        if not item.error:
            progress.catalog_stamp = stamp
        elif (ahead := re.search(rf"{own}-\d+-(\w+)", item.error)) and ahead[
            0
        ] != progress.catalog_stamp:
            # If this bucket has that version, only the acknowledgement was lost.
            where = sender.bucket, ICEBERG_CATALOG_KEY, VersionId(ahead[1])
            if (await self._catalog.find(*where, with_data=False)).version:
                progress.catalog_stamp = ahead[0]
                return await self._send(catalog)
        return item.error


def _removes_file(change: Change) -> bool:
    """The deletion of a delete marker brings a file back, so it counts as a write."""
    is_removal = change.cause is Cause.DELETE and not change.is_delete_marker
    return (is_removal or change.cause is Cause.MARKER) and not change.origin
