"""The records of a store's last backups, and their files in a standalone store. Blocks.

`backup` writes the files whether or not a server runs. The last complete backup and a later failure have a record each, so that
a run that fails never rewrites the record of one that succeeded.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from objstore.config.text import printable
from objstore.model.instant import Instant
from objstore.model.reports.backup_result import BackupResult
from objstore.operating_system import machine
from objstore.operating_system.hung_directories import attempt, responding, survey
from objstore.storage.atomic_files import replace_file
from objstore.storage.layout import FAILED_BACKUP_NAME, IDENTITY_NAME, LAST_BACKUP_NAME

__all__ = [
    "BackupRecord",
    "LastBackups",
    "bounded",
    "decode_record",
    "encode_record",
    "encode_time",
    "read_last_backups",
    "write_last_backup",
]

_YEAR_9999_MS: Final = 253_370_764_800_000
_BUCKETS_MAX: Final = 100
_PROBLEMS_MAX: Final = 10
_NAME_CHARACTERS_MAX: Final = 255
_TEXT_CHARACTERS_MAX: Final = 1000


class _Record(msgspec.Struct, frozen=True):
    format_version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    finished: Annotated[int, msgspec.Meta(ge=0, le=_YEAR_9999_MS)]


class _Details(msgspec.Struct, frozen=True):
    """Decoded apart from the time, which counts even if these are unreadable."""

    result: BackupResult


class BackupRecord(NamedTuple):
    """When a run of `backup` ended, and its result."""

    finished: Instant = Instant(0)
    """0 if there is no record."""
    result: BackupResult | None = None
    """None in a record of release 0.5.0."""


class LastBackups(NamedTuple):
    """The two records of a store."""

    complete: BackupRecord = BackupRecord()
    failed: BackupRecord = BackupRecord()
    """A run that failed or is incomplete. It can be the older one, because release 0.5.0 does not delete it."""


def bounded(result: BackupResult) -> BackupResult:
    """Return a result of limited size whose texts are safe to print."""
    buckets, problems = result.excluded_buckets, result.problems
    return msgspec.structs.replace(
        result,
        folder=_shortened(result.folder, _TEXT_CHARACTERS_MAX),
        excluded_buckets=tuple(
            _shortened(name, _NAME_CHARACTERS_MAX) for name in buckets[:_BUCKETS_MAX]
        ),
        omitted_buckets=result.omitted_buckets + len(buckets[_BUCKETS_MAX:]),
        problems=tuple(_shortened(text, _TEXT_CHARACTERS_MAX) for text in problems[:_PROBLEMS_MAX]),
        omitted_problems=result.omitted_problems + len(problems[_PROBLEMS_MAX:]),
    )


def _shortened(text: str, characters_max: int) -> str:
    text = printable(text)
    return text if len(text) <= characters_max else f"{text[: characters_max - 3]}..."


def encode_time(finished: Instant) -> bytes:
    """Return the record of a backup about which nothing else is known."""
    return msgspec.json.encode(_Record(1, finished))


def encode_record(result: BackupResult) -> bytes:
    fields = msgspec.structs.asdict(_Record(1, result.finished))
    return msgspec.json.encode(fields | {"result": bounded(result)})


def decode_record(content: bytes) -> BackupRecord:
    """A damaged record counts as none."""
    record = BackupRecord()
    with suppress(msgspec.DecodeError, ValueError):
        finished = Instant(msgspec.json.decode(content, type=_Record).finished)
        record = BackupRecord(finished)
        result = msgspec.json.decode(content, type=_Details).result
        record = BackupRecord(finished, msgspec.structs.replace(bounded(result), finished=finished))
    return record


def write_last_backup(directories: Sequence[Path], result: BackupResult) -> None:
    """Write to every directory that does not hang. Raises `OSError` if none takes the file."""
    survey(responding(directories), needed=1)  # The backup has only tested reads.
    errors = []
    for directory in directories:
        try:
            attempt(directory, partial(_write, directory, result))
        except OSError as error:
            errors.append(error)
    if errors and len(errors) == len(directories):
        raise errors[0]


def _write(directory: Path, result: BackupResult) -> None:
    """The file belongs to the server's user even if root writes it."""
    owner = (directory / IDENTITY_NAME).stat().st_uid
    is_complete = result.outcome == "complete"
    path = directory / (LAST_BACKUP_NAME if is_complete else FAILED_BACKUP_NAME)
    replace_file(path, encode_record(result))
    if machine.user_id() == 0:
        machine.set_owner(path, owner)
    if is_complete:
        with suppress(OSError):  # Readers also compare the times.
            (directory / FAILED_BACKUP_NAME).unlink()


def read_last_backups(directory: Path) -> LastBackups:
    return LastBackups(
        _record_in(directory / LAST_BACKUP_NAME), _record_in(directory / FAILED_BACKUP_NAME)
    )


def _record_in(path: Path) -> BackupRecord:
    with suppress(OSError):
        status = path.stat()
        return _read(path, (status.st_ino, status.st_ctime_ns, status.st_size))
    return BackupRecord()


@lru_cache(maxsize=1024)
def _read(path: Path, _version: object) -> BackupRecord:
    """Read each version once, because the update of its access time would wake a sleeping disk."""
    return decode_record(path.read_bytes())
