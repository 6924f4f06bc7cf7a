"""The removal of MinIO's files from the volumes. Blocks, and raises `OSError`.

The walk that compares a drive with its fingerprint also lists its object files. Only listed files are removed, each only if it
is still the same. The list is a file, so the same holds for a cleanup that resumes.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from itertools import chain, filterfalse
from pathlib import Path
from typing import Final

import xxhash

from objstore.config.command_text import format_command
from objstore.config.volumes import MINIO_NAME, REMOVING_NAME, has_minio_data, volume_of
from objstore.drive_management.minio_notes import OUTCOME
from objstore.drive_management.startup.catalog_paths import all_directories
from objstore.importer.minio.activity import activity_stamp, require_stopped
from objstore.integrity.store_check import check_store
from objstore.minio_takeover.comparison import first_file_not_in_store
from objstore.minio_takeover.findings import UNFINISHED, Findings
from objstore.minio_takeover.old_files import (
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
from objstore.minio_takeover.state import CLEANUP_REFUSALS, MOVE_AWAY, read_state, refuse
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.storage.publish import sync_directory

__all__ = ["Cleanup"]

_LIST_NAME: Final = "objstore-minio-verified"
_BY_HAND: Final = f"copy what you still need with an S3 client, and {MOVE_AWAY} yourself"


class Cleanup:
    """The constructor raises `StartupError` unless an intact store has received every object on MinIO's drives."""

    def __init__(self, directories: Sequence[Path], locks: ExitStack) -> None:
        self._directories, self._volumes = directories, [*map(volume_of, directories)]
        self._stamp = activity_stamp(self._volumes)
        record = self._record = self._require_imported()
        self._drives = [
            _Drive(one, record, locks)
            for one in directories
            if has_minio_data(volume_of(one)) or (volume_of(one) / REMOVING_NAME).exists()
        ]
        self.is_due, outcome = bool(self._drives), OUTCOME.read(directories)
        if (failed := record.failed - outcome.failed_settings) or record.unverified:
            gaps = f"{counted(failed, 'failure')} and {counted(record.unverified, 'unverified version')}"
            cause = f"the import had {gaps}; see {report_file(directories)}"
            raise StartupError(cause, next_step=_BY_HAND)
        self._require_unchanged(lambda drive: drive.verify(outcome.content))
        if not check_store(all_directories(directories)).is_whole:
            raise StartupError(
                "the store is damaged, or not all of its volumes are named",
                next_step=f"for details, run: {format_command('check', *self._volumes)}",
            )
        if outcome.content is None:
            self._require_in_store()
        findings = Findings(directories, record)
        findings.read_settings()
        self.findings = [one.text for one in findings.unacknowledged() if one.label != UNFINISHED]

    def count(self) -> tuple[int, int]:
        """Return the number and the size of the files to remove. Raises `StartupError` if this user cannot remove one."""
        files = size = 0
        for path in chain.from_iterable(drive.files() for drive in self._drives):
            with suppress(FileNotFoundError):
                files, size = files + 1, size + path.stat().st_size
                if not os.access(path.parent, os.W_OK):
                    step = "make MinIO's directories writable, or run the command as their owner"
                    raise StartupError(f"{path.parent} is not writable", next_step=step)
        return files, size

    def run(self) -> None:
        """Repeats the checks of MinIO's side, because that of the store and the confirmation can take long."""
        self._require_imported()
        self._require_unchanged(_Drive.list_files)
        if activity_stamp(self._volumes) != self._stamp:
            raise StartupError("MinIO is using the volumes", next_step="stop MinIO")
        for step in (_Drive.begin, _Drive.finish):
            for drive in self._drives:
                step(drive)

    def kept(self) -> list[str]:
        folders = (volume / name for volume in self._volumes for name in self._record.buckets)
        return [str(folder) for folder in folders if folder.exists()]

    def _require_imported(self) -> ImportRecord:
        require_stopped(self._volumes)
        state, record = read_state(self._directories)
        refuse(CLEANUP_REFUSALS, state, self._directories)
        return record

    def _require_in_store(self) -> None:
        """Without the import's digest, only the store can show that no plain file was edited under its old size and date."""
        for drive in self._drives:
            if not drive.has_unverified_content:
                continue
            if file := first_file_not_in_store(
                drive.volume, self._record.buckets, all_directories(self._directories)
            ):
                raise StartupError(
                    f"{file} does not match its object in the store, so it may have been edited since the import",
                    f"the digest of the imported files is missing, because there is no {OUTCOME.name} that has it",
                    next_step=_BY_HAND,
                )

    def _require_unchanged(self, check: Callable[[_Drive], bool]) -> None:
        for drive in filterfalse(check, self._drives):
            cause = (
                f"MinIO has written to {drive.volume} since the import, or its files were changed"
            )
            review = format_command("review-minio", *self._volumes)
            raise StartupError(cause, next_step=f"{_BY_HAND}. For details, run: {review}")


class _Drive:
    """Call `verify`, `list_files`, `begin` and `finish`."""

    def __init__(self, directory: Path, record: ImportRecord, locks: ExitStack) -> None:
        self.volume, self._record, self._list = volume_of(directory), record, directory / _LIST_NAME
        system = self.volume / (MINIO_NAME if has_minio_data(self.volume) else REMOVING_NAME)
        locks.callback(os.close, lock := machine.open_file(system, os.O_RDONLY))
        try:
            machine.lock_file(lock)
        except BlockingIOError as error:
            raise StartupError("another cleanup is running", next_step="wait for it") from error
        except OSError:
            pass  # Some network filesystems cannot lock a directory.
        self._has_begun = not has_minio_data(self.volume) and self._list.exists()
        self._verified, self._is_plain = (0, 0), is_plain(self.volume)

    @property
    def has_unverified_content(self) -> bool:
        """Whether the drive has plain files, which no earlier run has verified and listed."""
        return self._is_plain and not self._has_begun

    def verify(self, content: int | None) -> bool:
        """Return whether the drive has the imported files and no others. Writes nothing."""
        if self._has_begun:
            return True
        self._verified = self._walk()
        return self._verified[0] in self._record.fingerprints and (
            content is None or content == sum(content_hashes(self.volume, self._record.buckets))
        )

    def list_files(self) -> bool:
        """Write the list, unless a file has changed in any way since `verify`."""
        if self._has_begun:
            return True
        unfinished = self._list.with_suffix(".partial")
        try:
            with unfinished.open("w") as file:
                if self._walk(file.write) != self._verified:
                    return False
                file.flush()
                machine.sync_file(file.fileno())
            unfinished.replace(self._list)
        finally:
            unfinished.unlink(missing_ok=True)
        sync_directory(self._list.parent)
        return True

    def begin(self) -> None:
        if not (self.volume / REMOVING_NAME).exists():
            (self.volume / MINIO_NAME).rename(self.volume / REMOVING_NAME)
            sync_directory(self.volume)

    def finish(self) -> None:
        """Also removes the directories that are left empty."""
        for path in self._listed():
            path.unlink(missing_ok=True)
        for folder in bucket_folders(self.volume, self._record.buckets):
            for path in chain(map(Path, walk(folder)), [folder]):
                with suppress(OSError):
                    path.rmdir()
        shutil.rmtree(self.volume / REMOVING_NAME)
        sync_directory(self.volume)
        self._list.unlink()

    def files(self) -> Iterator[Path]:
        yield from self._listed() if self._has_begun else ()
        yield from map(
            Path, minio_files(self.volume, () if self._has_begun else self._record.buckets)
        )

    def _listed(self) -> Iterator[Path]:
        """Yield each listed file that is unchanged at this moment."""
        with self._list.open() as lines:
            for line in lines:
                with suppress(FileNotFoundError, NotADirectoryError, ValueError):
                    name, size, modified_ns, changed_ns, digest = json.loads(line)
                    now = _state(path := self.volume / name)
                    # chown, chmod and the removal of another hard link also alter the change time.
                    if now[:2] == (size, modified_ns) and (
                        now[2] == changed_ns or (self._digest(path), _state(path)) == (digest, now)
                    ):
                        yield path

    def _walk(self, write: Callable[[str], object] | None = None) -> tuple[int, int]:
        """Return the fingerprint, and a stricter one that is valid only in this process."""
        fingerprint = strict = 0
        for name, status in compared_files(self.volume, self._record.buckets):
            fingerprint += file_hash(name, status)
            state = status.st_size, status.st_mtime_ns, status.st_ctime_ns
            if write and not name.startswith(MINIO_NAME):
                digest, state = self._digest(self.volume / name), _state(self.volume / name)
                write(json.dumps([name, *state, digest]) + "\n")
            strict += hash((name, state))
        return fingerprint, strict

    def _digest(self, path: Path) -> str:
        """MinIO never gives the path of a shard to other content, so shards need not be read."""
        if not self._is_plain and path.name.startswith("part."):
            return ""
        digest = xxhash.xxh3_64()
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                digest.update(chunk)
        return digest.hexdigest()


def _state(path: Path) -> tuple[int, int, int]:
    """No program can set the change time."""
    status = path.lstat()
    return status.st_size, status.st_mtime_ns, status.st_ctime_ns
