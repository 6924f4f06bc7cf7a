"""The import before a server's first start on MinIO's volumes.

The store is opened on a private loopback port for the importer, and closed again. Meanwhile the public port has the startup gate.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import chain, count
from pathlib import Path
from typing import Any, Final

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
from objstore.minio_takeover.discard import discard
from objstore.minio_takeover.drive_walks import fingerprints, stamp, total
from objstore.minio_takeover.old_files import content_hashes
from objstore.minio_takeover.process import JOURNAL_NAME, ImportJob, Message, run_importer
from objstore.minio_takeover.record import ImportRecord, load_record, report_file, save_record
from objstore.minio_takeover.settings import MinioSettings
from objstore.minio_takeover.space import needed_bytes, require_space
from objstore.model.plural import counted
from objstore.model.reports.import_progress import ImportProgress
from objstore.model.sizes import format_size
from objstore.model.startup import StartupError
from objstore.model.stored_form import CompressionSetting
from objstore.model.targets import Target
from objstore.observability.health import Readiness
from objstore.observability.logs import configure_logs
from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Endpoint
from objstore.runtime.tasks import background, gather
from objstore.server.environment_targets import register_environment_targets
from objstore.server.http.listener import Listener
from objstore.server.node import Node, open_node
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["import_volumes", "try_import"]

_LOG_EVERY_TICKS: Final = 5

_log = structlog.get_logger("objstore.import")


@dataclass(frozen=True, slots=True)
class _Source:
    drives: MinioDrives
    installation: Installation
    settings: MinioSettings
    targets: Sequence[Target]


async def import_volumes(
    settings: Settings, readiness: Readiness, targets: Sequence[Target]
) -> None:
    """Start or resume the import, and record its end. Raises `StartupError`.

    The store adopts its catalog drives afterwards, so that the volumes alone show its state, and an attempt can be discarded.
    """
    settings = replace(settings, storage=replace(settings.storage, catalog_dirs=()))
    volumes = tuple(volume_of(one).absolute() for one in settings.storage.dirs)
    require_stopped(volumes)
    before = stamp(volumes)
    readiness.step = "checking the free space for the import from MinIO"
    _log.info("minio_import_started", volumes=[*map(str, volumes)], step=readiness.step)
    source = await asyncio.to_thread(_open_source, settings, targets)
    source.settings.require_decided()
    await _require_space(settings, source)
    buckets = tuple(source.installation.buckets())
    found = tuple(await fingerprints(volumes, buckets))
    record = ImportRecord(
        buckets=buckets, fingerprints=found, stamp=before, installation=source.installation.id
    )
    readiness.step = "importing from MinIO"
    while cause := await _attempt(settings, readiness, source, record):
        _log.warning("minio_import_restarted", cause=cause)
        await asyncio.to_thread(discard, settings.storage.dirs)


async def try_import(settings: Settings, targets: Sequence[Target]) -> tuple[list[str], list[str]]:
    """Import all but the objects into a temporary store. Return the differences, and what would stop the real import."""
    source, errors = _open_source(settings, targets), list[StartupError]()
    for check in (
        asyncio.to_thread(source.settings.require_decided),
        _require_space(settings, source),
    ):
        try:
            await check
        except StartupError as error:
            errors.append(error)
    log = LogSettings(log_level="error")
    configure_logs(log)
    with ScratchFolder(allow_memory=True) as folder:
        trial = replace(settings, log=log, storage=StorageSettings(dirs=(folder / "store",)))
        async with _private_server(trial, targets) as (_, endpoint):
            volumes, report = [*map(str, source.drives.paths)], f"{folder}/report.jsonl"
            job = ImportJob(volumes, source.drives.secrets, endpoint, report, is_trial=True)
            last = await run_importer(job, lambda _: None)
    obstacles = [f"{'; '.join(one.causes)}. Next step: {one.next_step}" for one in errors]
    obstacles += map(describe, last.progress.failures)
    if more := last.progress.failed - len(last.progress.failures):
        obstacles.append(counted(more, "more failure"))
    return source.settings.differences() + last.changes, obstacles


def _open_source(settings: Settings, targets: Sequence[Target]) -> _Source:
    volumes = tuple(volume_of(one).absolute() for one in settings.storage.dirs)
    drives = MinioDrives(volumes, Secrets.from_environment())
    installation = open_installation(drives)
    _require_all_volumes(volumes, installation.gaps)
    return _Source(drives, installation, MinioSettings(volumes), targets)


async def _require_space(settings: Settings, source: _Source) -> None:
    """The estimate with compression reads samples, so it is made only if the data would not fit without."""
    sizes, fixed = source.installation.sizes, settings.storage.fixed_compression
    try:
        require_space(settings, await total(needed_bytes(settings, sizes(CompressionSetting()))))
    except StartupError:
        compression = msgspec.structs.replace(source.settings.compression(), **fixed)
        if not compression.is_enabled:
            raise
        require_space(settings, await total(needed_bytes(settings, sizes(compression))))


def _require_all_volumes(volumes: Sequence[Path], gaps: list[str]) -> None:
    """An accepted failure is permanent, so a drive that may only be unmounted stops the start before anything is formatted."""
    parent = Path(os.path.commonpath(volumes)).stat().st_dev
    unmounted = [
        one for one in volumes if not os.access(one, os.F_OK) or one.stat().st_dev == parent
    ]
    if any(map(has_minio_data, unmounted)):
        unmounted = []  # The volumes are ordinary directories.
    if causes := gaps + [f"{one} is not mounted, unlike the other volumes" for one in unmounted]:
        raise StartupError(
            *causes,
            next_step="mount and name all of MinIO's volumes, and replace lost ones. To rescue what is left, start objstore on "
            "other volumes, and run `objstore-node import DIR --to URL`",
        )


async def _attempt(
    settings: Settings,
    readiness: Readiness,
    source: _Source,
    record: ImportRecord,
) -> str:
    """Finish the import, or return why the store of an earlier attempt must be discarded."""
    drives, directories = source.drives, settings.storage.dirs
    async with _private_server(settings, source.targets) as (node, endpoint):
        earlier, report = await load_record(node.control), report_file(directories)
        if earlier and earlier.finished_at:
            return ""
        if earlier and (cause := _obstacle(earlier, record, report)):
            return cause
        report.parent.mkdir(mode=0o700, exist_ok=True)
        await save_record(node.control, record)
        await node.control.put(STRIP_SLASHES_KEY, b"")
        await CompressionPolicy(node.control).set_default(source.settings.compression())
        volumes, accepts = [*map(str, drives.paths)], settings.storage.import_minio_accept_failures
        ignore_etags = settings.storage.import_minio_ignore_etags
        job = ImportJob(volumes, drives.secrets, endpoint, str(report), ignore_etags, accepts)
        hashes = chain.from_iterable(content_hashes(one, record.buckets) for one in drives.paths)
        steps: list[Coroutine[None, None, Any]] = [_run(job, readiness), total(hashes)]
        last, content = await gather(steps)
        if stamp(drives.paths) != record.stamp:
            cause = "MinIO has used the volumes during the import"
            raise StartupError(cause, next_step="stop MinIO, and start the server again")
        failed = last.progress.failed
        if failed and not accepts:
            raise _failure_error(last.progress, report)
        SETTINGS.write(directories, source.settings.carried())
        differences = source.settings.differences() + last.changes
        OUTCOME.write(directories, Outcome(differences, last.failed_settings, content))
        result = {"finished_at": node.clock.now(), "failed": failed, "unverified": last.unverified}
        await save_record(node.control, msgspec.structs.replace(record, **result))
    _log.info("minio_import_finished", copied=last.progress.versions_copied, failed=failed)
    return ""


def _obstacle(earlier: ImportRecord, source: ImportRecord, report: Path) -> str:
    """A resumed import cannot undo everything: it deletes no bucket, no locked version, and nothing without its journal."""
    if not report.with_name(JOURNAL_NAME).exists():
        return "the journal of the last attempt is missing"
    has_written = earlier.stamp != source.stamp and {*source.fingerprints} - {*earlier.fingerprints}
    lost_buckets = {*earlier.buckets} - {*source.buckets}
    if has_written or lost_buckets or earlier.installation != source.installation:
        return "MinIO's data has changed since the last attempt"
    return ""


@asynccontextmanager
async def _private_server(
    settings: Settings, targets: Sequence[Target]
) -> AsyncIterator[tuple[Node, S3Endpoint]]:
    """Configured buckets are left to the real start, which does not change those that were imported."""
    listen = ListenSettings(console_address="")
    private = replace(
        settings, workers=1, listen=listen, s3=replace(settings.s3, buckets=(), setup_file=None)
    )
    async with open_node(private, clock=SystemClock()) as node:
        await register_environment_targets(node.targets, targets, is_standalone=True)
        listener, sockets = Listener(node.app, listen), bind(Address("127.0.0.1", 0))
        url = f"http://127.0.0.1:{sockets[0].getsockname()[1]}"
        keys = node.root_keys.access_key, node.root_keys.secret_key.reveal()
        await listener.start(sockets)
        try:
            async with background(listener.sweep):
                yield node, S3Endpoint(url, *keys, settings.s3.region)
        finally:
            await listener.drain(0.0)


async def _run(job: ImportJob, readiness: Readiness) -> Message:
    ticks = count()

    def show(message: Message) -> None:
        progress = message.progress
        copied = f"{progress.versions_copied:,} versions ({format_size(progress.bytes_copied)})"
        left = f"{progress.versions_left:,} versions ({format_size(progress.bytes_left)})"
        left = left if progress.is_listed else "an unknown number"
        readiness.step = f"importing from MinIO: {copied} copied, {left} left"
        if message.text:
            log = _log.warning if message.text.startswith(("failure", "warning")) else _log.info
            log("minio_import_finding", finding=message.text)
        elif next(ticks) % _LOG_EVERY_TICKS == 0:
            _log.info("minio_import_progress", copied=copied, left=left, failed=progress.failed)

    return await run_importer(job, show)


def _failure_error(progress: ImportProgress, report: Path) -> StartupError:
    return StartupError(
        f"the import from MinIO has {counted(progress.failed, 'failure')}; its report is {report}",
        *map(describe, progress.failures),
        next_step="remove the causes and start again, or go back to MinIO, whose files are unchanged. To serve without "
        "what has failed, also set OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES=true",
    )
