"""The lifecycle dry run: scans the versions and uploads under the rules' prefixes, and predicts their events. It writes nothing.

A scan is a series of pages, each bounded in time and rows. The `Position` between them holds all state, so any node can serve the
next page.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from time import monotonic
from typing import Final, TypeAlias

from msgspec import Struct

from objstore.metadata.catalog import Catalog
from objstore.model.instant import Instant
from objstore.model.lifecycle.actions import rules_for
from objstore.model.lifecycle.forecast import Event, KeyForecast, KeySummary, Period
from objstore.model.lifecycle.rules import Lifecycle, Rule
from objstore.model.limits import LIST_KEYS_MAX, PARTS_MAX
from objstore.model.names import CanonicalId, ObjectKey, UploadId, VersionId
from objstore.model.objects import BucketRecord, ObjectVersion, Upload, Versioning
from objstore.s3.outputs import VersionRow
from objstore.service.bucket_replication.status import BucketReplicationService

__all__ = ["Position", "PreviewScan", "Scope"]

_PAGE_S: Final = 0.5
_PAGE_ROWS: Final = 10_000
_SLICE_S: Final = 0.005
"""The scan lets other requests run at least this often."""

Report: TypeAlias = Callable[[ObjectKey, Event], None]


class Scope(Struct, frozen=True):
    """The subject of a dry run."""

    bucket: BucketRecord
    versioning: Versioning
    lifecycle: Lifecycle
    prefix: bytes
    includes_uploads: bool
    replication: BucketReplicationService | None = None
    """Set if the bucket has replication rules."""


class Position(Struct, array_like=True):
    """Where a scan continues."""

    period: Period
    step: int = 0
    """Index into the prefixes to scan: first those for versions, then those for uploads."""
    after: tuple[bytes, str] = (b"", "")
    """Key and version or upload ID of the last row."""
    last_modified: int = 0
    summary: KeySummary | None = None


class PreviewScan:
    """One page of a dry run. It advances `position` and reports each event. An upload's event has its ID as `version_id`."""

    def __init__(self, catalog: Catalog, scope: Scope, position: Position, report: Report) -> None:
        self._catalog = catalog
        self._scope = scope
        self._position = position
        self._report = report
        self._may_be_locked = scope.bucket.has_configuration("object-lock")
        self._forecast = None if position.summary is None else self._open(position.summary)
        self._deadline = monotonic() + _PAGE_S
        self._next_pause = 0.0
        self.scanned = 0

    async def run(self) -> bool:
        """Scan one page, and return whether the dry run is complete."""
        scope, position = self._scope, self._position
        rules = [rule for rule in scope.lifecycle.rules if rule.is_enabled]
        on_versions = (r for r in rules if r.expiration or r.transitions or r.noncurrent_actions)
        on_uploads = (r for r in rules if r.abort_upload_days and scope.includes_uploads)
        steps = [(self._versions, prefix) for prefix in _prefixes(on_versions, scope.prefix)]
        steps += [(self._uploads, prefix) for prefix in _prefixes(on_uploads, scope.prefix)]
        while 0 <= position.step < len(steps):
            scan, prefix = steps[position.step]
            if await scan(prefix):
                self._finish_key()
                position.step, position.after = position.step + 1, (b"", "")
            if position.step < len(steps) and await self._is_spent():
                return False
        return True

    async def _is_spent(self) -> bool:
        now = monotonic()
        if now >= self._next_pause:
            await asyncio.sleep(0)
            self._next_pause = monotonic() + _SLICE_S
        return now >= self._deadline or self.scanned >= _PAGE_ROWS

    async def _versions(self, prefix: bytes) -> bool:
        """Examine the next versions, and return whether they were the last under the prefix."""
        position = self._position
        key, version_id = position.after
        page = await self._catalog.list_versions(
            self._scope.bucket,
            prefix=prefix,
            delimiter=b"",
            after=(key, VersionId(version_id) or None),
            limit=LIST_KEYS_MAX,
        )
        for row in page.rows:
            # If the last version was deleted meanwhile, the listing repeats the newer ones of its key.
            if row[0] != position.after[0] or row[1] < position.last_modified:
                await self._add(row)
                position.last_modified = row[1]
            position.after = (row[0], row[8])
            if await self._is_spent():
                return False
        return page.next_marker is None

    async def _add(self, row: VersionRow) -> None:
        key = ObjectKey(row[0])
        self.scanned += 1
        if self._forecast is None or self._forecast.summary.key != key:
            self._finish_key()
            self._position.summary = KeySummary(key)
            self._forecast = self._open(self._position.summary)
        forecast = self._forecast
        if forecast is None:
            return
        version: ObjectVersion | None = _listed(row)
        bucket, replication = self._scope.bucket, self._scope.replication
        if replication or (not row[10] and (self._may_be_locked or forecast.rules.has_tag_filters)):
            version = (await self._catalog.find(bucket, key, VersionId(row[8]))).version
        if version is None:
            return
        is_held = replication is not None and await replication.is_waiting(bucket, version)
        for event in forecast.add(version, is_held=is_held):
            self._report(key, event)

    def _open(self, summary: KeySummary) -> KeyForecast | None:
        rules = rules_for(self._scope.lifecycle, summary.key)
        if rules is None:
            return None
        return KeyForecast(rules, self._scope.versioning, self._position.period, summary)

    def _finish_key(self) -> None:
        if self._forecast is not None:
            for event in self._forecast.finish():
                self._report(self._forecast.summary.key, event)
        self._forecast = self._position.summary = None

    async def _uploads(self, prefix: bytes) -> bool:
        """Examine the next uploads, and return whether they were the last under the prefix."""
        position = self._position
        key, upload_id = position.after
        page = await self._catalog.list_uploads(
            self._scope.bucket,
            prefix=prefix,
            delimiter=b"",
            after=(key, UploadId(upload_id) or None),
            limit=LIST_KEYS_MAX,
        )
        for upload in page.uploads:
            self.scanned += 1
            rules = rules_for(self._scope.lifecycle, upload.key)
            due = None if rules is None else rules.upload(upload)
            if due is not None and due.at <= position.period.end:
                at, size = max(due.at, position.period.start), await self._size(upload)
                self._report(
                    upload.key, Event(at, "abort_upload", due.rule_id, upload.upload_id, size)
                )
            position.after = (upload.key, upload.upload_id)
            if await self._is_spent():
                return False
        return not page.is_truncated

    async def _size(self, upload: Upload) -> int:
        parts = await self._catalog.list_parts(
            self._scope.bucket, upload.key, upload.upload_id, after=0, limit=PARTS_MAX
        )
        return sum(part.size for part in parts)


def _prefixes(rules: Iterable[Rule], within: bytes) -> list[bytes]:
    """Return disjoint prefixes that cover the keys of the rules below `within`."""
    found: list[bytes] = []
    for prefix in sorted((rule.filter.prefix or "").encode() for rule in rules):
        if within.startswith(prefix):
            return [within]
        if prefix.startswith(within) and not (found and prefix.startswith(found[-1])):
            found.append(prefix)
    return found


def _listed(row: VersionRow) -> ObjectVersion:
    """Return a version without the tags and the lock, which a listing lacks."""
    key, modified, _, size, storage_class, _, _, owner, version_id, _, is_marker = row
    return ObjectVersion(
        ObjectKey(key),
        VersionId(version_id),
        Instant(modified),
        CanonicalId(owner),
        bool(is_marker),
        size,
        storage_class=storage_class,
    )
