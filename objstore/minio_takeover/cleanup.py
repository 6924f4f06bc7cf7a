"""The removal of MinIO's files from the volumes, for `objstore-node cleanup-minio`. Blocks, and raises `OSError`.

The walk that compares a drive with its fingerprint also lists its object files. Only listed files are removed, each only if it
is still the same. The list is a file, so the same holds for a cleanup that resumes.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple, TextIO

import xxhash

from objstore.config.command_text import format_command
from objstore.config.volumes import MINIO_NAME, REMOVING_NAME, has_minio_data, volume_of
from objstore.drive_management.minio_notes import OUTCOME
from objstore.drive_management.startup.catalog_paths import all_directories
from objstore.importer.minio.activity import activity_stamp, require_stopped
from objstore.integrity.store_check import check_store
from objstore.minio_takeover.comparison import first_file_not_in_store
from objstore.minio_takeover.findings import UNFINISHED, Findings
from objstore.minio_takeover.minio_files import (
    CHUNK_BYTES,
    bucket_folders,
    compared_files,
    content_hashes,
    file_hash,
    is_plain,
    minio_files,
    walk,
)
from objstore.minio_takeover.record import ImportRecord, report_file
from objstore.minio_takeover.state import CLEANUP_REFUSALS, MOVE_AWAY, raise_if_refused, read_state
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.storage.atomic_files import sync_directory

__all__ = ["Cleanup"]

_LIST_NAME: Final = "objstore-minio-verified"
_BY_HAND: Final = f"copy what you still need with an S3 client, and {MOVE_AWAY} yourself"


class Cleanup:
    """One run of `cleanup-minio`. The constructor only checks, and `run` removes MinIO's files."""

    def __init__(self, directories: Sequence[Path], locks: ExitStack) -> None:
        """Lock MinIO's drives until `locks` closes. Raise `StartupError` unless an intact store has all their objects."""
        self._directories = directories
        self._volumes = [volume_of(directory) for directory in directories]
        self._stamp = activity_stamp(self._volumes)
        self._record = self._require_imported()
        self._drives = [
            _Drive(directory, self._record, locks)
            for directory in directories
            if _has_minio_files(volume_of(directory))
        ]
        outcome = OUTCOME.read(directories)
        self._require_complete_import(failed_settings=outcome.failed_settings)
        for drive in self._drives:
            if not drive.verify(outcome.content):
                raise self._changed_error(drive)
        self._require_intact_store()
        if outcome.content is None:
            self._require_plain_files_in_store()
        self.findings = self._unacknowledged_findings()
        """The texts of the findings that the operator should know before MinIO's files are gone."""

    @property
    def has_files_to_remove(self) -> bool:
        return bool(self._drives)

    def count(self) -> tuple[int, int]:
        """Return the number of files to remove, and their size in bytes. Raises `StartupError` if this user cannot remove one."""
        files_count = 0
        size_bytes = 0
        for drive in self._drives:
            for path in drive.files():
                try:
                    size_bytes += path.stat().st_size
                except FileNotFoundError:
                    continue
                files_count += 1
                if not os.access(path.parent, os.W_OK):
                    step = "make MinIO's directories writable, or run the command as their owner"
                    raise StartupError(f"{path.parent} is not writable", next_step=step)
        return files_count, size_bytes

    def run(self) -> None:
        """Remove MinIO's files from all drives. Raises `StartupError`, before it removes any, if they have changed."""
        # The check of the store and the operator's confirmation can take long, so MinIO's side is checked again.
        self._require_imported()
        for drive in self._drives:
            if not drive.write_list():
                raise self._changed_error(drive)
        if activity_stamp(self._volumes) != self._stamp:
            raise StartupError("MinIO is using the volumes", next_step="stop MinIO")
        # Every drive is marked before the first file is removed.
        for drive in self._drives:
            drive.rename_system_directory()
        for drive in self._drives:
            drive.remove_files()

    def kept_folders(self) -> list[str]:
        """Return MinIO's bucket directories that still exist. After `run`, they are links or have files of other programs."""
        folders: list[Path] = []
        for volume in self._volumes:
            folders += [volume / bucket for bucket in self._record.buckets]
        return [str(folder) for folder in folders if folder.exists()]

    def _require_imported(self) -> ImportRecord:
        """Return the import record. Raises `StartupError` if MinIO runs, or if the state of the volumes allows no cleanup."""
        require_stopped(self._volumes)
        state, record = read_state(self._directories)
        raise_if_refused(CLEANUP_REFUSALS, state, self._directories)
        return record

    def _require_complete_import(self, *, failed_settings: int) -> None:
        """Raise `StartupError` if the import failed to copy or to verify an object. Failures of settings cost no object."""
        failed = self._record.failed - failed_settings
        unverified = self._record.unverified
        if failed or unverified:
            gaps = f"{counted(failed, 'failure')} and {counted(unverified, 'unverified version')}"
            cause = f"the import had {gaps}; see {report_file(self._directories)}"
            raise StartupError(cause, next_step=_BY_HAND)

    def _require_intact_store(self) -> None:
        """Read the whole store, and raise `StartupError` if any of it is damaged or missing."""
        if not check_store(all_directories(self._directories)).is_whole:
            raise StartupError(
                "the store is damaged, or not all of its volumes are named",
                next_step=f"for details, run: {format_command('check', *self._volumes)}",
            )

    def _require_plain_files_in_store(self) -> None:
        """Raise `StartupError` if the content of a plain file differs from its object in the store.

        A plain file holds an object's bytes as they are, not in MinIO's erasure format.
        Without the import's digest, only this shows that no file was edited under its old size and date.
        """
        for drive in self._drives:
            if not drive.has_unverified_content:
                continue
            store_directories = all_directories(self._directories)
            file = first_file_not_in_store(drive.volume, self._record.buckets, store_directories)
            if file is not None:
                raise StartupError(
                    f"{file} does not match its object in the store, so it may have been edited since the import",
                    f"the digest of the imported files is missing, because there is no {OUTCOME.name} that has it",
                    next_step=_BY_HAND,
                )

    def _unacknowledged_findings(self) -> list[str]:
        """Return the texts of the unacknowledged findings, except that of an unfinished cleanup, which this run resumes."""
        findings = Findings(self._directories, self._record)
        findings.read_settings()
        return [
            finding.text for finding in findings.unacknowledged() if finding.label != UNFINISHED
        ]

    def _changed_error(self, drive: _Drive) -> StartupError:
        """Return the error for a drive whose files differ from the imported ones."""
        cause = f"MinIO has written to {drive.volume} since the import, or its files were changed"
        review = format_command("review-minio", *self._volumes)
        return StartupError(cause, next_step=f"{_BY_HAND}. For details, run: {review}")


def _has_minio_files(volume: Path) -> bool:
    """Return whether a volume has MinIO's system directory, under its own name or the one that a cleanup gives it."""
    return has_minio_data(volume) or (volume / REMOVING_NAME).exists()


class _FileState(NamedTuple):
    """The attributes of a file that show whether it has changed."""

    size: int
    modified_ns: int
    changed_ns: int
    """The inode's change time. Unlike the modification time, no program can set it."""


def _file_state(status: os.stat_result) -> _FileState:
    return _FileState(
        size=status.st_size, modified_ns=status.st_mtime_ns, changed_ns=status.st_ctime_ns
    )


class _Fingerprints(NamedTuple):
    """Two summaries of the files on a drive."""

    portable: int
    """The fingerprint as the import record has it."""
    strict: int
    """It also covers the exact modification and change times. It is valid only within this process."""


class _Drive:
    """One of MinIO's drives in a cleanup. Call `verify`, `write_list`, `rename_system_directory` and `remove_files`, in order."""

    def __init__(self, directory: Path, record: ImportRecord, locks: ExitStack) -> None:
        """Lock the drive until `locks` closes. `directory` is the store's data directory on it."""
        self.volume = volume_of(directory)
        self._record = record
        self._list_file = directory / _LIST_NAME
        self._lock(locks)
        self._is_resumed = not has_minio_data(self.volume) and self._list_file.exists()
        """Whether an earlier run has verified and listed the files, and may have removed some."""
        self._is_plain = is_plain(self.volume)
        self._verified: _Fingerprints | None = None
        """What `verify` has found. None before."""

    def _lock(self, locks: ExitStack) -> None:
        """Lock MinIO's system directory against other cleanups. Raises `StartupError` if one is running."""
        name = MINIO_NAME if has_minio_data(self.volume) else REMOVING_NAME
        descriptor = machine.open_file(self.volume / name, os.O_RDONLY)
        locks.callback(os.close, descriptor)
        try:
            machine.lock_file(descriptor)
        except BlockingIOError as error:
            raise StartupError("another cleanup is running", next_step="wait for it") from error
        except OSError:
            pass  # Some network filesystems cannot lock a directory.

    @property
    def has_unverified_content(self) -> bool:
        """Whether the drive has plain files that no earlier run has verified and listed."""
        return self._is_plain and not self._is_resumed

    def verify(self, content_digest: int | None) -> bool:
        """Return whether the drive has the imported files and no others. Writes nothing.

        `content_digest` is the import's digest of the plain files. If it is None, only names, sizes and dates are compared.
        """
        if self._is_resumed:
            return (
                True  # An interrupted cleanup has verified the drive, and may have removed files.
            )
        self._verified = self._walk()
        # The portable fingerprint is a hash of all names, sizes and dates. The import has recorded one for each drive.
        if self._verified.portable not in self._record.fingerprints:
            return False
        if content_digest is None:
            return True
        return content_digest == sum(content_hashes(self.volume, self._record.buckets))

    def write_list(self) -> bool:
        """Write the list of the object files to remove. Return False, and write none, if a file has changed since `verify`."""
        if self._is_resumed:
            return True
        partial_file = self._list_file.with_suffix(".partial")
        try:
            with partial_file.open("w") as file:
                if self._walk(list_to=file) != self._verified:
                    return False
                file.flush()
                machine.sync_file(file.fileno())
            partial_file.replace(self._list_file)
        finally:
            partial_file.unlink(missing_ok=True)
        sync_directory(self._list_file.parent)
        return True

    def rename_system_directory(self) -> None:
        """Rename `.minio.sys`, unless an earlier run has. The new name marks the drive as being cleaned."""
        if not (self.volume / REMOVING_NAME).exists():
            (self.volume / MINIO_NAME).rename(self.volume / REMOVING_NAME)
            sync_directory(self.volume)

    def remove_files(self) -> None:
        """Remove the listed files, the bucket directories that are left empty, MinIO's system directory, and finally the list."""
        for path in self._unchanged_listed_files():
            path.unlink(missing_ok=True)
        for folder in bucket_folders(self.volume, self._record.buckets):
            _remove_empty_directories(folder)
        shutil.rmtree(self.volume / REMOVING_NAME)
        sync_directory(self.volume)
        self._list_file.unlink()

    def files(self) -> Iterator[Path]:
        """Yield the files that the cleanup would remove from this drive: object files and system files."""
        buckets = self._record.buckets
        if self._is_resumed:
            yield from self._unchanged_listed_files()
            buckets = ()  # The list has the object files, so only the system files are missing.
        for entry in minio_files(self.volume, buckets):
            yield Path(entry)

    def _unchanged_listed_files(self) -> Iterator[Path]:
        """Yield each file in the list that still exists and is unchanged at this moment. Invalid lines are skipped."""
        with self._list_file.open() as lines:
            for line in lines:
                with suppress(FileNotFoundError, NotADirectoryError, ValueError):
                    name, size, modified_ns, changed_ns, digest = json.loads(line)
                    path = self.volume / name
                    listed = _FileState(size=size, modified_ns=modified_ns, changed_ns=changed_ns)
                    if self._is_unchanged(path, listed, digest):
                        yield path

    def _is_unchanged(self, path: Path, listed: _FileState, listed_digest: str) -> bool:
        """Return whether a file has the same content as when it was listed. It is read only if its times leave that open."""
        current = _file_state(path.lstat())
        if current.size != listed.size or current.modified_ns != listed.modified_ns:
            return False
        if current.changed_ns == listed.changed_ns:
            return True
        # chown, chmod and the removal of another hard link also alter the change time, so the content decides.
        digest = self._digest(path)
        has_changed_meanwhile = _file_state(path.lstat()) != current
        return digest == listed_digest and not has_changed_meanwhile

    def _walk(self, list_to: TextIO | None = None) -> _Fingerprints:
        """Return the current fingerprints of the drive. With `list_to`, also write a JSON line for each object file there.

        Both are sums of a hash of each file. The portable one covers its name, size and date, as in the import record. The strict
        one also covers its exact times, and is valid only within this process.
        """
        portable = 0
        strict = 0
        for name, status in compared_files(self.volume, self._record.buckets):
            portable += file_hash(name, status)
            state = _file_state(status)
            if list_to is not None and not name.startswith(MINIO_NAME):
                path = self.volume / name
                digest = self._digest(path)
                # The state is read again, so that an edit during the read changes the strict fingerprint.
                state = _file_state(path.lstat())
                list_to.write(json.dumps([name, *state, digest]) + "\n")
            strict += hash((name, state))
        return _Fingerprints(portable=portable, strict=strict)

    def _digest(self, path: Path) -> str:
        """Return the hash of a file's content, or an empty string for a shard: MinIO never gives its path to other content."""
        if not self._is_plain and path.name.startswith("part."):
            return ""
        digest = xxhash.xxh3_64()
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                digest.update(chunk)
        return digest.hexdigest()


def _remove_empty_directories(folder: Path) -> None:
    """Remove the directories in a tree that contain no files, including `folder` itself."""
    for entry in walk(folder):  # Each directory comes after its contents.
        with suppress(OSError):  # It is a file, or it is not empty.
            Path(entry).rmdir()
    with suppress(OSError):
        folder.rmdir()
