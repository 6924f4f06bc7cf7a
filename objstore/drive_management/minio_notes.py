"""The notes of a takeover from MinIO: JSON files of which every drive has a copy. Blocks.

They are files and not records, so that commands can read and write them beside a running server.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Generic, TypeVar

import msgspec

from objstore.config.text import decode
from objstore.config.volumes import has_store
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.operating_system.hung_directories import responding
from objstore.storage.atomic_files import replace_file
from objstore.storage.layout import IDENTITY_NAME

__all__ = ["ACKNOWLEDGED", "OUTCOME", "SETTINGS", "Outcome"]

_T = TypeVar("_T")


class Outcome(msgspec.Struct, frozen=True):
    """What a finished import has found, besides its record."""

    differences: list[str] = []
    """What objstore does differently from MinIO."""
    failed_settings: int = 0
    """How many of the accepted failures cost no object."""
    content: int | None = None
    """A digest of MinIO's plain files: the sum of the `content_hashes` of all drives. None if it is unknown."""


class _Note(Generic[_T]):
    """One kind of note: a JSON file with a value of `value_type` in each data directory. The newest valid copy counts."""

    def __init__(self, name: str, value_type: type[_T]) -> None:
        self.name = f"objstore-minio-{name}.json"
        self._value_type = value_type

    def read(self, directories: Sequence[Path]) -> _T:
        """Return the newest valid copy, or an empty value if there is no copy. Raises `StartupError` if all are invalid."""
        values_by_time: dict[int, _T] = {}
        causes = []
        for path in self._copies(directories):
            try:
                value = msgspec.json.decode(decode(path.read_bytes()), type=self._value_type)
                values_by_time.setdefault(path.stat().st_mtime_ns, value)
            except (OSError, ValueError, msgspec.DecodeError) as error:
                causes.append(f"{path} cannot be read: {error}")
        if values_by_time:
            return values_by_time[max(values_by_time)]
        if causes:
            raise StartupError(
                *causes, next_step="correct the file, or move it away to do without it"
            )
        return self._value_type()

    def write(self, directories: Sequence[Path], value: _T) -> None:
        """Write the note to each of the directories that has a store. Raises `OSError`."""
        for directory in directories:
            if not has_store(directory):
                continue
            path = directory / self.name
            replace_file(path, _encoded(value))
            # If root runs the command, the file must still belong to the server's user.
            with suppress(PermissionError):
                server_user = (directory / IDENTITY_NAME).stat().st_uid
                machine.set_owner(path, server_user)

    def back_up(self, directories: Sequence[Path], targets: Iterable[Path]) -> None:
        """Write the newest valid copy, if there is a note, into each target folder. Raises `StartupError` or `OSError`.

        All targets get the same content, because a backup keeps no modification times that would show the newest.
        """
        if self._copies(directories):
            content = _encoded(self.read(directories))
            for target in targets:
                replace_file(target / self.name, content)

    def repair(self, directories: Sequence[Path]) -> None:
        """Copy the note to the drives that lack it, such as replaced ones, if another drive has it. Errors are ignored."""
        usable = responding(directories)
        lacking = [
            directory for directory in usable if not os.access(directory / self.name, os.F_OK)
        ]
        if 0 < len(lacking) < len(usable):
            with suppress(OSError, StartupError):
                self.write(lacking, self.read(usable))

    def _copies(self, directories: Sequence[Path]) -> list[Path]:
        """Return the existing files of this note in the directories that respond."""
        paths = [directory / self.name for directory in responding(directories)]
        return [path for path in paths if os.access(path, os.F_OK)]


def _encoded(value: object) -> bytes:
    """Return a value as indented JSON, which an operator can read and correct."""
    return msgspec.json.format(msgspec.json.encode(value))


SETTINGS: Final = _Note("settings", dict[str, str])
"""MinIO's stored settings that `server` applies at each start, by the names of their variables."""
OUTCOME: Final = _Note("outcome", Outcome)
ACKNOWLEDGED: Final = _Note("acknowledged", list[str])
"""The texts of the findings that the operator has acknowledged."""
