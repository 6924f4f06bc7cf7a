"""The start of a server on MinIO's volumes. `open_with_takeover` has all of its steps, and DESIGN.md has the states."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from objstore.config.settings import Settings
from objstore.config.volumes import concerns_minio
from objstore.drive_management.minio_notes import OUTCOME, Outcome
from objstore.minio_takeover.monitor import FindingsMonitor
from objstore.minio_takeover.record import ImportRecord, load_record
from objstore.minio_takeover.state import (
    IMPORT_REFUSALS,
    NEEDS_IMPORT,
    START_REFUSALS,
    State,
    raise_if_refused,
    read_state,
)
from objstore.minio_takeover.unfinished_store import finish_discarding
from objstore.model.errors import ObjstoreError
from objstore.model.startup import StartupError
from objstore.model.targets import Target
from objstore.observability.readiness import Readiness
from objstore.operating_system.hung_directories import hangs, responding
from objstore.runtime.tasks import background
from objstore.server.launch import NodeOpener
from objstore.server.node import Node

__all__ = ["open_with_takeover"]

_EMPTY_STORE: Final = "this is a new, empty store, because the imported one was missing from the volumes; check the mounts"


@asynccontextmanager
async def open_with_takeover(
    open_node: NodeOpener,
    settings: Settings,
    readiness: Readiness,
    *,
    targets: Sequence[Target] = (),
) -> AsyncIterator[Node]:
    """Import MinIO's data if that has not been done, and then keep the node open for the length of the block.

    The node's banner, status and log report how it differs from MinIO. Raises `StartupError`.
    """
    directories = settings.storage.dirs
    try:
        # 1. Find out what the volumes contain, and stop if the server may neither import nor serve them.
        state = await asyncio.to_thread(_startable_state, settings)

        # 2. Import MinIO's data into a new store, or resume an import. No client is served meanwhile.
        if state in NEEDS_IMPORT:
            from objstore.minio_takeover.importing import import_volumes  # noqa: PLC0415 - only this start needs it

            await import_volumes(settings, readiness, targets)
    except (OSError, ObjstoreError) as error:
        cause = f"the import from MinIO cannot be checked or finished: {error}"
        raise StartupError(cause, next_step="check the drives, and start again") from error

    # 3. Open the store as every other start does.
    async with open_node(settings, readiness) as node:
        # 4. Make sure that its import has finished. Step 1 has read one copy of the record; the open store reads a majority.
        record = await _finished_record(node, directories)

        # 5. If the volumes were empty, the imported store is missing. Store a finding, so that later starts report it too.
        if state is State.BLANK:
            await asyncio.to_thread(OUTCOME.write, directories, Outcome([_EMPTY_STORE]))

        # 6. Serve, and keep comparing MinIO's files with the imported ones.
        monitor = FindingsMonitor(node, settings, record)
        if not settings.cluster.join:  # In a cluster, no command could acknowledge the findings.
            readiness.private_notices["minio"] = monitor.status_lines
        async with background(monitor.run):
            await monitor.wait_for_first_comparison()
            banner_lines = await asyncio.to_thread(monitor.banner_lines)
            yield replace(node, notices=(*node.notices, *banner_lines))


def _startable_state(settings: Settings) -> State:
    """Return the state of the volumes. Raises `StartupError` if the server may neither import nor serve them. Blocks."""
    directories = settings.storage.dirs
    is_cluster = bool(settings.cluster.join)
    hung = [directory for directory in directories if hangs(directory)]
    if not hung:
        finish_discarding(directories)
    state, record = read_state(responding(directories))

    # An existing store can start without a drive, but an import needs all of them.
    # OTHER_STORE is a store that no import has created, in volumes without MinIO's files.
    has_servable_store = bool(record.finished_at) or is_cluster or state is State.OTHER_STORE
    if hung and not has_servable_store:
        raise StartupError(f"{hung[0]} hangs", next_step="repair or unmount it, and start again")

    # A cluster has the record in etcd, so its volumes do not show whether it was imported.
    if is_cluster and state is not State.IMPORTING:
        return State.OTHER_STORE

    may_import = settings.storage.import_minio and not is_cluster
    refusals = IMPORT_REFUSALS if may_import else START_REFUSALS
    raise_if_refused(refusals, state, directories)
    return state


async def _finished_record(node: Node, directories: Sequence[Path]) -> ImportRecord | None:
    """Return the record of the store's import, or None if it was not imported. Raises `StartupError` if it is unfinished."""
    record = await load_record(node.control)
    if record is not None and not record.finished_at:
        raise_if_refused(START_REFUSALS, State.IMPORTING, directories)
    if not any(map(concerns_minio, directories)):
        # Any record came with the backup of an older release. `review-minio` would not read it, so it is not reported.
        return None
    return record
