"""The import of MinIO's data, which is step 2 of a start on its volumes (`start.py`), and the dry run of that import.

The new store is opened on a private loopback port for the importer, and closed again. Meanwhile the public port has the startup
gate, so no client reaches the store.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import chain, count
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
import structlog

from objstore.cluster.control.keys import STRIP_SLASHES_KEY
from objstore.config.addresses import Address
from objstore.config.settings import ListenSettings, LogSettings, Settings, StorageSettings
from objstore.config.sockets import bind
from objstore.config.volumes import has_minio_data, volume_of
from objstore.drive_management.minio_notes import OUTCOME, SETTINGS, Outcome
from objstore.importer.minio.activity import require_stopped
from objstore.importer.minio.installation import Installation, open_installation
from objstore.importer.options import MinioDrives, Secrets
from objstore.importer.report import describe
from objstore.minio_takeover.drive_walks import read_fingerprints, read_stamp, sum_in_thread
from objstore.minio_takeover.importer_process import (
    JOURNAL_NAME,
    ImporterMessage,
    ImportJob,
    run_importer,
)
from objstore.minio_takeover.minio_files import content_hashes
from objstore.minio_takeover.record import ImportRecord, load_record, report_file, save_record
from objstore.minio_takeover.settings import MinioSettings
from objstore.minio_takeover.space import needed_bytes, require_space
from objstore.minio_takeover.unfinished_store import discard
from objstore.model.plural import counted
from objstore.model.reports.import_progress import ImportProgress
from objstore.model.sizes import format_size
from objstore.model.startup import StartupError
from objstore.model.stored_form import CompressionSetting
from objstore.model.targets import Target
from objstore.observability.logs import configure_logs
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Endpoint
from objstore.runtime.tasks import background, gather
from objstore.server.environment_targets import register_environment_targets
from objstore.server.http.listener import Listener
from objstore.server.node import Node, open_node
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["DryRunResult", "dry_run", "import_volumes"]

_REPORTS_PER_LOG_LINE: Final = 5
"""Every progress report of the importer updates the readiness page, but only one in this many is logged."""

_log = structlog.get_logger("objstore.import")


@dataclass(frozen=True, slots=True)
class _Source:
    """The MinIO installation that is imported."""

    drives: MinioDrives
    installation: Installation
    settings: MinioSettings
    targets: Sequence[Target]
    """The notification targets from `MINIO_NOTIFY_*` variables."""


class DryRunResult(NamedTuple):
    """What a dry run of the import has found."""

    differences: list[str]
    """What objstore would do differently from MinIO."""
    obstacles: list[str]
    """What would stop the import."""


async def import_volumes(
    settings: Settings, readiness: Readiness, targets: Sequence[Target]
) -> None:
    """Import MinIO's data into a store on the same volumes, or resume that import, and record its end. Raises `StartupError`."""
    # The store adopts its catalog drives afterwards, so that the volumes alone show its state, and an attempt can be discarded.
    storage = replace(settings.storage, catalog_dirs=())
    settings = replace(settings, storage=storage)
    volumes = _absolute_volumes(settings)

    # Check everything that can be checked before the first write.
    require_stopped(volumes)
    stamp = read_stamp(volumes)
    readiness.step = "checking the free space for the import from MinIO"
    volume_names = [str(volume) for volume in volumes]
    _log.info("minio_import_started", volumes=volume_names, step=readiness.step)
    source = await asyncio.to_thread(_open_source, settings, targets)
    source.settings.require_no_restrictions()
    await _require_space(settings, source)

    # Describe MinIO's files as they are before the import, so that later changes can be detected.
    buckets = tuple(source.installation.buckets())
    fingerprints = await read_fingerprints(volumes, buckets)
    record = ImportRecord(
        buckets=buckets,
        fingerprints=tuple(fingerprints),
        stamp=stamp,
        installation=source.installation.id,
    )

    # Import. If the store of an earlier attempt cannot be resumed, discard it and begin again.
    readiness.step = "importing from MinIO"
    while True:
        discard_reason = await _attempt(settings, readiness, source, record)
        if discard_reason is None:
            return
        _log.warning("minio_import_restarted", cause=discard_reason)
        await asyncio.to_thread(discard, settings.storage.dirs)


async def _attempt(
    settings: Settings, readiness: Readiness, source: _Source, record: ImportRecord
) -> str | None:
    """Open the new store, run the import into it, and return None when it has finished. Raises `StartupError`.

    If the store is from an earlier attempt that cannot be resumed, import nothing, and return the reason for discarding it.
    """
    directories = settings.storage.dirs
    async with _private_server(settings, source.targets) as (node, endpoint):
        earlier_record = await load_record(node.control)
        report = report_file(directories)
        if earlier_record is not None:
            if earlier_record.finished_at:
                return None
            discard_reason = _reason_to_discard(earlier_record, record, report)
            if discard_reason is not None:
                return discard_reason

        # With the record, the state becomes IMPORTING.
        report.parent.mkdir(mode=0o700, exist_ok=True)
        await save_record(node.control, record)
        await node.control.put(STRIP_SLASHES_KEY, b"")
        await CompressionPolicy(node.control).set_default(source.settings.compression())

        job = ImportJob(
            volumes=[str(volume) for volume in source.drives.paths],
            secrets=source.drives.secrets,
            destination=endpoint,
            report=str(report),
            ignore_etags=settings.storage.import_minio_ignore_etags,
            accepts_failures=settings.storage.import_minio_accept_failures,
        )
        steps: list[Coroutine[None, None, Any]] = [
            _import_with_progress(job, readiness),
            _content_digest(source.drives.paths, record.buckets),
        ]
        result, content_digest = await gather(steps)

        if read_stamp(source.drives.paths) != record.stamp:
            cause = "MinIO has used the volumes during the import"
            raise StartupError(cause, next_step="stop MinIO, and start the server again")
        failed = result.progress.failed
        if failed and not job.accepts_failures:
            raise _failure_error(result.progress, report)

        # With `finished_at`, the state becomes IMPORTED. So that is written last.
        SETTINGS.write(directories, source.settings.carried())
        outcome = Outcome(
            differences=source.settings.differences() + result.differences,
            failed_settings=result.failed_settings,
            content=content_digest,
        )
        OUTCOME.write(directories, outcome)
        finished_record = msgspec.structs.replace(
            record, finished_at=node.clock.now(), failed=failed, unverified=result.unverified
        )
        await save_record(node.control, finished_record)
    _log.info("minio_import_finished", copied=result.progress.versions_copied, failed=failed)
    return None


async def dry_run(settings: Settings, targets: Sequence[Target]) -> DryRunResult:
    """Run the checks of an import, and import everything except the objects into a temporary store. The volumes do not change."""
    source = _open_source(settings, targets)
    obstacles = []
    try:
        await asyncio.to_thread(source.settings.require_no_restrictions)
    except StartupError as error:
        obstacles.append(_one_line(error))
    try:
        await _require_space(settings, source)
    except StartupError as error:
        obstacles.append(_one_line(error))

    result = await _import_into_scratch_store(settings, source)
    obstacles += [describe(failure) for failure in result.progress.failures]
    unlisted_count = result.progress.failed - len(result.progress.failures)
    if unlisted_count:
        obstacles.append(counted(unlisted_count, "more failure"))
    differences = source.settings.differences() + result.differences
    return DryRunResult(differences=differences, obstacles=obstacles)


async def _import_into_scratch_store(settings: Settings, source: _Source) -> ImporterMessage:
    """Import everything except the objects into a store that is deleted afterwards. Return the importer's last message."""
    errors_only = LogSettings(log_level="error")
    configure_logs(errors_only)
    with ScratchFolder(allow_memory=True) as folder:
        storage = StorageSettings(dirs=(folder / "store",))
        scratch_settings = replace(settings, log=errors_only, storage=storage)
        async with _private_server(scratch_settings, source.targets) as (_, endpoint):
            job = ImportJob(
                volumes=[str(volume) for volume in source.drives.paths],
                secrets=source.drives.secrets,
                destination=endpoint,
                report=f"{folder}/report.jsonl",
                is_dry_run=True,
            )
            return await run_importer(job)


def _one_line(error: StartupError) -> str:
    return f"{'; '.join(error.causes)}. Next step: {error.next_step}"


def _absolute_volumes(settings: Settings) -> tuple[Path, ...]:
    """Return the absolute path of the volume that contains each data directory."""
    return tuple(volume_of(directory).absolute() for directory in settings.storage.dirs)


def _open_source(settings: Settings, targets: Sequence[Target]) -> _Source:
    """Read MinIO's layout and settings from the volumes. Raises `StartupError` if one of its drives is missing. Blocks."""
    volumes = _absolute_volumes(settings)
    drives = MinioDrives(volumes, Secrets.from_environment())
    installation = open_installation(drives)
    _require_all_volumes(volumes, installation.gaps)
    return _Source(
        drives=drives, installation=installation, settings=MinioSettings(volumes), targets=targets
    )


def _require_all_volumes(volumes: Sequence[Path], gaps: list[str]) -> None:
    """Raise `StartupError` if a volume is not mounted, or if `gaps` describes missing drives or pools of MinIO.

    The operator cannot accept these as failures. An accepted failure is permanent, and the drive may only be unmounted.
    """
    unmounted = _unmounted_volumes(volumes)
    causes = gaps + [f"{volume} is not mounted, unlike the other volumes" for volume in unmounted]
    if causes:
        raise StartupError(
            *causes,
            next_step="mount and name all of MinIO's volumes, and replace lost ones. To rescue what is left, start objstore on "
            "other volumes, and run `objstore-node import DIR --to URL`",
        )


def _unmounted_volumes(volumes: Sequence[Path]) -> list[Path]:
    """Return the volumes that look unmounted: they are missing, or on the same device as the parent of all volumes."""
    parent_device = Path(os.path.commonpath(volumes)).stat().st_dev
    suspects = [
        volume
        for volume in volumes
        if not os.access(volume, os.F_OK) or volume.stat().st_dev == parent_device
    ]
    if any(map(has_minio_data, suspects)):
        return []  # MinIO has used such a volume, so the volumes are ordinary directories and not mount points.
    return suspects


async def _require_space(settings: Settings, source: _Source) -> None:
    """Raise `StartupError` unless the volumes have room for a second copy of MinIO's data.

    An estimate with compression has to read samples, so it is made only if the data would not fit uncompressed.
    """

    async def require_space_with(compression: CompressionSetting) -> None:
        sizes = source.installation.sizes(compression)
        needed = await sum_in_thread(needed_bytes(settings, sizes))
        require_space(settings, needed)

    try:
        await require_space_with(CompressionSetting(is_enabled=False))
    except StartupError:
        # objstore's own compression settings override MinIO's.
        overrides = settings.storage.fixed_compression
        compression = msgspec.structs.replace(source.settings.compression(), **overrides)
        if not compression.is_enabled:
            raise
        await require_space_with(compression)


def _reason_to_discard(earlier: ImportRecord, current: ImportRecord, report: Path) -> str | None:
    """Return why the store of an earlier attempt must be discarded, or None if that attempt can be resumed.

    The two records describe MinIO's files at the earlier attempt and at this one. A resumed import cannot follow every change:
    it deletes no bucket, no locked version, and nothing without its journal.
    """
    if not report.with_name(JOURNAL_NAME).exists():
        return "the journal of the last attempt is missing"
    # The stamp changes whenever MinIO runs. A fingerprint is a hash of the names, sizes and dates of one drive's files.
    has_minio_run = earlier.stamp != current.stamp
    has_new_fingerprint = not set(current.fingerprints).issubset(earlier.fingerprints)
    has_lost_bucket = not set(earlier.buckets).issubset(current.buckets)
    is_other_installation = earlier.installation != current.installation
    if (has_minio_run and has_new_fingerprint) or has_lost_bucket or is_other_installation:
        return "MinIO's data has changed since the last attempt"
    return None


@asynccontextmanager
async def _private_server(
    settings: Settings, targets: Sequence[Target]
) -> AsyncIterator[tuple[Node, S3Endpoint]]:
    """Open the store and serve it on a free loopback port. Yield the node, and its endpoint with the root keys."""
    listen = ListenSettings(console_address="")
    # Configured buckets and the setup file are left to the real start, which does not change the imported buckets.
    s3 = replace(settings.s3, buckets=(), setup_file=None)
    private_settings = replace(settings, workers=1, listen=listen, s3=s3)
    async with open_node(private_settings, clock=SystemClock()) as node:
        await register_environment_targets(node.targets, targets, is_standalone=True)
        listener = Listener(node.app, listen)
        sockets = bind(Address("127.0.0.1", 0))
        port = sockets[0].getsockname()[1]
        endpoint = S3Endpoint(
            url=f"http://127.0.0.1:{port}",
            access_key=node.root_keys.access_key,
            secret_key=node.root_keys.secret_key.reveal(),
            region=settings.s3.region,
        )
        await listener.start(sockets)
        try:
            async with background(listener.sweep):
                yield node, endpoint
        finally:
            await listener.drain(0.0)


async def _import_with_progress(job: ImportJob, readiness: Readiness) -> ImporterMessage:
    """Run the importer, show its progress on the readiness page and in the log, and return its last message."""
    report_numbers = count()

    def show_progress(message: ImporterMessage) -> None:
        progress = message.progress
        copied = (
            f"{counted(progress.versions_copied, 'version')} ({format_size(progress.bytes_copied)})"
        )
        remaining = "an unknown number"
        if progress.is_listed:
            remaining = (
                f"{counted(progress.versions_left, 'version')} ({format_size(progress.bytes_left)})"
            )
        readiness.step = f"importing from MinIO: {copied} copied, {remaining} left"
        if message.text.startswith(("failure", "warning")):
            _log.warning("minio_import_finding", finding=message.text)
        elif message.text:
            _log.info("minio_import_finding", finding=message.text)
        elif next(report_numbers) % _REPORTS_PER_LOG_LINE == 0:
            _log.info(
                "minio_import_progress", copied=copied, left=remaining, failed=progress.failed
            )

    return await run_importer(job, show_progress)


async def _content_digest(volumes: Sequence[Path], buckets: Sequence[str]) -> int:
    """Return a digest of the content of MinIO's plain files. With it, `cleanup-minio` detects files that were edited later."""
    hashes = chain.from_iterable(content_hashes(volume, buckets) for volume in volumes)
    return await sum_in_thread(hashes)


def _failure_error(progress: ImportProgress, report: Path) -> StartupError:
    """Return the error that stops the start after an import with failures that the operator has not accepted."""
    failures = [describe(failure) for failure in progress.failures]
    return StartupError(
        f"the import from MinIO has {counted(progress.failed, 'failure')}; its report is {report}",
        *failures,
        next_step="remove the causes and start again, or go back to MinIO, whose files are unchanged. To serve without "
        "what has failed, also set OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES=true",
    )
