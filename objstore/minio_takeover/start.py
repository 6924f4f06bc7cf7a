"""The start of a store that is beside MinIO's files: imports them once, and from then on reports on them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from objstore.config.command_text import format_command
from objstore.config.settings import Settings
from objstore.config.text import printable
from objstore.config.volumes import concerns_minio, has_store, volume_of
from objstore.drive_management.minio_notes import ACKNOWLEDGED, OUTCOME, SETTINGS, Outcome
from objstore.minio_takeover.discard import finish_discarding
from objstore.minio_takeover.findings import NOT_IMPORTED, Finding, Findings
from objstore.minio_takeover.record import ImportRecord, load_record, save_record
from objstore.minio_takeover.state import IMPORT_REFUSALS, START_REFUSALS, State, read_state, refuse
from objstore.model.errors import ObjstoreError
from objstore.model.startup import StartupError
from objstore.model.targets import Target
from objstore.observability.health import Readiness
from objstore.operating_system.hung_directories import hangs, on_responding, responding
from objstore.runtime.tasks import background
from objstore.server.launch import NodeOpener
from objstore.server.node import Node

__all__ = ["open_imported"]

_COMPARE_S: Final = 2.0
"""How long a start waits for the comparison of MinIO's files, and the shortest pause between two comparisons."""
_PAUSE_FACTOR: Final = 100
_RUN: Final = "run on the server:"
_SHOWN_MAX: Final = 10
_EMPTY: Final = "this is a new, empty store, because the imported one was missing from the volumes; check the mounts"

_log = structlog.get_logger("objstore.import")


@asynccontextmanager
async def open_imported(
    open_node: NodeOpener,
    settings: Settings,
    readiness: Readiness,
    *,
    targets: Sequence[Target] = (),
) -> AsyncIterator[Node]:
    """Open the node once its import has finished. Raises `StartupError`."""
    directories = settings.storage.dirs
    try:
        state = await asyncio.to_thread(_require_startable, settings)
        if state in (State.MINIO, State.IMPORTING):
            from objstore.minio_takeover.importing import import_volumes  # noqa: PLC0415 - only this start needs it

            await import_volumes(settings, readiness, targets)
    except (OSError, ObjstoreError) as error:
        cause = f"the import from MinIO cannot be checked or finished: {error}"
        raise StartupError(cause, next_step="check the drives, and start again") from error
    async with open_node(settings, readiness) as node:
        record = await load_record(node.control)
        if record and not record.finished_at:  # Only the open store reads a majority of its copies.
            refuse(START_REFUSALS, State.IMPORTING, directories)
        if not any(map(concerns_minio, directories)):
            record = (
                None  # It is from an older release's backup, and `review-minio` would not read it.
            )
        if state is State.BLANK:
            await asyncio.to_thread(OUTCOME.write, directories, Outcome([_EMPTY]))
        findings, is_compared = Findings(directories, record or ImportRecord()), asyncio.Event()
        shown = partial(_shown, findings, settings)
        if not settings.cluster.join:  # There, no command could acknowledge them.
            readiness.private_notices["minio"] = lambda: [one.text for one in shown()]
        async with background(partial(_watch, node, directories, findings, record, is_compared)):
            with suppress(TimeoutError):
                async with asyncio.timeout(_COMPARE_S):
                    await is_compared.wait()
            lines = await asyncio.to_thread(lambda: shown() or _summary(settings, findings))
            notices = (
                printable(f"{one.label:<14}{one.text}").replace(f"{_RUN} ", f"{_RUN}\n")
                for one in lines
            )
            yield replace(node, notices=(*node.notices, *notices))


def _require_startable(settings: Settings) -> State:
    """Raises `StartupError` if the server can neither import nor serve."""
    directories, is_cluster = settings.storage.dirs, bool(settings.cluster.join)
    if not (hung := [*filter(hangs, directories)]):
        finish_discarding(directories)
    state, record = read_state(responding(directories))
    if hung and not (record.finished_at or is_cluster or state is State.OTHER_STORE):
        raise StartupError(f"{hung[0]} hangs", next_step="repair or unmount it, and start again")
    if is_cluster and state is not State.IMPORTING:  # A cluster has the record in etcd.
        return State.OTHER_STORE
    may_import = settings.storage.import_minio and not is_cluster
    refuse(IMPORT_REFUSALS if may_import else START_REFUSALS, state, directories)
    return state


def _shown(findings: Findings, settings: Settings) -> list[Finding]:
    found, directories = findings.unacknowledged(), settings.storage.dirs
    if settings.cluster.join or not found:
        return found
    volumes = (one if has_store(volume_of(one)) else volume_of(one) for one in directories)
    command = format_command("review-minio", *(one.absolute() for one in volumes), acknowledge=True)
    more = f" and {len(found) - _SHOWN_MAX} more" if len(found) > _SHOWN_MAX else ""
    hint = Finding("", f"to list and accept these findings{more}, {_RUN} {command}")
    return [*found[:_SHOWN_MAX], hint]


def _summary(settings: Settings, findings: Findings) -> list[Finding]:
    if settings.cluster.join or findings.change:
        return []
    state = findings.state()
    if state is State.IMPORTED:
        return [Finding("Imported", "from MinIO; the command cleanup-minio removes its files")]
    if state is State.OTHER_STORE and settings.storage.import_minio:
        return [
            Finding(
                "IGNORED", "OBJSTORE_IMPORT_MINIO: the volumes have a store, and nothing to import"
            )
        ]
    return []


def _log_finding(finding: Finding) -> None:
    if finding.label == NOT_IMPORTED:
        _log.warning("minio_wrote_after_import", cause=finding.text)
    elif finding.label == "INCOMPLETE":
        _log.warning("minio_import_incomplete", cause=finding.text)
    else:
        _log.warning("minio_difference", cause=finding.text)


async def _watch(
    node: Node,
    directories: Sequence[Path],
    findings: Findings,
    record: ImportRecord | None,
    is_compared: asyncio.Event,
) -> None:
    """Follow the volumes for a hundredth of the time, because files can arrive while the server runs."""
    logged = list[Finding]()
    while True:
        started_s = node.clock.monotonic_s()
        await findings.compare()
        found = await asyncio.to_thread(findings.unacknowledged)
        for one in (one for one in found if one not in logged):
            _log_finding(one)
        logged = found
        for note in (SETTINGS, OUTCOME, ACKNOWLEDGED):
            await asyncio.to_thread(on_responding, directories, note.repair)
        compared = record and replace(
            record, stamp=findings.stamp, is_outdated=bool(findings.change)
        )
        if compared and compared != record and findings.is_compared:
            with suppress(ObjstoreError):  # The next start compares again.
                await save_record(node.control, record := compared)
        pause_s = _COMPARE_S
        took_s = node.clock.monotonic_s() - started_s
        if is_compared.is_set() and findings.is_compared:
            pause_s = max(pause_s, _PAUSE_FACTOR * took_s)
        is_compared.set()
        await asyncio.sleep(pause_s)
