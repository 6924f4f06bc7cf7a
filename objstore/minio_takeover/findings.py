"""The findings of a takeover: what the store lacks, or does differently from MinIO.

The banner, the log and the status show each finding until the operator acknowledges it with `review-minio --acknowledge`.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from objstore.config.volumes import SET_ASIDE_NAME, STORE_NAME, has_minio_data, has_store, volume_of
from objstore.drive_management.minio_notes import ACKNOWLEDGED, OUTCOME, SETTINGS
from objstore.minio_takeover.drive_walks import describe_change, read_stamp
from objstore.minio_takeover.minio_files import is_plain
from objstore.minio_takeover.record import ImportRecord, report_file
from objstore.minio_takeover.settings import MinioSettings
from objstore.minio_takeover.state import MOVE_AWAY, REUSED_REFUSAL, State, state_after_import
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import hangs, on_responding

__all__ = ["INCOMPLETE", "NOT_IMPORTED", "UNFINISHED", "Finding", "Findings"]

INCOMPLETE: Final = "INCOMPLETE"
"""The label for failures that the operator has accepted."""
NOT_IMPORTED: Final = "NOT IMPORTED"
"""The label for files of MinIO that the store does not have."""
UNFINISHED: Final = "UNFINISHED"
"""The label for an interrupted cleanup."""
_OUTDATED: Final = (
    "MinIO has written to the volumes since the import, or another program has, and objstore does not have those changes "
    "({}). Copy them with an S3 client. Or, to import again without what clients wrote to objstore, stop the server and "
    f"rename {STORE_NAME} to {SET_ASIDE_NAME} in every volume, with a number at the end if that exists"
)
_CLEANING: Final = (
    f"the cleanup has not finished, and {STORE_NAME} has the only copy; run cleanup-minio again"
)
_SET_ASIDE: Final = "the earlier store in {} may have the only copy of some objects; to read them, start a server on it"
_NOT_COMPARED: Final = (
    "{} does not respond, so MinIO's files cannot be compared with the imported ones"
)
_SHARED: Final = f"the volumes have MinIO's files, which this store does not serve. To import them, {MOVE_AWAY} into empty ones"


class Finding(NamedTuple):
    """One fact for the operator. `label` is the banner's first column. An acknowledgement refers to the exact `text`."""

    label: str
    text: str


class Findings:
    """The findings of one store. Those on MinIO's files and settings are as of the last `compare`."""

    def __init__(self, directories: Sequence[Path], record: ImportRecord) -> None:
        self._directories = directories
        self._volumes = [volume_of(directory) for directory in directories]
        self._record = record
        self._unapplied_settings: list[str] | None = None
        """Descriptions of MinIO's stored settings that the server does not follow. None until they have been read."""
        # The record does not say what an earlier comparison has found. An empty stamp makes the next one find it again.
        self.stamp = "" if record.is_outdated else record.stamp
        """MinIO's activity stamp at the last comparison of its files."""
        self.change = ""
        """The change to MinIO's files that the last comparison found, or an empty string if it found none."""
        self.is_comparison_complete = False
        """Whether the last `compare` has reached all volumes."""

    def all(self) -> list[Finding]:
        """Return all findings, including acknowledged ones. Raises `StartupError` if a JSON file is unreadable. Blocks."""
        findings = on_responding(self._directories, self._findings_in)
        if self._record.finished_at:
            for volume in self._volumes:
                if hangs(volume):
                    findings.append(Finding("UNKNOWN", _NOT_COMPARED.format(volume)))
        return findings

    def unacknowledged(self) -> list[Finding]:
        """Return the findings that the operator has not acknowledged. An unreadable JSON file is the only one then. Blocks."""
        try:
            acknowledged = on_responding(self._directories, ACKNOWLEDGED.read)
            return [finding for finding in self.all() if finding.text not in acknowledged]
        except StartupError as error:
            return [Finding("UNKNOWN", str(error).replace("\n", "; "))]

    def state(self) -> State:
        """Return the current state of the volumes that respond. Blocks."""
        return on_responding(self._volumes, self._state_of)

    async def compare(self) -> None:
        """Compare MinIO's files with the imported ones, and update `stamp` and `change`. They stay while a volume hangs."""
        state = await asyncio.to_thread(self.state)
        self.is_comparison_complete = not any(map(hangs, self._volumes))
        if not self.is_comparison_complete or state is not State.IMPORTED:
            return
        previous_stamp = self.stamp
        previous_change = self.change
        with suppress(TimeoutError):  # A volume has begun to hang.
            await self._compare_files()
        if any(map(hangs, self._volumes)):
            # The walk may have missed files, so its result is void.
            self.is_comparison_complete = False
            self.stamp = previous_stamp
            self.change = previous_change

    async def _compare_files(self) -> None:
        """Read MinIO's settings and walk its files again, unless they cannot have changed since the last comparison."""
        # The stamp changes whenever MinIO runs on the volumes, and is much cheaper to read than all files.
        stamp = await asyncio.to_thread(read_stamp, self._volumes)
        has_minio_run = stamp != self.stamp
        if has_minio_run or self._unapplied_settings is None:
            await asyncio.to_thread(self.read_settings)
        # Only MinIO writes erasure-format drives, but any program can write plain files. A change can also be undone.
        if has_minio_run or self.change or await asyncio.to_thread(is_plain, self._volumes[0]):
            self.change = await describe_change(self._volumes, self._record)
            self.stamp = stamp

    def read_settings(self) -> None:
        """Find MinIO's stored settings that the server does not follow, and add them to the findings. Blocks.

        MinIO may have stored them after the import, or the import of an older release has left them out.
        """
        with suppress(StartupError, OSError):
            minio_settings = MinioSettings(self._volumes)
            applied = SETTINGS.read(self._directories)
            self._unapplied_settings = minio_settings.not_applied(applied)

    def _findings_in(self, directories: Sequence[Path]) -> list[Finding]:
        """Return the findings as these data directories show them, without those on hung volumes."""
        volumes = [volume_of(directory) for directory in directories]
        findings = self._state_findings(self._state_of(volumes))
        if self._record.failed:
            findings.append(self._accepted_failures())
        findings += _set_aside_stores(volumes)
        differences = OUTCOME.read(directories).differences + (self._unapplied_settings or [])
        findings += [Finding("DIFFERENT", text) for text in dict.fromkeys(differences)]
        return findings

    def _state_of(self, volumes: Sequence[Path]) -> State:
        """Return the state of the volumes of an existing store, without reading its import record again."""
        if self._record.finished_at:
            return state_after_import(volumes, self._record)
        # No import has created the store. It is SHARED if MinIO's files lie beside it.
        return State.SHARED if any(map(has_minio_data, volumes)) else State.OTHER_STORE

    def _state_findings(self, state: State) -> list[Finding]:
        """Return the finding that reports this state of the volumes, or none if the state is in order."""
        if state is State.IMPORTED and self.change:  # MinIO's files have changed since the import.
            return [Finding(NOT_IMPORTED, _OUTDATED.format(self.change))]
        if state is State.CLEANING:  # `cleanup-minio` has removed only a part of MinIO's files.
            return [Finding(UNFINISHED, _CLEANING)]
        if state is State.REUSED:
            # The imported files are gone, and MinIO has since created a new installation in the volumes.
            text = f"{REUSED_REFUSAL.cause}. Next step: {REUSED_REFUSAL.next_step}"
            return [Finding(NOT_IMPORTED, text)]
        if state is State.SHARED:
            # The volumes have MinIO's files beside a store that was not imported from them.
            return [Finding(NOT_IMPORTED, _SHARED)]
        return []

    def _accepted_failures(self) -> Finding:
        """Return the finding for an import whose failures the operator has accepted. It names the report, if that exists."""
        failures = counted(self._record.failed, "failure")
        text = f"the import from MinIO was accepted with {failures}"
        report = report_file(self._directories).resolve()
        if os.access(report, os.F_OK):  # A backup omits it.
            text += f"; see {report}"
        return Finding(INCOMPLETE, text)


def _set_aside_stores(volumes: Sequence[Path]) -> list[Finding]:
    """Return a finding for each earlier store that the operator has renamed in order to import again."""
    names = set()
    try:
        for volume in volumes:
            for directory in volume.glob(f"{SET_ASIDE_NAME}*"):
                if has_store(directory):
                    names.add(directory.name)
    except OSError:
        return []
    return [Finding("NOT SERVED", _SET_ASIDE.format(name)) for name in sorted(names)]
