"""The reports of a running server on the volumes that it took over from MinIO: in its banner, its status and its log."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from objstore.config.command_text import format_command
from objstore.config.settings import Settings
from objstore.config.text import printable
from objstore.config.volumes import has_store, volume_of
from objstore.drive_management.minio_notes import ACKNOWLEDGED, OUTCOME, SETTINGS
from objstore.minio_takeover.findings import INCOMPLETE, NOT_IMPORTED, Finding, Findings
from objstore.minio_takeover.record import ImportRecord, save_record
from objstore.minio_takeover.state import State
from objstore.model.errors import ObjstoreError
from objstore.operating_system.hung_directories import on_responding
from objstore.server.node import Node

__all__ = ["FindingsMonitor"]

_FIRST_COMPARISON_WAIT_S: Final = 2.0
"""How long a start waits for the first comparison. On large volumes, the banner is printed without its result."""
_PAUSE_S_MIN: Final = 2.0
"""The shortest pause between two comparisons."""
_PAUSE_FACTOR: Final = 100
"""A pause is this many times as long as the comparison before it, which limits comparisons to 1% of the time."""
_FINDINGS_SHOWN_MAX: Final = 10
"""The banner and the status list this many findings, and refer to `review-minio` for the others."""
_LABEL_COLUMNS: Final = 14
"""The width of the banner's first column."""
_RUN_ON_SERVER: Final = "run on the server:"

_log = structlog.get_logger("objstore.import")


class FindingsMonitor:
    """Keeps the findings of a running server up to date, because MinIO or another program can still write to its volumes."""

    def __init__(self, node: Node, settings: Settings, record: ImportRecord | None) -> None:
        """`record` is None if the store was not imported."""
        self._node = node
        self._directories = settings.storage.dirs
        self._is_cluster = bool(settings.cluster.join)
        self._is_import_requested = settings.storage.import_minio
        self._record = record
        self._findings = Findings(self._directories, record or ImportRecord())
        self._logged_findings: list[Finding] = []
        self._first_round_done = asyncio.Event()

    async def run(self) -> None:
        """Compare MinIO's files with the imported ones and report the differences, in rounds, until cancelled."""
        clock = self._node.clock
        while True:
            started_s = clock.monotonic_s()
            await self._findings.compare()
            await self._log_new_findings()
            await self._repair_notes()
            await self._save_comparison()
            pause_s = self._pause_after(clock.monotonic_s() - started_s)
            self._first_round_done.set()
            await asyncio.sleep(pause_s)

    async def wait_for_first_comparison(self) -> None:
        """Wait until `run` has finished its first round, or until the start should not be delayed any longer."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_COMPARISON_WAIT_S):
                await self._first_round_done.wait()

    def status_lines(self) -> list[str]:
        """Return the texts of the findings that the operator has not acknowledged. Blocks."""
        return [finding.text for finding in self._shown_findings()]

    def banner_lines(self) -> list[str]:
        """Return the unacknowledged findings as lines of the start banner, or a summary if there are none. Blocks."""
        lines = []
        for finding in self._shown_findings() or self._summary():
            line = printable(f"{finding.label:<{_LABEL_COLUMNS}}{finding.text}")
            # A suggested command gets a line of its own.
            lines.append(line.replace(f"{_RUN_ON_SERVER} ", f"{_RUN_ON_SERVER}\n"))
        return lines

    def _shown_findings(self) -> list[Finding]:
        """Return the first unacknowledged findings, followed by the command that acknowledges them.

        A cluster has no such command, so it gets all findings and no hint.
        """
        findings = self._findings.unacknowledged()
        if self._is_cluster or not findings:
            return findings
        hidden_count = len(findings) - _FINDINGS_SHOWN_MAX
        more = f" and {hidden_count} more" if hidden_count > 0 else ""
        command = _acknowledge_command(self._directories)
        hint = Finding("", f"to list and accept these findings{more}, {_RUN_ON_SERVER} {command}")
        return [*findings[:_FINDINGS_SHOWN_MAX], hint]

    def _summary(self) -> list[Finding]:
        """Return at most one banner line on the state of the takeover, for a server that has no findings to show."""
        if self._is_cluster or self._findings.change:
            return []
        state = self._findings.state()
        if state is State.IMPORTED:
            return [Finding("Imported", "from MinIO; the command cleanup-minio removes its files")]
        # OTHER_STORE is a store that no import has created, in volumes without MinIO's files.
        if state is State.OTHER_STORE and self._is_import_requested:
            text = "OBJSTORE_IMPORT_MINIO: the volumes have a store, and nothing to import"
            return [Finding("IGNORED", text)]
        return []

    async def _log_new_findings(self) -> None:
        """Log each unacknowledged finding that the previous round did not have."""
        findings = await asyncio.to_thread(self._findings.unacknowledged)
        for finding in findings:
            if finding not in self._logged_findings:
                _log_finding(finding)
        self._logged_findings = findings

    async def _repair_notes(self) -> None:
        """Copy the takeover's JSON files to drives that lack them, such as replaced ones."""
        for note in (SETTINGS, OUTCOME, ACKNOWLEDGED):
            await asyncio.to_thread(on_responding, self._directories, note.repair)

    async def _save_comparison(self) -> None:
        """Write a new result of the comparison to the import record, so that the next start can skip unchanged drives."""
        findings = self._findings
        if self._record is None or not findings.is_comparison_complete:
            return
        updated = replace(self._record, stamp=findings.stamp, is_outdated=bool(findings.change))
        if updated == self._record:
            return
        self._record = updated
        with suppress(ObjstoreError):  # The next start compares again.
            await save_record(self._node.control, updated)

    def _pause_after(self, round_s: float) -> float:
        """Return the pause in seconds after a round that took `round_s`.

        The first round, and a round that a hung volume cut short, get the shortest pause. All other rounds together take at
        most 1% of the time.
        """
        if self._first_round_done.is_set() and self._findings.is_comparison_complete:
            return max(_PAUSE_S_MIN, _PAUSE_FACTOR * round_s)
        return _PAUSE_S_MIN


def _acknowledge_command(directories: Sequence[Path]) -> str:
    """Return the `review-minio --acknowledge` command line for the store in these data directories."""
    paths = []
    for directory in directories:
        volume = volume_of(directory)
        # A volume can have a second store at its top. Then only the data directory identifies this one.
        path = directory if has_store(volume) else volume
        paths.append(path.absolute())
    return format_command("review-minio", *paths, acknowledge=True)


def _log_finding(finding: Finding) -> None:
    """Log a finding as a warning, with an event name that depends on its label."""
    if finding.label == NOT_IMPORTED:
        _log.warning("minio_wrote_after_import", cause=finding.text)
    elif finding.label == INCOMPLETE:
        _log.warning("minio_import_incomplete", cause=finding.text)
    else:
        _log.warning("minio_difference", cause=finding.text)
