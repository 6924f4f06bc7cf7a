"""The JSON files that an import from MinIO leaves on every drive. Commands use them beside a running server. Blocks."""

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
from objstore.storage.layout import IDENTITY_NAME
from objstore.storage.publish import replace_file

__all__ = ["ACKNOWLEDGED", "OUTCOME", "SETTINGS", "Outcome"]

_T = TypeVar("_T")


class Outcome(msgspec.Struct, frozen=True):
    """What a finished import has found, besides its record."""

    differences: list[str] = []
    failed_settings: int = 0
    """How many of the accepted failures cost no object."""
    content: int | None = None
    """The sum of the `content_hashes` of all drives."""


class _Note(Generic[_T]):
    def __init__(self, name: str, form: type[_T]) -> None:
        self.name, self._form = f"objstore-minio-{name}.json", form

    def read(self, directories: Sequence[Path]) -> _T:
        """Return the newest valid copy, or an empty value if there is no copy. Raises `StartupError` if all are invalid."""
        copies, causes = [], []
        for path in self._copies(directories):
            try:
                value = msgspec.json.decode(decode(path.read_bytes()), type=self._form)
                copies.append((path.stat().st_mtime_ns, value))
            except (OSError, ValueError, msgspec.DecodeError) as error:
                causes.append(f"{path} cannot be read: {error}")
        if causes and not copies:
            raise StartupError(
                *causes, next_step="correct the file, or move it away to do without it"
            )
        return max(copies, key=lambda copy: copy[0])[1] if copies else self._form()

    def write(self, directories: Sequence[Path], value: _T) -> None:
        """Raises `OSError`. A file that root writes belongs to the server's user."""
        for directory in filter(has_store, directories):
            replace_file(directory / self.name, _encoded(value))
            with suppress(PermissionError):
                machine.set_owner(directory / self.name, (directory / IDENTITY_NAME).stat().st_uid)

    def back_up(self, directories: Sequence[Path], targets: Iterable[Path]) -> None:
        """Give all targets the copy that counts, because a backup keeps no modification times. Raises like `read` and `write`."""
        if self._copies(directories):
            content = _encoded(self.read(directories))
            for target in targets:
                replace_file(target / self.name, content)

    def repair(self, directories: Sequence[Path]) -> None:
        """Copy the file to replaced drives."""
        directories = responding(directories)
        missing = [one for one in directories if not os.access(one / self.name, os.F_OK)]
        if 0 < len(missing) < len(directories):
            with suppress(OSError, StartupError):
                self.write(missing, self.read(directories))

    def _copies(self, directories: Sequence[Path]) -> list[Path]:
        paths = (directory / self.name for directory in responding(directories))
        return [path for path in paths if os.access(path, os.F_OK)]


def _encoded(value: object) -> bytes:
    return msgspec.json.format(msgspec.json.encode(value))


SETTINGS: Final = _Note("settings", dict[str, str])
OUTCOME: Final = _Note("outcome", Outcome)
ACKNOWLEDGED: Final = _Note("acknowledged", list[str])
