"""The file with the time of a standalone store's last backup. `backup` writes it whether or not a server runs. Blocks."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Annotated, Final

import msgspec

from objstore import machine
from objstore.model.instant import Instant
from objstore.storage.layout import IDENTITY_NAME, LAST_BACKUP_NAME
from objstore.storage.publish import replace_file
from objstore.survey import attempt, responding, survey

__all__ = ["decode_time", "encode_time", "read_last_backup", "write_last_backup"]

_YEAR_9999_MS: Final = 253_370_764_800_000


class _Record(msgspec.Struct, frozen=True):
    format_version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    finished: Annotated[int, msgspec.Meta(ge=0, le=_YEAR_9999_MS)]


def encode_time(finished: Instant) -> bytes:
    return msgspec.json.encode(_Record(1, finished))


def decode_time(content: bytes) -> Instant:
    """Return 0 for a damaged record, so that it counts as no backup."""
    with suppress(msgspec.DecodeError, ValueError):
        return Instant(msgspec.json.decode(content, type=_Record).finished)
    return Instant(0)


def write_last_backup(directories: Sequence[Path], finished: Instant) -> None:
    """Write to every directory that does not hang. Raises `OSError` if none takes the file."""
    survey(responding(directories), needed=1)  # The backup has only tested reads.
    errors = []
    for directory in directories:
        try:
            attempt(directory, partial(_write, directory, finished))
        except OSError as error:
            errors.append(error)
    if len(errors) == len(directories):
        raise errors[0]


def _write(directory: Path, finished: Instant) -> None:
    """The file belongs to the server's user even if root writes it."""
    owner = (directory / IDENTITY_NAME).stat().st_uid
    replace_file(directory / LAST_BACKUP_NAME, encode_time(finished))
    if machine.user_id() == 0:
        machine.set_owner(directory / LAST_BACKUP_NAME, owner)


def read_last_backup(directory: Path) -> Instant:
    """Return 0 if the directory has no readable record."""
    with suppress(OSError):
        status = (path := directory / LAST_BACKUP_NAME).stat()
        return _read(path, (status.st_ino, status.st_ctime_ns, status.st_size))
    return Instant(0)


@lru_cache(maxsize=1024)
def _read(path: Path, _version: object) -> Instant:
    """Read each version once, because the update of its access time would wake a sleeping disk."""
    return decode_time(path.read_bytes())
