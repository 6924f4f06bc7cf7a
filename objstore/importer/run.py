"""The importer's main loop: passes over all buckets, and progress reports to the destination."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.importer.bucket_pass import BucketPass
from objstore.importer.context import Context
from objstore.importer.directory import DirectorySource
from objstore.importer.iam_export import IamExport, read_export
from objstore.importer.iam_policies import MINIO_POLICIES
from objstore.importer.journal import open_journal
from objstore.importer.minio.source import DriveReader
from objstore.importer.options import ImportOptions, Location, MinioDrives
from objstore.importer.preflight import choose_credentials, require_objstore, warn_of_space
from objstore.importer.records import ItemError, Source
from objstore.importer.remote import RemoteBucket
from objstore.importer.report import Report
from objstore.importer.retry import OutageDetector, Retry, Throttle, is_outage
from objstore.importer.scheduler import Scheduler
from objstore.importer.transfer import PARTS_AT_ONCE
from objstore.model.instant import Clock
from objstore.model.reports.import_progress import TEXT_MAX
from objstore.model.startup import StartupError
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import is_denied
from objstore.outbound.s3 import S3Client
from objstore.runtime.tasks import background
from objstore.storage.scratch_folder import ScratchFolder

if TYPE_CHECKING:
    from objstore.importer.iam import IamImport

__all__ = ["run_import"]

_PUBLISH_EVERY_S: Final = 5.0
_SLOW_KEY_S: Final = 2.0
"""A pass of a watch waits this long for its last keys. Slower ones continue during the next passes."""
_RECHECK_FACTOR: Final = 10
"""A watch spends at most a tenth of its time on reading attributes that the source does not list."""


async def run_import(
    options: ImportOptions, report: Report, clock: Clock, tick: Callable[[], None]
) -> None:
    """Import until done, or with `watch` until cancelled. `tick` is called every second.

    The outcome is in `report`. Raises `StartupError` if the import cannot start.
    """
    export = read_export(options.iam) if options.iam else None
    retry = Retry(options.retries, report.progress)
    drives, subject = None, options.subject
    if isinstance(options.source, MinioDrives):
        drives = DriveReader(options.source, report, clock, doubts_etags=options.ignore_etags)
        # A journal stays valid if a drive is lost, or is mounted elsewhere.
        subject = f"MinIO {drives.installation.id} -> {options.destination}"
    async with AsyncExitStack() as stack:

        async def connect(location: Location) -> S3Client:
            connections = 2 * options.parallel * PARTS_AT_ONCE
            return await stack.enter_async_context(
                S3Client(location.endpoint, clock, connections=connections)
            )

        try:
            destination = await connect(options.destination)
            await require_objstore(destination, Retry(min(options.retries, 2), report.progress))
            source = None
            if isinstance(options.source, Location):
                source = await connect(options.source)
                chosen = await choose_credentials(source, options.source, report, clock)
                source = source if chosen is options.source else await connect(chosen)
        except OutboundError as error:
            step = "" if options.is_in_place else "check SOURCE, --to and their keys"
            raise StartupError(str(error), next_step=step) from error
        path = options.journal_path
        if options.is_read_only and not os.path.exists(path):  # noqa: PTH110, ASYNC240 - never raises
            path = stack.enter_context(ScratchFolder(allow_memory=True)) / "journal.db"
        journal = stack.enter_context(open_journal(path, subject))
        outages = OutageDetector([client for client in (source, destination) if client])
        throttle = Throttle(options.bandwidth, clock)
        context = Context(options, journal, report, retry, throttle, clock, outages)
        await _Importer(context, source or drives, destination, export).run(tick)


class _Importer:
    def __init__(
        self,
        context: Context,
        source: S3Client | DriveReader | None,
        destination: S3Client,
        export: IamExport | None,
    ) -> None:
        self._context = context
        self._options, self._report, self._clock = context.options, context.report, context.clock
        self._source, self._destination = source, destination
        self._iam = self._iam_import(export)
        self._settled: set[str] = set()
        """Buckets that have had a complete pass, after which few keys need work."""
        self._filled: set[str] = set()
        """Buckets that have had no backlog once. From then on, a slow key does not delay changes of their configurations."""
        self._scheduler = Scheduler()
        self._complete_at_s: float | None = None

    async def run(self, tick: Callable[[], None]) -> None:
        report = self._report
        report.state = "verifying" if self._options.verify else "copying"
        workers = self._scheduler.workers(self._options.parallel)
        try:
            async with background(partial(self._measure, tick), self._keep_publishing, *workers):
                await self._passes()
            report.state = "failed" if report.progress.failed else "finished"
        finally:
            if report.state not in ("failed", "finished"):
                report.state = "stopped"
            report.progress.bytes_per_second = 0
            await self._publish()

    async def _passes(self) -> None:
        options, recheck_at_s = self._options, None
        while True:
            started_s = self._clock.monotonic_s()
            recheck = options.deep if recheck_at_s is None else started_s >= recheck_at_s
            with self._report.new_pass():
                try:
                    if await self._pass(recheck=recheck):
                        self._complete_at_s = started_s
                    self._report.progress.error = ""
                except OutboundError as error:
                    self._report.progress.error = str(error)[:TEXT_MAX]
                    self._report.fail("", b"", f"the pass ended early: {error}")
                if not options.watch:
                    return
                now_s = self._clock.monotonic_s()
                if recheck or recheck_at_s is None:
                    recheck_at_s = now_s + _RECHECK_FACTOR * max(
                        now_s - started_s, options.interval
                    )
                if self._complete_at_s is not None:
                    self._report.state = "watching"
                if not self._scheduler.is_idle:
                    # The report stays open during this pause, because the remaining keys can fail.
                    await asyncio.sleep(options.interval)
                    for failure in self._scheduler.repeated_failures():
                        self._report.fail(*failure)
                    continue
            await asyncio.sleep(options.interval)

    async def _pass(self, *, recheck: bool) -> bool:
        """Return whether every bucket was listed completely and processed."""
        context, progress = self._context, self._report.progress
        scheduler = self._scheduler
        scheduler.new_pass()
        context.journal.clear_listings()
        if not self._options.is_read_only:
            await self._abort_uploads()
        if isinstance(self._source, DriveReader):
            await self._begin_drives(self._source)
        if self._iam is not None and await self._iam.run():
            self._iam = None
        passes = [
            BucketPass(
                context,
                source,
                target,
                has_listing=target.name not in self._settled,
                recheck=recheck,
            )
            for source, target in await self._buckets()
        ]
        scanned = [one for one in passes if await self._attempt(one, one.scan)]
        progress.versions_left, progress.bytes_left = context.journal.backlog()
        if progress.bytes_left and not (progress.is_listed or self._options.verify):
            await warn_of_space(self._destination, context.journal, self._report)
        progress.is_listed = True
        started = [
            one for one in scanned if await self._attempt(one, partial(one.start, scheduler))
        ]
        await scheduler.wait(_SLOW_KEY_S if self._options.watch else None)
        context.journal.commit()
        self._settled = {one.name for one in started if one.is_complete}
        done = {name for name in self._settled if not scheduler.has_backlog(name)}
        self._filled |= done
        for one in started:
            one.report_omissions()
            if one.name in self._filled and not await self._attempt(one, one.finish):
                done.discard(one.name)
        if isinstance(self._source, DriveReader):
            self._source.finish()
        return len(done) == len(passes)

    async def _begin_drives(self, drives: DriveReader) -> None:
        """Identities belong to an import of the whole installation, unless --iam names others."""
        drives.begin()
        options = self._options
        if not (options.iam or options.verify or options.no_configuration or self._report.patterns):
            export = await drives.identities()
            if export != IamExport(policies=dict(MINIO_POLICIES)) or self._context.journal.notes(
                "iam/"
            ):
                self._iam = self._iam_import(export)

    def _iam_import(self, export: IamExport | None) -> IamImport | None:
        if export is None:
            return None
        from objstore.importer.iam import IamImport  # noqa: PLC0415 - slow to import

        return IamImport(self._context, self._destination, export)

    async def _attempt(self, bucket: BucketPass, action: Callable[[], Awaitable[None]]) -> bool:
        try:
            await action()
        except (OutboundError, ItemError) as error:
            if is_outage(error):
                self._report.outage = str(error)
                await self._context.outages.check(error)
            self._report.fail(bucket.name, b"", str(error))
            return False
        return True

    async def _buckets(self) -> list[tuple[Source, RemoteBucket]]:
        source, to, retry = self._options.source, self._options.destination, self._context.retry
        if isinstance(self._source, DriveReader):
            return [
                (await self._source.bucket(name), RemoteBucket(self._destination, name, b"", retry))
                for name in self._included(self._source.installation.buckets())
            ]
        if not isinstance(source, Location) or self._source is None:
            journal = self._options.journal_path
            directory = DirectorySource(
                Path(str(source)), to.bucket, to.prefix, self._report, journal
            )
            return [(directory, RemoteBucket(self._destination, to.bucket, to.prefix, retry))]
        names = [source.bucket] if source.bucket else await _bucket_names(self._source, retry)
        return [
            (
                RemoteBucket(self._source, name, source.prefix, retry),
                RemoteBucket(self._destination, to.bucket or name, source.prefix, retry),
            )
            for name in self._included(names)
        ]

    def _included(self, buckets: list[str]) -> list[str]:
        included = list(filter(self._report.includes_bucket, buckets))
        if not included:
            self._report.warn("", b"", "the source has no bucket that matches")
        return included

    async def _abort_uploads(self) -> None:
        journal = self._context.journal
        for bucket, key, upload_id in journal.uploads():
            if self._scheduler.is_running(bucket, key):
                continue
            try:
                await self._destination.abort_upload(bucket, key, upload_id)
            except OutboundError as error:
                if error.status != 404:
                    continue
            journal.remove_upload(upload_id)

    async def _measure(self, tick: Callable[[], None]) -> None:
        progress, throttle = self._report.progress, self._context.throttle
        while True:
            total, before_s = throttle.total, self._clock.monotonic_s()
            await asyncio.sleep(1)
            now_s = self._clock.monotonic_s()
            rate = (throttle.total - total) / (now_s - before_s)
            progress.bytes_per_second = int((rate + 3 * (progress.bytes_per_second or rate)) / 4)
            if self._complete_at_s is not None:
                progress.lag_seconds = int(now_s - self._complete_at_s)
            self._context.journal.commit()
            tick()

    async def _keep_publishing(self) -> None:
        while True:
            await self._publish()
            await asyncio.sleep(_PUBLISH_EVERY_S)

    async def _publish(self) -> None:
        options, report = self._options, self._report
        if options.dry_run:
            return
        source = options.source_name[:TEXT_MAX]
        body = msgspec.json.encode(
            {"source": source, "state": report.state, "progress": report.progress}
        )
        path, headers = f"api/v1/imports/{options.import_id}", {"content-type": "application/json"}
        with suppress(OutboundError, TimeoutError):  # The import does not depend on its report.
            async with asyncio.timeout(_PUBLISH_EVERY_S):
                await self._destination.request(
                    "PUT", "_", path.encode(), headers=headers, body=body
                )


async def _bucket_names(client: S3Client, retry: Retry) -> list[str]:
    async def page(token: str) -> tuple[list[str], str]:
        response = await client.request("GET", query={"continuation-token": token} if token else {})
        fields = {one.name: one for one in response.document("ListAllMyBucketsResult").children}
        buckets = fields["Buckets"].children if "Buckets" in fields else ()
        found = [one.text for bucket in buckets for one in bucket.children_named("Name")]
        return found, fields["ContinuationToken"].text if "ContinuationToken" in fields else ""

    try:
        names, token = await retry(partial(page, ""))
    except OutboundError as error:
        if not is_denied(error):
            raise
        cause = f"{error}; if the keys are limited to one bucket, add its name to SOURCE"
        raise OutboundError(cause, retryable=False, status=error.status, code=error.code) from error
    while token:
        more, token = await retry(partial(page, token))
        if not set(more) - set(names):
            break
        names += more
    return list(dict.fromkeys(names))
