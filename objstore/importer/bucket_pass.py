"""One pass over one bucket: list both sides, then copy, update, delete or verify each key that needs it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from objstore.importer.attributes import update_attributes
from objstore.importer.buckets import AFTER_OBJECTS, BEFORE_OBJECTS, BucketSetup, inspect_bucket
from objstore.importer.history import KeyView, history_id, view_of
from objstore.importer.journal import Journal
from objstore.importer.options import ImportOptions
from objstore.importer.plan import Action, Step, plan_key
from objstore.importer.records import NULL, Claim, ItemError, Source, Version
from objstore.importer.remote import RemoteBucket
from objstore.importer.report import Report
from objstore.importer.retry import Retry, Throttle, is_outage
from objstore.importer.transfer import Transfer
from objstore.importer.verify import compare_content, compare_listings
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.model.limits import KEY_BYTES_MAX
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import content_md5
from objstore.s3.xml import document, tag
from objstore.tasks import gather

__all__ = ["BucketPass", "Context"]

_CLOCK_SKEW_MS: Final = 5 * 60_000
_OUTAGES_MAX: Final = 32
"""A pass ends when this many versions in a row have failed because a server is unavailable."""


@dataclass(slots=True)
class Context:
    """What all passes of a run share."""

    options: ImportOptions
    journal: Journal
    report: Report
    retry: Retry
    throttle: Throttle
    clock: Clock


class BucketPass:
    """Call `scan`, then `run`. `has_snapshot` lists the whole destination instead of each changed key."""

    def __init__(
        self,
        context: Context,
        source: Source,
        destination: RemoteBucket,
        *,
        has_snapshot: bool,
        recheck: bool,
    ) -> None:
        self.name = destination.name
        self.is_complete = False
        """Whether the source's listing was complete."""
        self._context = context
        self._options, self._journal, self._report = (
            context.options,
            context.journal,
            context.report,
        )
        self._source, self._destination = source, destination
        self._remote = source if isinstance(source, RemoteBucket) else None
        self._filter_name = self._remote.name if self._remote else self.name
        self._has_snapshot, self._recheck = has_snapshot, recheck
        self._is_read_only = self._options.dry_run or self._options.verify
        self._exists = True
        self._outages = 0
        self._has_outage = False
        shared = self._journal, self._report, context.retry
        self._setup = BucketSetup(self._remote, destination, *shared, self._options.overwrite)
        self._transfer = Transfer(
            source,
            destination.client,
            self.name,
            *shared,
            context.throttle,
            not self._options.ignore_etags,
        )

    async def scan(self) -> None:
        """List both sides and queue the keys that need work."""
        if self._remote:
            await inspect_bucket(self._remote, self._context.retry)
        try:
            await inspect_bucket(self._destination, self._context.retry)
        except OutboundError as error:
            if error.code != "NoSuchBucket":
                raise
            self._exists = False
        await self._list_source()
        if not self._exists and not self._is_read_only:
            await self._setup.create()
            self._exists = self._has_snapshot = True
        if self._has_snapshot and self._exists:
            async for page in self._destination.pages():
                self._journal.add_listing("present", self.name, self._included(page))
        self._recheck = self._recheck and not self._source.lists_attributes
        if self._options.verify:
            self._journal.queue_all(self.name)
        else:
            self._journal.queue_changed(
                self.name, has_snapshot=self._has_snapshot, everything=self._recheck
            )

    async def run(self) -> None:
        configures = not self._is_read_only and not self._options.no_configuration
        if not self._is_read_only:
            await self._setup.prepare()
        if configures:
            await self._setup.copy(BEFORE_OBJECTS)
        keys, progress = self._journal.work(self.name), self._report.progress
        handle = self._verify_key if self._options.verify else self._import_key

        async def work() -> None:
            for key, versions, size in keys:
                await handle(key)
                progress.versions_left -= versions
                progress.bytes_left -= size

        await gather(work() for _ in range(self._options.parallel))
        self._journal.commit()
        if configures and self.is_complete and not self._has_outage:
            await self._setup.copy(AFTER_OBJECTS)

    def _included(self, page: list[Version]) -> list[Version]:
        return [one for one in page if self._report.includes(self._filter_name, one.key)]

    async def _list_source(self) -> None:
        last = b""
        try:
            async for page in self._source.pages():
                self._journal.add_listing("listed", self.name, self._included(page))
                last = page[-1].key if page else last
        except (OutboundError, ItemError) as error:
            if not last:
                raise
            if self._remote:  # Its older versions may be on the missing page.
                self._journal.drop_listed(self.name, last)
            self._report.fail(
                self.name, b"", f"the listing is incomplete, so nothing is deleted: {error}"
            )
            return
        self.is_complete = True
        if self._remote and self._remote.versioning is None and not self._remote.lists_versions:
            self._report.warn(
                self.name,
                b"",
                "the source denies access to versions, so only current objects are imported",
            )

    async def _import_key(self, key: bytes) -> None:
        if not self._report.includes(self._filter_name, key) or not key.startswith(
            self._destination.prefix
        ):
            return
        if len(key) > KEY_BYTES_MAX or key.decode(errors="replace").encode() != key:
            reason = "a key must be valid UTF-8 of at most 1,024 bytes; rename it at the source"
            self._report.fail(self.name, key, reason)
            return
        listed = self._journal.history("listed", self.name, key)
        claims = self._journal.claims(self.name, key) if self._exists else []
        # A client's write after the snapshot is newer than every version from before the snapshot, and so stays current.
        is_old = all(version.mtime < self._destination.listed_at for version in listed)
        is_first = not self._options.overwrite and not claims
        if self._is_read_only or (self._has_snapshot and is_old and is_first):
            present = self._journal.history("present", self.name, key)
        else:
            present = await self._destination.history(key)
        date_max = self._context.clock.now() + _CLOCK_SKEW_MS
        view = view_of(present, [*listed, *(claim.version for claim in claims)])
        limits = {"date_min": view.date_min, "date_max": date_max}
        steps = list(
            plan_key(listed, view.present, claims, **limits, overwrite=self._options.overwrite)
        )
        copies = [step.claim for step in steps if step.action is Action.COPY]
        if copies and not self._is_read_only:
            for claim in copies:
                self._journal.save(self.name, claim)
            await self._journal.flush()
        perform = self._predict if self._is_read_only else partial(self._perform, view, claims)
        for step in steps:
            await self._attempt(step.claim.version, partial(perform, step))

    @property
    def _keeps_history(self) -> bool:
        """A source without versioning changes null versions in place, which a versioned destination must not do."""
        is_unversioned = self._remote is None or not self._remote.versioning
        return is_unversioned and self._destination.versioning == "Enabled"

    async def _attempt(self, version: Version, action: Callable[[], Awaitable[None]]) -> None:
        try:
            await action()
        except (OutboundError, ItemError, ObjstoreError, ValueError) as error:
            self._report.fail(self.name, version.key, str(error), version.source_id)
            if is_outage(error):
                self._outages += 1
                self._has_outage = True
                if self._outages >= _OUTAGES_MAX:
                    raise
        else:
            self._outages = 0

    async def _perform(self, view: KeyView, claims: list[Claim], step: Step) -> None:
        claim, progress = step.claim, self._report.progress
        if step.action is Action.COPY:
            version_id = view.new_id(claim, claims, keeps_history=self._keeps_history)
            self._journal.save(self.name, await self._transfer.copy(claim, version_id))
            progress.versions_copied += 1
            progress.bytes_copied += claim.version.size
        elif step.action is Action.KEEP:
            await self._keep(claim, view.stored_id(claim.version))
        elif step.action is Action.CONFLICT:
            raise ItemError(step.reason)
        elif step.action is Action.FORGET:
            if self.is_complete:
                self._journal.release(self.name, claim.version)
        elif self.is_complete and not self._options.no_delete:
            await self._context.retry(partial(self._delete, claim, view))

    async def _predict(self, step: Step) -> None:
        version, progress = step.claim.version, self._report.progress
        if step.action is Action.CONFLICT or (step.action is Action.COPY and version.obstacle):
            raise ItemError(step.reason or version.obstacle)
        if step.action is Action.COPY:
            progress.versions_copied += 1
            progress.bytes_copied += version.size
        elif step.action is Action.DELETE and self.is_complete and not self._options.no_delete:
            progress.deleted += 1

    async def _keep(self, claim: Claim, stored_id: str) -> None:
        version, written = claim.version, claim.attributes
        differs = version.tags not in (None, written.tags) or version.lock not in (
            None,
            written.lock,
        )
        is_unknown = not claim.is_done and not self._source.lists_attributes
        if not version.is_marker and (differs or is_unknown or self._recheck):
            now = self._context.clock.now()
            update = partial(
                update_attributes,
                self._source,
                self._destination,
                claim,
                now,
                stored_id=stored_id,
                overwrite=self._options.overwrite,
            )
            claim = claim._replace(attributes=await self._context.retry(update))
            self._report.updated += claim.is_done and claim.attributes != written
        if not claim.is_done or claim.attributes != written:
            self._journal.save(self.name, claim._replace(is_done=True))

    async def _delete(self, claim: Claim, view: KeyView) -> None:
        version = claim.version
        if not await self._source.is_deleted(version):
            raise ItemError(
                "the source no longer lists it, but does not confirm its deletion; it is kept"
            )
        copy = version._replace(source_id=version.version_id, etag=claim.stored_etag)
        if version.version_id != NULL or not (self._keeps_history or view.has_history):
            if await _delete_version(self._destination, copy):
                self._report.progress.deleted += 1
        elif view.newest and view.newest.is_latest:
            # A client's write after the listing is newer than the marker, and so stays current.
            date = max(self._destination.listed_at - 1, claim.stored_mtime + 1)
            marker = Claim(version._replace(is_marker=True, etag=""), date, "")
            await self._transfer.copy(marker, history_id(date))
            self._report.progress.deleted += 1
        self._journal.release(self.name, version)

    async def _verify_key(self, key: bytes) -> None:
        listed = self._journal.history("listed", self.name, key)
        present = self._journal.history("present", self.name, key)
        if listed or self.is_complete:
            claims, now = self._journal.claims(self.name, key), self._context.clock.now()
            present = view_of(present, listed).present
            for found in compare_listings(listed, present, claims, now):
                await self._attempt(found[0], partial(self._verify, *found))

    async def _verify(self, version: Version, copy: Version | None, difference: str) -> None:
        if copy and not difference and self._options.deep and not version.is_marker:
            sides = self._source, self._destination
            difference = await self._context.retry(
                partial(compare_content, *sides, version, copy, self._context.throttle)
            )
        if difference:
            raise ItemError(difference)
        self._report.verified += 1


async def _delete_version(bucket: RemoteBucket, version: Version) -> bool:
    """Delete a version, unless a client has just replaced it. Only null versions can be replaced."""
    request, selector = bucket.client.request, bucket.selector(version)
    try:
        if version.version_id != NULL or version.is_marker:
            await request("DELETE", bucket.name, version.key, query=selector)
        elif not selector:
            headers = {"if-match": f'"{version.etag}"'}
            await request("DELETE", bucket.name, version.key, headers=headers)
        else:  # Only DeleteObjects accepts a condition together with a version ID.
            entry = (
                tag("Key", version.key.decode())
                + tag("VersionId", NULL)
                + tag("ETag", version.etag)
            )
            body = document("Delete", f"<Object>{entry}</Object>{tag('Quiet', True)}")
            response = await request(
                "POST", bucket.name, query={"delete": ""}, headers=content_md5(body), body=body
            )
            for failure in response.document("DeleteResult").children_named("Error"):
                raise ItemError(f"it cannot be deleted: {failure.text_of('Message')}")
    except OutboundError as error:
        if error.status not in (404, 412):
            raise
        return False
    return True
