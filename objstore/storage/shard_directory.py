"""Blocking shard I/O in a data directory, which runs on the threads of a drive.

A write first checks the drive's identity file and free space. It then writes and syncs each shard, and finally syncs each changed
directory. On an error, it removes the names that it created.

The shard of an upload is written under its final name. A crash can leave it partial, but then no record refers to it. Any other
shard is written as an unnamed file and linked when it is complete, or shares an intact file of the same origin (`origins`).
The unnamed files of a batch share their syncs.

After a failed sync, all further operations fail until the drive is opened again, unless a file's sync only ran out of space. The
kernel may have dropped the dirty pages and report success for the next sync, so nothing written since the last good sync can be
trusted.

The code makes as few system calls as possible, because each one releases the GIL, and taking the GIL back from the event loop's
thread costs more than most calls do.

Methods may run concurrently in several threads. Shard names are unique, so two threads never work on the same name, except for
repeated writes of one shard, where the first link wins.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from threading import Lock
from time import monotonic, time  # noqa: TID251 - only compared with directory mtimes
from typing import Final

import msgspec

from objstore.model.errors import (
    Corrupt,
    CorruptShard,
    DriveUnavailable,
    ObjstoreError,
    ShardMissing,
    StorageFull,
    Unsupported,
)
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.model.system_entries import is_system_entry
from objstore.operating_system import machine
from objstore.operating_system.free_space import NO_ROOM
from objstore.storage.atomic_files import sync_directory
from objstore.storage.batch_reads import read_batch
from objstore.storage.direct_reads import DirectReads
from objstore.storage.drive import Depth, DriveUsage, NamePage, Reading, ShardLink, ShardRequest
from objstore.storage.format import (
    PREFIX_BYTES,
    Buffer,
    NewShard,
    ShardHeader,
    ShardId,
    directory_name,
    encode_prefix,
    parse_name,
)
from objstore.storage.layout import (
    HEARTBEAT_NAME,
    IDENTITY_NAME,
    QUARANTINE_NAME,
    SHARDS_NAME,
    TMP_NAME,
    complete_drive,
)
from objstore.storage.listings import Listings
from objstore.storage.naming import Naming
from objstore.storage.new_files import NO_DIRECT_IO, NewFiles
from objstore.storage.open_shards import (
    GENERATION_MAX,
    OpenShard,
    OpenShards,
    read_prefix,
)
from objstore.storage.read_history import ReadHistory
from objstore.storage.space_guard import SpaceGuard
from objstore.storage.system_calls import FAILURES, NO_LINKS, System
from objstore.storage.trash import Trash, trash_paths

__all__ = ["ShardDirectory"]

_NO_NOWAIT_READS: Final = (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS)
_NOT_LINKABLE: Final = (errno.ENOENT, *NO_LINKS)
_NO_MORE_FILES: Final = (errno.EMFILE, errno.ENFILE)
_CACHED_READ_BYTES_MAX: Final = 1 * MIB
"""The size of the largest page cache read that runs directly on the event loop. Larger reads run on a drive thread.

At this size, verifying and copying the data takes 150 µs, which is comparable to the 100 µs that using a thread adds.
"""
_IDENTITY_CHECK_S: Final = 0.1
"""The minimum interval, in seconds, at which shard reads verify that the drive's identity file is unchanged."""
_SETTLED_S: Final = 1.0


class ShardDirectory:
    """The blocking file operations behind `PosixDrive`. They raise `ObjstoreError`, never `OSError`."""

    def __init__(
        self,
        directory: Path,
        drive_id: DriveId,
        *,
        reserve_bytes: int | None,
        system: System,
        cache_size: int = GENERATION_MAX,
    ) -> None:
        self._root = directory
        self._drive_id = drive_id
        self._system = system
        self._identity_path = directory / IDENTITY_NAME
        self._shards = directory / SHARDS_NAME
        self._identity_stamp = _stamp(self._identity_path)
        self._new_files = NewFiles(directory, system, self._sync)
        self._direct = DirectReads()
        self._completing = Lock()
        self._history = ReadHistory()
        self._open_shards = OpenShards(cache_size)
        self.trash = Trash(directory, system, self._close_purged)
        self._origins = self.trash.origins
        self._naming = Naming(
            drive_id=drive_id,
            quarantine=directory / QUARANTINE_NAME,
            system=system,
            new_files=self._new_files,
            origins=self._origins,
            direct=self._direct,
            open_shards=self._open_shards,
            sync=self._sync,
            sync_directory=self._sync_directory,
        )
        self._listings = Listings()
        self._identity_valid_until_s = 0.0
        self._space = SpaceGuard(directory, drive_id, reserve_bytes, self.trash)
        self._fan_out: dict[str, Path] = {}
        self._has_nowait_reads = True
        self._failure = ""
        self._write_error = ""
        self._errors_count = 0

    @property
    def failure(self) -> str:
        """A description of the drive's write or fsync error, or "" if it had none. The drive monitor takes such a drive offline.

        After an fsync error, all operations fail at once. After a write error, the process that saw it can still read. If that is
        a worker, it reports the error to the main process, where all operations then fail (`disable`).
        """
        return self._failure or self._write_error

    @property
    def is_disabled(self) -> bool:
        return bool(self._failure)

    def forget_write_error(self) -> None:
        self._write_error = ""

    def disable(self, cause: str) -> None:
        """Make all further operations on this drive fail. Called when another process of the node reports a drive failure."""
        self._failure = self._failure or cause

    def check_in_service(self) -> None:
        """Raise `DriveUnavailable` if an fsync has failed, or the identity file is missing or has changed."""
        if self._failure:
            raise DriveUnavailable(self._failure, drive=self._drive_id)
        try:
            stamp = _stamp(self._identity_path)
        except OSError as error:
            raise DriveUnavailable(
                "drive identity file is missing", drive=self._drive_id, reason=str(error)
            ) from error
        if stamp != self._identity_stamp:
            raise DriveUnavailable("drive identity file has changed", drive=self._drive_id)

    def usage(self) -> DriveUsage:
        self.check_in_service()
        try:
            usage = self._space.report()
        except OSError as error:
            raise self._translated(error) from error
        return msgspec.structs.replace(usage, errors_count=self._errors_count)

    def write(self, shards: Sequence[NewShard]) -> None:
        self._write_with_room(shards, partial(self._write, shards))

    def write_batch(self, shards: Sequence[NewShard], on_progress: Callable[[], None]) -> None:
        if not self._new_files.takes_batches:
            raise Unsupported("the filesystem cannot share the syncs of a batch")
        self._write_with_room(shards, partial(self._write_batch, shards, on_progress))

    def _write_with_room(self, shards: Sequence[NewShard], write: Callable[[], None]) -> None:
        if new := [one for one in shards if not self._origins.siblings(one.header.shard_id)]:
            self._check_space(sum(len(shard.payload) + PREFIX_BYTES for shard in new))
        else:
            self.check_in_service()
        try:
            self._space.run(write, sum(len(shard.payload) for shard in shards))
        except FileNotFoundError:
            self._restore_folders()
            try:
                write()
            except FileNotFoundError as error:
                raise self._translated(error) from error

    def _restore_folders(self) -> None:
        """Re-create a drive's missing subdirectories, provided that its identity file is intact.

        Does nothing if the data directory changed within the last second, because an operator may be wiping it. A wiped drive
        must end up empty to be formatted again.
        """
        with self._completing:
            self.check_in_service()
            for path in (self._root, self._shards, self.trash.path):
                with suppress(OSError):
                    if abs(time() - path.stat().st_mtime) < _SETTLED_S:
                        return
            complete_drive(self._root, self._system)

    def _write(self, shards: Sequence[NewShard]) -> None:
        """Write the shard files, link them under their final names, and sync their directories.

        Raises `FileNotFoundError` if one of the drive's subdirectories has been removed.
        """
        linked: list[Path] = []
        changed: dict[Path, None] = {}
        try:
            for shard in shards:
                parent = self._directory(shard.header.shard_id)
                path = parent / shard.header.shard_id.name
                if self._naming.publish(shard, path):
                    linked.append(path)
                    changed[parent] = None
            for parent in changed:
                self._sync_directory(parent)
        except (OSError, ObjstoreError) as error:
            self._unlink_all(linked)
            if isinstance(error, OSError) and not isinstance(error, FileNotFoundError):
                raise self._write_failed(error) from error
            raise

    def _write_batch(self, shards: Sequence[NewShard], on_progress: Callable[[], None]) -> None:
        """Write unnamed files, sync them together, link them, and sync their directories. Raises like `_write`.

        Only the first shard of each origin gets a file, and none if the drive has one for it to share.
        """
        staged: dict[ShardId, int] = {}
        try:
            with ExitStack() as files:
                for shard in shards:
                    shard_id = shard.header.shard_id
                    if shard_id.origin not in staged and not self._origins.siblings(shard_id):
                        staged[shard_id.origin] = self._new_files.stage(
                            files, self._directory(shard_id), encode_prefix(shard), shard.payload
                        )
                    on_progress()
                try:
                    self._new_files.sync_staged(list(staged.values()), on_progress)
                except OSError as error:
                    self._fail_sync(error)
                for shard in shards:
                    shard_id = shard.header.shard_id
                    synced = staged.pop(shard_id.origin, None)
                    self._naming.publish(shard, self._path(shard_id), synced)
                    on_progress()
            self._sync_names([shard.header.shard_id for shard in shards], on_progress)
        except FileNotFoundError:
            raise
        except OSError as error:
            if error.errno in (*NO_LINKS, errno.EISDIR):  # A single write finds another way.
                raise Unsupported("the filesystem lacks unnamed files") from error
            raise self._write_failed(error) from error

    def _sync_names(self, shard_ids: Sequence[ShardId], on_progress: Callable[[], None]) -> None:
        for parent in sorted({*map(self._directory, shard_ids)}):
            self._sync_directory(parent)
            on_progress()

    def _write_failed(self, error: OSError) -> ObjstoreError:
        if error.errno in FAILURES:
            self._write_error = f"drive cannot be written: {error.strerror}"
        return self._translated(error)

    def link(self, links: Sequence[ShardLink]) -> None:
        """Durably hard-link existing shards under new IDs. Raises `ShardMissing` if a source is gone or accepts no more links.

        Any other failure counts as a drive error, but leaves the drive online, because only the source file may be damaged.
        """
        self._check_space(0)
        changed: dict[Path, None] = {}
        try:
            for source, target in links:
                parent = self._directory(target)
                changed[parent] = None
                with suppress(FileExistsError):
                    try:
                        self._system.link(self._path(source), parent / target.name)
                    except FileNotFoundError:
                        if source != target.origin or not (found := self._origins.siblings(target)):
                            raise
                        self._system.link(found[0], parent / target.name)
            for parent in changed:
                self._sync_directory(parent)
        except OSError as error:
            if error.errno not in _NOT_LINKABLE:
                raise self._translated(error) from error
            self.check_in_service()
            raise ShardMissing(
                "shard cannot be linked", drive=self._drive_id, reason=error.strerror or str(error)
            ) from error

    def read(self, shard_id: ShardId, *, start: int, length: int) -> Buffer:
        self._check_identity_if_due()
        stop = start + length
        opened = self._open_shards.get(shard_id)
        if opened is not None:
            try:
                return opened.read(shard_id, start, stop)
            except (OSError, Corrupt):
                # Another process may have replaced a damaged file, so look the name up again.
                self._open_shards.drop((shard_id,))
        try:
            if not self._history.admits(shard_id, start):
                open_directly = partial(self._open, shard_id, with_trash=True)
                data = self._direct.read(open_directly, shard_id, start, stop)
                if data is not None:
                    return data
            opened = OpenShard(self._open(shard_id, with_trash=True))
            data = opened.read(shard_id, start, stop)
        except ShardMissing:
            raise
        except (OSError, Corrupt) as error:
            raise self._damaged(shard_id, error) from error
        self._open_shards.add(shard_id, opened)
        return data

    def read_cached(self, shard_id: ShardId, *, start: int, length: int) -> Buffer | None:
        """Return a verified range of a shard from the page cache without blocking, or None if the caller must use `read`.

        It also returns None when the drive's identity file is due to be checked, so that `read` checks it. That periodic check
        detects a removed data directory, whose open files would still be readable.
        """
        if not self._has_nowait_reads or self._failure or length > _CACHED_READ_BYTES_MAX:
            return None
        if monotonic() > self._identity_valid_until_s:
            return None
        opened = self._open_shards.get(shard_id)
        if opened is None:
            return None
        try:
            return opened.read_cached(shard_id, start, start + length)
        except OSError as error:
            # Network filesystems reject non-blocking reads. Stop trying, because even `fstat` can wait for the network there.
            self._has_nowait_reads = error.errno not in _NO_NOWAIT_READS
            return None
        except Corrupt:
            return None

    @property
    def open_files_count(self) -> int:
        return len(self._open_shards) + len(self._listings)

    def close_idle(self) -> None:
        """Close the cached shard files that have not been read since this method was last called."""
        self._open_shards.evict_idle()
        self._listings.close_idle()

    def close_files(self) -> None:
        """Close all cached shard files. A file that is being read is closed when that read ends."""
        self._open_shards.evict_all()
        self._listings.close()
        self.trash.close()

    def stat(self, shard_id: ShardId) -> ShardHeader:
        fd = self._open(shard_id, with_trash=False)
        try:
            return read_prefix(fd, shard_id).header.named(shard_id)
        except (OSError, Corrupt) as error:
            # The sweep also calls this for the partial files of interrupted uploads, which are no fault of the drive.
            raise self._damaged(shard_id, error, counts=isinstance(error, OSError)) from error
        finally:
            os.close(fd)

    def verify(self, shard_id: ShardId) -> ShardHeader:
        fd = self._open(shard_id, with_trash=False)
        try:
            return self._direct.verify(fd, shard_id)
        except (OSError, Corrupt) as error:
            raise self._damaged(shard_id, error) from error
        finally:
            os.close(fd)

    def read_batch(
        self, requests: Sequence[ShardRequest], depth: Depth, on_progress: Callable[[], None]
    ) -> list[Reading]:
        def open_shard(shard_id: ShardId) -> int:
            on_progress()
            return self._open(shard_id, with_trash=False)

        readings = read_batch(requests, depth, open_shard, self._direct)
        if depth is Depth.NAME:
            with suppress(FileNotFoundError):
                self._sync_names([r.header.shard_id for r in readings if r.header], on_progress)
        self.check_in_service()
        return readings

    def delete(self, shard_ids: Sequence[ShardId], *, at_once: bool, now: Instant) -> int:
        self.check_in_service()
        count = 0
        for shard_id in shard_ids:
            path = self._path(shard_id)
            try:
                if at_once or not self._move_to_trash(path, now):
                    self._system.unlink(path)
                    self._origins.release(path.name)
                    self._open_shards.drop((shard_id,))
                count += 1
            except FileNotFoundError:
                continue
            except OSError as error:
                self._open_shards.drop((shard_id,))  # SMB may refuse until the file is closed.
                raise self._translated(error) from error
        return count

    def _move_to_trash(self, path: Path, now: Instant) -> bool:
        if self.trash.add(path, now):
            return True
        if self.trash.path.is_dir():
            return False
        with suppress(DriveUnavailable):
            self._restore_folders()
        return self.trash.add(path, now)

    def advance(self, work: Iterator[int | None], count: int) -> list[int | None]:
        """Run up to `count` iterations of a walk through the trash, and return their results."""
        self.check_in_service()
        try:
            return list(islice(work, count))
        except OSError as error:
            raise self._translated(error) from error

    def _close_purged(self, name: str) -> None:
        if (shard_id := parse_name(name)) is not None:
            self._open_shards.drop((shard_id,))

    def list_page(self, directory: int, cursor: bytes) -> NamePage:
        self.check_in_service()
        try:
            return self._listings.page(self._shards / f"{directory:02x}", cursor)
        except OSError as error:
            raise self._translated(error) from error

    def empty_work_directory(self) -> None:
        """Remove the temporary files that a crashed process left in `tmp/`."""
        heartbeat = self._root / HEARTBEAT_NAME
        try:
            for entry in (self._root / TMP_NAME).iterdir():
                if not (entry.is_dir() or entry == heartbeat or is_system_entry(entry.name)):
                    self._system.unlink(entry)
        except OSError as error:
            raise self._translated(error) from error

    def _directory(self, shard_id: ShardId) -> Path:
        """Return a shard's subdirectory. The 256 paths are cached, because building a `Path` costs as much as a system call."""
        name = directory_name(shard_id)
        return self._fan_out.get(name) or self._fan_out.setdefault(name, self._shards / name)

    def _path(self, shard_id: ShardId) -> Path:
        return self._directory(shard_id) / shard_id.name

    def _check_space(self, size_bytes: int) -> None:
        self.check_in_service()
        try:
            self._space.require(size_bytes)
        except OSError as error:
            raise self._translated(error) from error

    def _sync(self, fd: int) -> None:
        try:
            self._system.sync(fd)
        except OSError as error:
            self._fail_sync(error)

    def _fail_sync(self, error: OSError) -> None:
        if error.errno in NO_ROOM:
            raise error
        self._retire(error)

    def _sync_directory(self, directory: Path) -> None:
        try:
            sync_directory(directory, self._system)
        except FileNotFoundError:
            raise
        except OSError as error:
            self._retire(error)

    def _retire(self, error: OSError) -> None:
        self._failure = f"drive is out of service because fsync failed: {error.strerror}"
        raise DriveUnavailable(self._failure, drive=self._drive_id) from error

    def _unlink_all(self, linked: Sequence[Path]) -> None:
        for path in linked:
            try:
                self._system.unlink(path)
                self._origins.release(path.name)
            except OSError:
                # The drive is failing; once it is back online, the sweep job removes the unreferenced shard.
                return

    def _check_identity_if_due(self) -> None:
        """Raise `DriveUnavailable` if the drive failed or its identity file changed. Checks the file at most every 0.1 s."""
        if self._failure or (now_s := monotonic()) > self._identity_valid_until_s:
            self.check_in_service()
            self._identity_valid_until_s = now_s + _IDENTITY_CHECK_S

    def _open(self, shard_id: ShardId, direct: int = 0, *, with_trash: bool) -> int:
        """Open a shard file for reading, looking in the trash too if `with_trash` is set. `direct` is the `O_DIRECT` flag or 0.

        Raises `OSError` if direct I/O is unsupported, and `ObjstoreError` for any other failure.
        """
        if self._failure:
            raise DriveUnavailable(self._failure, drive=self._drive_id)
        name = shard_id.name
        flags = os.O_RDONLY
        try:
            return self._open_file(
                f"{self._shards}/{directory_name(shard_id)}/{name}", flags | direct
            )
        except FileNotFoundError:
            pass
        except OSError as error:
            if direct and error.errno in NO_DIRECT_IO:
                raise
            raise self._translated(error) from error
        if with_trash:
            with suppress(OSError):
                for path in trash_paths(self._root, name):
                    with suppress(FileNotFoundError):
                        return machine.open_file(path, flags)
        self.check_in_service()
        raise ShardMissing("shard is missing from its drive", drive=self._drive_id, shard=name)

    def _open_file(self, path: str, flags: int) -> int:
        """Open a file. If the process is out of descriptors, empty the open file cache and retry."""
        try:
            return machine.open_file(path, flags)
        except OSError as error:
            if error.errno not in _NO_MORE_FILES:
                raise
            self._open_shards.evict_all()
            return machine.open_file(path, flags)

    def _damaged(
        self, shard_id: ShardId, error: OSError | Corrupt, *, counts: bool = True
    ) -> ObjstoreError:
        """Return the error for a failed shard read: `DriveUnavailable` if the whole drive failed, else a corruption error."""
        try:
            self.check_in_service()
        except DriveUnavailable as unavailable:
            return unavailable
        self._errors_count += counts
        if isinstance(error, OSError):
            reason = error.strerror or str(error)
            return CorruptShard(
                "shard cannot be read",
                drive=self._drive_id,
                shard=shard_id.name,
                reason=reason,
            )
        error.detail["drive"] = self._drive_id
        return error

    def _translated(self, error: OSError) -> ObjstoreError:
        if error.errno in NO_ROOM:
            return StorageFull("drive is full", drive=self._drive_id, reason=error.strerror or "")
        try:
            self.check_in_service()
        except DriveUnavailable as unavailable:
            return unavailable
        self._errors_count += error.errno != errno.EBUSY
        return DriveUnavailable(
            "drive I/O failed", drive=self._drive_id, reason=error.strerror or str(error)
        )


def _stamp(path: Path) -> tuple[int, int, int, int]:
    """Return the `stat` fields that reveal a replaced or modified identity file."""
    status = path.stat()
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns
