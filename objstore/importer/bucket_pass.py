"""One pass over one bucket: list both sides, configure the destination, and schedule the keys that need work."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from objstore.importer.buckets import BucketSetup, inspect_bucket
from objstore.importer.context import Context
from objstore.importer.journal import Work
from objstore.importer.key_import import BucketPair, KeyImport
from objstore.importer.preflight import require_other_bucket
from objstore.importer.records import BucketSource, ItemError, Source, Version
from objstore.importer.remote import RemoteBucket
from objstore.importer.scheduler import Job, Scheduler
from objstore.importer.transfer import Transfer
from objstore.importer.verify import Comparer
from objstore.model.limits import MIB
from objstore.outbound.errors import OutboundError

__all__ = ["BucketPass"]

_LARGE_BYTES: Final = 4 * MIB


class BucketPass:
    """Call `scan`, `start` and `finish`. `has_listing` lists the whole destination instead of each changed key."""

    def __init__(
        self,
        context: Context,
        source: Source,
        destination: RemoteBucket,
        *,
        has_listing: bool,
        recheck: bool,
    ) -> None:
        self.name = destination.name
        self._context = context
        self._options, self._journal, self._report = (
            context.options,
            context.journal,
            context.report,
        )
        self._source, self._destination = source, destination
        self._bucket = source if isinstance(source, BucketSource) else None
        self._filter_name = self._bucket.name if self._bucket else self.name
        self._has_listing = has_listing
        self._is_read_only = self._options.is_read_only
        shared = self._journal, self._report, context.retry
        self._setup = BucketSetup(self._bucket, destination, *shared, self._options, context.clock)
        trusts_etags = not (self._options.ignore_etags or self._options.deep)
        comparer = Comparer(source, destination, context.throttle, trusts_etags)
        transfer = Transfer(context, source, destination)
        self._pair = BucketPair(source, destination, transfer, comparer, recheck)

    @property
    def is_complete(self) -> bool:
        """Whether the source's listing was complete."""
        return self._pair.is_complete

    async def scan(self) -> None:
        """List both sides and queue the keys that need work."""
        if self._bucket:
            self._report.is_from_minio |= (await inspect_bucket(self._bucket)).startswith("MinIO")
            self._pair.is_versioned = bool(self._bucket.versioning)
        try:
            await inspect_bucket(self._destination)
        except OutboundError as error:
            if error.code != "NoSuchBucket":
                raise
            self._pair.exists = False
            if self._options.verify:
                self._report.fail(self.name, b"", "the bucket is missing", differences=["missing"])
        if isinstance(self._bucket, RemoteBucket) and self._pair.exists and self._has_listing:
            await require_other_bucket(self._bucket, self._destination, self._context.retry)
        await self._list_source()
        if not self._pair.exists and not self._is_read_only:
            await self._setup.create()
            self._pair.exists = self._has_listing = True
        if self._has_listing and self._pair.exists:
            async for page in self._destination.pages():
                self._journal.add_listing("present", self.name, self._included(page))
        self._pair.recheck = self._pair.recheck and not self._source.lists_attributes
        if self._options.verify:
            self._journal.queue_all(self.name)
        else:
            self._journal.queue_changed(
                self.name, has_listing=self._has_listing, everything=self._pair.recheck
            )

    async def start(self, scheduler: Scheduler) -> None:
        if not self._options.verify:
            await self._setup.before_objects(exists=self._pair.exists)
        large = self._journal.split_large(self.name, _LARGE_BYTES)
        scheduler.submit(
            self.name,
            self._jobs(self._journal.work(self.name), has_listing=self._has_listing),
            self._jobs(large, has_listing=False),
        )

    def report_omissions(self) -> None:
        for reason in self._source.omissions() if isinstance(self._source, RemoteBucket) else ():
            self._report.warn_once(self.name, reason, lasts=False)

    async def finish(self) -> None:
        if not self._options.verify and self.is_complete and not self._pair.has_outage:
            await self._setup.after_objects()

    def _jobs(self, queue: Iterator[Work], *, has_listing: bool) -> Iterator[Job]:
        async def run(work: Work) -> str:
            job = KeyImport(self._context, self._pair, work.key, work.listed)
            failure = await job.run(has_listing=has_listing)
            # A key that is in flight while a later pass counts its backlog can be subtracted twice.
            progress.versions_left = max(0, progress.versions_left - work.versions)
            progress.bytes_left = max(0, progress.bytes_left - work.size)
            return failure

        progress, prefix = self._report.progress, self._destination.prefix
        for work in queue:
            if self._report.includes(self._filter_name, work.key) and work.key.startswith(prefix):
                yield Job(work.key, partial(run, work))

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
            if self._bucket:  # Its older versions may be on the missing page.
                self._journal.drop_listed(self.name, last)
            self._report.fail(
                self.name, b"", f"the listing is incomplete, so nothing is deleted: {error}"
            )
            return
        self._pair.is_complete = True
        if self._bucket and self._bucket.versioning is None and not self._bucket.lists_versions:
            self._report.warn(
                self.name,
                b"",
                "the source denies access to versions, so only current objects are imported",
            )
