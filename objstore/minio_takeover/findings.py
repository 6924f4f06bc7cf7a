"""What an operator should know about imported volumes. The banner, the log and the status show it until it is acknowledged."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from objstore.config.volumes import SET_ASIDE_NAME, STORE_NAME, has_minio_data, has_store, volume_of
from objstore.drive_management.minio_notes import ACKNOWLEDGED, OUTCOME, SETTINGS
from objstore.minio_takeover.drive_walks import change_since, stamp
from objstore.minio_takeover.old_files import is_plain
from objstore.minio_takeover.record import ImportRecord, report_file
from objstore.minio_takeover.settings import MinioSettings
from objstore.minio_takeover.state import MOVE_AWAY, REUSED, State, state_after_import
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import hangs, on_responding

__all__ = ["NOT_IMPORTED", "UNFINISHED", "Finding", "Findings"]

NOT_IMPORTED: Final = "NOT IMPORTED"
UNFINISHED: Final = "UNFINISHED"
_OUTDATED: Final = (
    "MinIO has written to the volumes since the import, or another program has, and objstore does not have those changes "
    "({}). Copy them with an S3 client. Or, to import again without what clients wrote to objstore, stop the server and "
    f"rename {STORE_NAME} to {SET_ASIDE_NAME} in every volume, with a number at the end if that exists"
)
_CLEANING: Final = (
    f"the cleanup has not finished, and {STORE_NAME} has the only copy; run cleanup-minio again"
)
_EARLIER: Final = "the earlier store in {} may have the only copy of some objects; to read them, start a server on it"
_NOT_COMPARED: Final = (
    "{} does not respond, so MinIO's files cannot be compared with the imported ones"
)
_SHARED: Final = f"the volumes have MinIO's files, which this store does not serve. To import them, {MOVE_AWAY} into empty ones"


class Finding(NamedTuple):
    """A line of the banner."""

    label: str
    text: str


class Findings:
    """The findings of one store. Those on MinIO's files are as of the last `compare`."""

    def __init__(self, directories: Sequence[Path], record: ImportRecord) -> None:
        self._directories, self._volumes = directories, [*map(volume_of, directories)]
        self._record = record
        self._lost: list[str] | None = None
        self.stamp, self.change = "" if record.is_outdated else record.stamp, ""
        """MinIO's activity stamp at the last comparison of its files, and the change that this found."""
        self.is_compared = False
        """Whether the last `compare` has reached all volumes."""

    def all(self) -> list[Finding]:
        """Blocks. Raises `StartupError`."""
        found = on_responding(self._directories, self._find)
        if self._record.finished_at:
            hung = filter(hangs, self._volumes)
            found += [Finding("UNKNOWN", _NOT_COMPARED.format(volume)) for volume in hung]
        return found

    def _find(self, directories: Sequence[Path]) -> list[Finding]:
        volumes = [*map(volume_of, directories)]
        found = {
            State.IMPORTED: [Finding(NOT_IMPORTED, _OUTDATED.format(self.change))]
            if self.change
            else [],
            State.CLEANING: [Finding(UNFINISHED, _CLEANING)],
            State.REUSED: [Finding(NOT_IMPORTED, ". Next step: ".join(REUSED))],
            State.SHARED: [Finding(NOT_IMPORTED, _SHARED)],
        }.get(self._state(volumes), [])
        if self._record.failed:
            gap = (
                f"the import from MinIO was accepted with {counted(self._record.failed, 'failure')}"
            )
            report = report_file(self._directories).resolve()
            has_report = os.access(report, os.F_OK)  # A backup omits it.
            found.append(Finding("INCOMPLETE", f"{gap}; see {report}" if has_report else gap))
        with suppress(OSError):
            earlier = (one for volume in volumes for one in volume.glob(f"{SET_ASIDE_NAME}*"))
            for name in sorted({one.name for one in earlier if has_store(one)}):
                found.append(Finding("NOT SERVED", _EARLIER.format(name)))
        texts = dict.fromkeys([*OUTCOME.read(directories).differences, *(self._lost or ())])
        return found + [Finding("DIFFERENT", text) for text in texts]

    def unacknowledged(self) -> list[Finding]:
        """Blocks."""
        try:
            known = on_responding(self._directories, ACKNOWLEDGED.read)
            return [one for one in self.all() if one.text not in known]
        except StartupError as error:
            return [Finding("UNKNOWN", str(error).replace("\n", "; "))]

    def state(self) -> State:
        """Blocks."""
        return on_responding(self._volumes, self._state)

    def _state(self, volumes: Sequence[Path]) -> State:
        if self._record.finished_at:
            return state_after_import(volumes, self._record)
        return State.SHARED if any(map(has_minio_data, volumes)) else State.OTHER_STORE

    async def compare(self) -> None:
        """Compare MinIO's files with the imported ones. While a volume hangs, the last result stays."""
        state = await asyncio.to_thread(self.state)
        self.is_compared = not any(map(hangs, self._volumes))
        if self.is_compared and state is State.IMPORTED:
            before = self.stamp, self.change
            with suppress(TimeoutError):
                await self._compare_files()
            if any(map(hangs, self._volumes)):  # The walk may have missed files.
                self.is_compared = False
                self.stamp, self.change = before

    async def _compare_files(self) -> None:
        """Only MinIO writes erasure-format drives, so they need no walk unless it has run."""
        now = await asyncio.to_thread(stamp, self._volumes)
        if now != self.stamp or self._lost is None:
            await asyncio.to_thread(self.read_settings)
        if now != self.stamp or self.change or await asyncio.to_thread(is_plain, self._volumes[0]):
            self.stamp, self.change = now, await change_since(self._volumes, self._record)

    def read_settings(self) -> None:
        """MinIO may have stored settings after the import, or an older release has left them out. Blocks."""
        with suppress(StartupError, OSError):
            self._lost = MinioSettings(self._volumes).lost(SETTINGS.read(self._directories))
