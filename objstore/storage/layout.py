"""The on-disk layout of a data directory, its identity file, and formatting.

    objstore-drive.json    identity; written last, so its presence implies that the rest exists
    objstore-store.json    the last server start that used this drive, and the node's directories at that time (`store_mark`)
    objstore-node.json     the node that serves it (`node_mark`)
    objstore-last-backup.json    a standalone store's last complete backup (`drive_management.last_backup`)
    objstore-failed-backup.json  a later backup that failed or is incomplete
    objstore-founding      exists only from the creation of a store until its first startup completes
    cluster-secret         only in a cluster that `objstore-node server` started: the secret derived from the root keys
    shards/00 .. ff/       shard files under their names
    tmp/                   incomplete files on filesystems without O_TMPFILE; emptied at startup
    tmp/heartbeat          shows that the drive is in use, where locks cannot be trusted (`heartbeat_file`)
    tmp/origins/           links to the files of healed copies, by their origin (`origins`)
    tmp/sweep/             the references that an unfinished sweep has collected
    trash/                 deleted shards, in folders by the time of the delete (`trash`)
    quarantine/            damaged shards that were replaced, and damaged catalogs; kept for an operator

A directory is formatted only if it contains nothing but empty subdirectories, system entries (`objstore.model.system_entries`) or
the leftovers of an interrupted format, never if it has other files. A missing mount looks like an empty directory on another
filesystem, so the caller must decide whether an empty directory may be formatted (`read_identity` returns None for it).

A *shared* directory (the setting `bucket_directories`) may also hold entries of other programs, which are never changed.
Only these prevent formatting it: one of objstore's own names, MinIO's metadata, and a bucket directory that contains files.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec
import xxhash

from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, role_of
from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Instant
from objstore.model.names import DriveId, is_bucket_name
from objstore.model.system_entries import is_sidecar, is_system_entry
from objstore.operating_system import machine
from objstore.operating_system.hung_directories import HANGS, hangs
from objstore.storage.atomic_files import (
    create_directory,
    create_file,
    replace_file,
    sync_directory,
)
from objstore.storage.drive import DriveIdentity
from objstore.storage.format import DIRECTORIES_COUNT, ShardId, directory_name
from objstore.storage.system_calls import FAILURES, SYSTEM, System

__all__ = [
    "BOOTSTRAP_NAME",
    "CLUSTER_SECRET_NAME",
    "FAILED_BACKUP_NAME",
    "HEARTBEAT_NAME",
    "IDENTITY_FORMATS",
    "IDENTITY_NAME",
    "LAST_BACKUP_NAME",
    "MARK_NAME",
    "NODE_NAME",
    "ORIGINS_NAME",
    "PROBE_NAME",
    "QUARANTINE_NAME",
    "SHARDS_NAME",
    "SWEEP_NAME",
    "TMP_NAME",
    "TRASH_NAME",
    "complete_drive",
    "files_in",
    "filesystem_failure",
    "foreign_directories",
    "format_drive",
    "is_own_name",
    "misnamed_directories",
    "origin_entry",
    "quarantine_files",
    "read_identity",
    "remove_files",
    "remove_folder",
    "replace_identity",
    "shard_path",
]

IDENTITY_NAME: Final = "objstore-drive.json"
MARK_NAME: Final = "objstore-store.json"
NODE_NAME: Final = "objstore-node.json"
LAST_BACKUP_NAME: Final = "objstore-last-backup.json"
FAILED_BACKUP_NAME: Final = "objstore-failed-backup.json"
BOOTSTRAP_NAME: Final = "objstore-founding"
CLUSTER_SECRET_NAME: Final = "cluster-secret"  # noqa: S105 - a file name
SHARDS_NAME: Final = "shards"
TMP_NAME: Final = "tmp"
PROBE_NAME: Final = "objstore-probe"
HEARTBEAT_NAME: Final = f"{TMP_NAME}/heartbeat"
ORIGINS_NAME: Final = f"{TMP_NAME}/origins"
SWEEP_NAME: Final = f"{TMP_NAME}/sweep"
TRASH_NAME: Final = "trash"
QUARANTINE_NAME: Final = "quarantine"

IDENTITY_FORMATS: Final = {DATA_ROLE: 1, CATALOG_ROLE: 2}
"""The format version of the identity file by role. It makes older releases refuse a catalog drive."""
_FOREIGN_NAMES_MAX: Final = 100
"""A drive that has lost its identity file can hold millions of files, and the error names only a few."""
_FAN_OUT: Final = tuple(f"{number:02x}" for number in range(DIRECTORIES_COUNT))
_OWN_DIRECTORIES: Final = (SHARDS_NAME, TMP_NAME, TRASH_NAME, QUARANTINE_NAME)
# A running node may write the two mark files into a directory that was just wiped.
_FILES_WITHOUT_DATA: Final = (IDENTITY_NAME, BOOTSTRAP_NAME, MARK_NAME, NODE_NAME)
_IGNORED_NAMES: Final = (
    *(f".{name}.tmp" for name in _FILES_WITHOUT_DATA),
    *_FILES_WITHOUT_DATA[1:],
    CLUSTER_SECRET_NAME,
    f".{CLUSTER_SECRET_NAME}.tmp",
    "cluster",  # the control store mirror, which a cluster node fills before it formats any drive
)
_OWN_FILES: Final = re.compile(
    r"\.?(objstore-((drive|store|node|(last-)?backup)\.json|founding|probe)|(catalog|control)\.sqlite.*"
    r"|store-key(\.reset)?|root-keys\.toml|cluster-secret)(\.tmp)?"
)


class _IdentityFile(msgspec.Struct, frozen=True):
    format_version: int
    cluster_id: str
    drive_id: str
    created: int
    checksum: str
    """The xxh3-64 checksum, in hex, of four lines of text: format version, cluster ID, drive ID and creation time."""


def is_own_name(name: str) -> bool:
    """Return whether any part of objstore uses this name at the top of a data directory or of a backup."""
    return name in (*_OWN_DIRECTORIES, "cluster") or _OWN_FILES.fullmatch(name) is not None


def shard_path(directory: Path, shard_id: ShardId) -> Path:
    return directory / SHARDS_NAME / directory_name(shard_id) / shard_id.name


def files_in(folder: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield the files of a folder, without subfolders and system entries."""
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            try:
                if not (entry.is_dir() or is_system_entry(entry.name)):
                    yield folder / entry.name, machine.entry_status(entry)
            except FileNotFoundError:
                continue


def remove_folder(folder: Path) -> None:
    """Remove a folder that is empty, or has only the sidecars of a file manager or a NAS. Raises `OSError`."""
    try:
        folder.rmdir()
    except OSError as error:
        if error.errno not in {errno.ENOTEMPTY, errno.EEXIST}:
            raise
        with os.scandir(folder) as entries:
            if not all(is_sidecar(entry.name) for entry in entries):
                raise
        for path in folder.iterdir():
            with suppress(OSError):  # They can belong to another user.
                if is_sidecar(path.name):
                    (shutil.rmtree if path.is_dir() else os.unlink)(path)
        folder.rmdir()


def origin_entry(directory: Path, shard_id: ShardId) -> Path:
    """Return the path of a shard's entry in the origin index."""
    return directory / ORIGINS_NAME / directory_name(shard_id.origin) / shard_id.origin.name


def read_identity(directory: Path, *, is_shared: bool = False) -> DriveIdentity | None:
    """Read a directory's drive identity. Return None if the directory is empty, missing or partly formatted.

    Raises `DriveUnavailable` if the identity file is unreadable, corrupt or in a newer format, or if it is missing from a
    directory that holds other files.
    """
    if hangs(directory):
        raise DriveUnavailable(HANGS, drive=str(directory))
    try:
        data = (directory / IDENTITY_NAME).read_bytes()
    except FileNotFoundError:
        _check_blank(directory, is_shared=is_shared)
        return None
    except OSError as error:
        raise _unavailable("drive identity file cannot be read", directory, error) from error
    return _decode_identity(data, directory)


def filesystem_failure(directory: Path) -> str:
    """Return the error with which a directory's filesystem has failed, or "" if it has not, or hangs. Blocks."""
    try:
        if not hangs(directory):
            (directory / IDENTITY_NAME).read_bytes()
    except OSError as error:
        if error.errno in FAILURES:
            return error.strerror or str(error)
    return ""


def format_drive(
    directory: Path,
    identity: DriveIdentity,
    system: System = SYSTEM,
    *,
    is_bootstrap: bool = False,
    is_shared: bool = False,
) -> None:
    """Format a blank directory as a drive, durably. Creates the directory if necessary.

    With `is_bootstrap`, a marker file records that the store is new, so that an interrupted first startup can resume instead
    of reporting a lost catalog. Raises `DriveUnavailable` if the directory is not blank or not writable.
    """
    directory = directory.absolute()
    try:
        for path in (*reversed(directory.parents), directory):
            create_directory(path, system)
        _check_blank(directory, is_shared=is_shared)
        if is_bootstrap:
            replace_file(directory / BOOTSTRAP_NAME, b"", system)
        _create_directories(directory, system)
        create_file(directory / IDENTITY_NAME, _encode_identity(identity), system)
    except OSError as error:
        raise _unavailable("drive cannot be formatted", directory, error) from error


def complete_drive(directory: Path, system: System = SYSTEM) -> None:
    """Create any missing subdirectories of a drive, since copy tools often skip empty ones. Raises `DriveUnavailable`."""
    try:
        if not _has_directories(directory):
            _create_directories(directory, system)
    except OSError as error:
        raise _unavailable("drive cannot be written", directory, error) from error


def quarantine_files(
    directory: Path, names: Iterable[str], *, mark: str, system: System = SYSTEM
) -> None:
    """Durably move the named files, in order, into the drive's `quarantine/` directory. Missing files are skipped.

    `mark` is prefixed to their names to make them unique. Raises `DriveUnavailable`.
    """
    quarantine = directory / QUARANTINE_NAME
    try:
        create_directory(quarantine, system)
        for name in names:
            if (directory / name).exists():
                system.rename(directory / name, quarantine / f"{mark}-{name}")
        sync_directory(quarantine, system)
        sync_directory(directory, system)
    except OSError as error:
        raise _unavailable("files cannot be quarantined", directory, error) from error


def remove_files(directory: Path, names: Iterable[str], system: System = SYSTEM) -> None:
    """Remove files from a drive, in order and durably. Missing files are skipped. Raises `DriveUnavailable`."""
    try:
        present = [name for name in names if (directory / name).exists()]
        for name in present:
            system.unlink(directory / name)
        if present:
            sync_directory(directory, system)
    except OSError as error:
        raise _unavailable("files cannot be removed", directory, error) from error


def replace_identity(directory: Path, identity: DriveIdentity, system: System = SYSTEM) -> None:
    """Durably replace a drive's identity file. Its shards stay. Raises `DriveUnavailable`."""
    try:
        replace_file(directory / IDENTITY_NAME, _encode_identity(identity), system)
    except OSError as error:
        raise _unavailable("drive identity file cannot be replaced", directory, error) from error


def _create_directories(directory: Path, system: System) -> None:
    for name in _OWN_DIRECTORIES:
        create_directory(directory / name, system)
    shards = directory / SHARDS_NAME
    present = {path.name for path in shards.iterdir()}
    for name in _FAN_OUT:
        if name not in present:
            system.make_directory(shards / name)
    sync_directory(shards, system)


def _has_directories(directory: Path) -> bool:
    if not all((directory / name).is_dir() for name in _OWN_DIRECTORIES):
        return False
    present = {path.name for path in (directory / SHARDS_NAME).iterdir()}
    return present.issuperset(_FAN_OUT)


def _check_blank(directory: Path, *, is_shared: bool) -> None:
    try:
        foreign = sorted(islice(_foreign_names(directory, is_shared=is_shared), _FOREIGN_NAMES_MAX))
    except FileNotFoundError:
        return
    except OSError as error:
        raise _unavailable("drive directory cannot be read", directory, error) from error
    if foreign:
        raise DriveUnavailable(
            "directory is not empty and is not an objstore data directory",
            drive=str(directory),
            found=", ".join(foreign[:3]),
        )


def _foreign_names(directory: Path, *, is_shared: bool) -> Iterable[str]:
    """Yield the names of the files that prevent formatting a directory as a drive.

    Files left by an interrupted attempt to format it do not count.
    """
    for entry in directory.iterdir():
        if _is_ignored(entry.name):
            continue
        if (
            entry.name in _OWN_DIRECTORIES
            and entry.is_dir()
            and not (is_shared and entry.is_symlink())
        ):
            yield from (f"{entry.name}/{name}" for name in _file_names(entry))
            continue
        is_reserved = is_own_name(entry.name) or entry.name == ".minio.sys"
        if is_reserved or ((not is_shared or _is_bucket_directory(entry)) and _has_files(entry)):
            yield entry.name


def _is_ignored(name: str) -> bool:
    return name in _IGNORED_NAMES or is_system_entry(name)


def _is_bucket_directory(entry: Path) -> bool:
    return is_bucket_name(entry.name) and os.path.isdir(entry)  # noqa: PTH112 - never raises


def _file_names(folder: Path) -> Iterable[str]:
    """Yield the names of the files in a tree. Unlike `rglob`, it never holds a whole folder in memory."""
    with os.scandir(folder) as entries:
        for entry in entries:
            if is_system_entry(entry.name):
                continue
            if not entry.is_dir():
                yield entry.name
            elif not entry.is_symlink():
                with suppress(FileNotFoundError, PermissionError):
                    yield from _file_names(Path(entry.path))


def foreign_directories(directory: Path, *, is_shared: bool) -> dict[Path, bool]:
    """Find the subdirectories of a data directory that objstore did not create; in a shared one, only those with bucket names.

    Return a mapping from each one to whether it contains any files. Raises `OSError`.
    """
    # A shared directory can have many files, and is scanned twice a second.
    with os.scandir(directory) as entries:
        names = [one.name for one in entries if not one.is_file(follow_symlinks=False)]
    found = (
        directory / name
        for name in sorted(names)
        if (not is_shared or is_bucket_name(name)) and not (_is_ignored(name) or is_own_name(name))
    )
    return {entry: _has_files(entry) for entry in found if os.path.isdir(entry)}  # noqa: PTH112 - never raises


def misnamed_directories(directory: Path) -> Iterator[Path]:
    """Yield the visible, empty subdirectories that may have been meant as buckets, but have invalid names. Raises `OSError`."""
    for entry in directory.iterdir():
        if not (
            entry.name.startswith(".") or _is_ignored(entry.name) or is_bucket_name(entry.name)
        ):
            with suppress(OSError):
                if not entry.is_symlink() and all(
                    is_system_entry(one.name) for one in entry.iterdir()
                ):
                    yield entry


def _has_files(path: Path) -> bool:
    """Return whether a directory tree has any file or symlink, ignoring system entries. True if it is unreadable."""
    if is_system_entry(path.name):
        return False
    try:
        return path.is_symlink() or any(map(_has_files, path.iterdir()))
    except OSError:
        return True


def _encode_identity(identity: DriveIdentity) -> bytes:
    version = IDENTITY_FORMATS[role_of(identity.drive_id)]
    record = _IdentityFile(
        version,
        identity.cluster_id,
        identity.drive_id,
        identity.created,
        _checksum(version, identity),
    )
    return msgspec.json.format(msgspec.json.encode(record), indent=2) + b"\n"


def _decode_identity(data: bytes, directory: Path) -> DriveIdentity:
    try:
        record = msgspec.json.decode(data, type=_IdentityFile)
    except msgspec.DecodeError as error:
        raise _unavailable("drive identity file is damaged", directory, error) from error
    if record.format_version != IDENTITY_FORMATS[role_of(record.drive_id)]:
        raise DriveUnavailable(
            "drive was formatted by an incompatible objstore version",
            drive=str(directory),
            version=record.format_version,
        )
    identity = DriveIdentity(record.cluster_id, DriveId(record.drive_id), Instant(record.created))
    if _checksum(record.format_version, identity) != record.checksum:
        raise DriveUnavailable("drive identity file is damaged", drive=str(directory))
    return identity


def _checksum(version: int, identity: DriveIdentity) -> str:
    lines = f"{version}\n{identity.cluster_id}\n{identity.drive_id}\n{identity.created}\n"
    return xxhash.xxh3_64_hexdigest(lines.encode())


def _unavailable(text: str, directory: Path, error: Exception) -> DriveUnavailable:
    return DriveUnavailable(text, drive=str(directory), reason=str(error))
