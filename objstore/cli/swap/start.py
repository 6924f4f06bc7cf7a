"""The start of a store that is beside MinIO's files: imports them once, and reports on them at every later start."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from objstore.cli.swap.discard import finish_discarding
from objstore.cli.swap.record import (
    ImportRecord,
    inspect_store,
    load_record,
    report_file,
    save_record,
)
from objstore.cli.swap.survey import fingerprints, stamp
from objstore.config.settings import Settings
from objstore.config.volumes import has_minio_data, volume_of
from objstore.model.errors import ObjstoreError
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.observability.health import Readiness
from objstore.server.node import Node
from objstore.tasks import background

__all__ = ["OpenNode", "open_imported"]

OpenNode = Callable[[Settings, Readiness], AbstractAsyncContextManager[Node]]

_COMPARE_S: Final = 1.0
"""How long a start waits for the comparison of MinIO's files. After that, only the log gets the result."""
_OUTDATED: Final = (
    "MinIO has written to the volumes since the import, and objstore does not have those changes"
)

_log = structlog.get_logger("objstore.import")


@asynccontextmanager
async def open_imported(
    open_node: OpenNode,
    settings: Settings,
    readiness: Readiness,
    *,
    ignore_etags: bool,
) -> AsyncIterator[Node]:
    """Open the node once its import has finished. Raises `StartupError`."""
    try:
        await _import_if_due(settings, readiness, ignore_etags=ignore_etags)
    except (OSError, ObjstoreError) as error:
        cause = f"the import from MinIO cannot be checked or finished: {error}"
        raise StartupError(cause, next_step="check the drives, and start again") from error
    async with open_node(settings, readiness) as node:
        if (record := await load_record(node.control)) is None:
            yield node
            return
        if not record.finished_at:  # Only the open store reads a majority of its copies.
            raise _unfinished_error()
        notices, is_compared = [*node.notices], asyncio.Event()
        volumes = [*map(volume_of, settings.storage.dirs)]
        if record.failed:
            report = report_file(settings.storage.dirs)
            gap = f"the import from MinIO was accepted with {counted(record.failed, 'failure')}; see {report}"
            _log.warning("minio_import_incomplete", cause=gap)
            notices.append(f"INCOMPLETE    {gap}")

        is_removable = not (record.failed or record.unverified or settings.cluster.join)

        async def compare() -> None:
            if await _is_outdated(node, record, volumes):
                _log.warning("minio_wrote_after_import", cause=_OUTDATED)
                notices.append(f"NOT IMPORTED  {_OUTDATED}")
            elif any(map(has_minio_data, volumes)) and is_removable:
                notices.append(
                    "Imported      from MinIO; the command cleanup-minio removes its files"
                )
            is_compared.set()

        async with background(compare):
            with suppress(TimeoutError):
                await asyncio.wait_for(is_compared.wait(), _COMPARE_S)
            yield replace(node, notices=tuple(notices))


async def _import_if_due(settings: Settings, readiness: Readiness, *, ignore_etags: bool) -> None:
    directories, is_cluster = settings.storage.dirs, bool(settings.cluster.join)
    await asyncio.to_thread(finish_discarding, directories)
    record, buckets = await asyncio.to_thread(inspect_store, directories)
    has_source = any(has_minio_data(volume_of(one)) for one in directories)
    is_due = not record.finished_at if record else has_source and not (buckets or is_cluster)
    if not is_due:
        return
    if is_cluster or not settings.storage.import_minio:
        raise _unfinished_error()
    from objstore.cli.swap.importing import import_volumes  # noqa: PLC0415 - only this start needs it

    await import_volumes(settings, readiness, ignore_etags=ignore_etags)


def _unfinished_error() -> StartupError:
    return StartupError(
        "the volumes have no record of a finished import from MinIO",
        next_step="to resume the import, start a standalone server on all of them with OBJSTORE_IMPORT_MINIO=true",
    )


async def _is_outdated(node: Node, record: ImportRecord, volumes: Sequence[Path]) -> bool:
    """Walk the drives only if MinIO has run since the last comparison."""
    now = await asyncio.to_thread(stamp, volumes)
    if now == record.stamp:
        return record.is_outdated
    is_outdated = not (await fingerprints(volumes, record.buckets)).issubset(record.fingerprints)
    with suppress(ObjstoreError):  # The next start compares again.
        await save_record(node.control, replace(record, stamp=now, is_outdated=is_outdated))
    return is_outdated
