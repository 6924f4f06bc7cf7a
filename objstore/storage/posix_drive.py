"""The drive implementation for a directory on a local filesystem.

Each drive has its own small, bounded thread pool, so a hung drive does not block others. Each operation is one handoff to a
thread, where `ShardDirectory` does the work. A hung drive can be suspended: waiting and new calls fail with
`DriveUnavailable` until the hung call returns.

A lock on the identity file prevents two nodes from serving one directory. Other processes of the node that holds the lock
`join` the drive. They need no coordination, because shards are immutable and are published atomically under unique names.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from time import monotonic, sleep
from typing import Any, Final, TypeVar

import msgspec

from objstore import tracing
from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Clock, Instant
from objstore.model.names import DriveId
from objstore.sqlite.overlay import is_overlaid
from objstore.storage.drive import DriveIdentity, DriveUsage, NamePage, ShardLink, TrashReport
from objstore.storage.flow import Flow
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId
from objstore.storage.layout import IDENTITY_NAME, complete_drive, read_identity
from objstore.storage.open_shards import GENERATION_MAX
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system import SYSTEM, System
from objstore.storage.trash_lock import lock_for_purge
from objstore.storage.volume_probe import NO_LOCKS, probe_volume
from objstore.threads import ThreadCall, Threads

__all__ = ["DriveSettings", "PosixDrive", "is_served"]

T = TypeVar("T")

_THREADS_DEFAULT: Final = 8
_HUNG_S: Final = 30.0
_PROBE_WAIT_S: Final = 30.0
_TRASH_STEP_FILES: Final = 1_000
"""The files of the trash that one call on a drive thread handles."""
_IDLE_S: Final = 5.0
"""The interval, in seconds, of a drive's maintenance timer. The timer closes idle shard files and fails timed-out reads."""
_READ_INTERVALS_MAX: Final = 6
"""The timeout for shard reads, counted in 5-second ticks of the drive's maintenance timer.

All reads share that timer, because a separate timer for each read would add 5% to the CPU time of a 300 KiB GET.
"""


class DriveSettings(msgspec.Struct, frozen=True):
    """Tunable parameters of a drive."""

    threads: int = _THREADS_DEFAULT
    """Number of I/O threads per drive, which limits its concurrent operations. Raise it only for devices with deep I/O queues."""
    reserve_bytes: int | None = None
    """Bytes that shard writes must leave free on the drive; None for the default.

    If this reserve is too small, object deletes can fail on a full drive, because the catalog needs space to record them.
    """
    cache_size: int = GENERATION_MAX
    """The capacity of each of the two generations of the drive's open-file cache. Up to twice as many shard files stay open."""
    is_shared: bool = False
    """Whether a blank directory may hold entries of other programs (`objstore.storage.layout`)."""


class PosixDrive:
    """A `Drive` in a formatted local directory. Create it with `open` or `join`, and release it with `close`."""

    def __init__(
        self,
        identity: DriveIdentity,
        shards: ShardDirectory,
        *,
        clock: Clock,
        lock_fd: int,
        threads: int,
    ) -> None:
        self._identity = identity
        self._shards = shards
        self._clock = clock
        self._lock_fd = lock_fd
        self._threads = Threads(threads, f"drive-{identity.drive_id}")
        self._threads_count = threads
        self._is_closed = False
        self._suspension = ""
        self._suspensions_count = 0
        self._reads, self._writes = Flow(), Flow()
        self._waiting: dict[ThreadCall[Any], Flow] = {}
        self._read_intervals: dict[ThreadCall[Any], int] = {}
        """For each pending read, how many ticks of the drive's maintenance timer it has waited."""
        self._maintenance_timer: asyncio.TimerHandle | None = None

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        cluster_id: str,
        clock: Clock,
        settings: DriveSettings,
        system: System = SYSTEM,
    ) -> PosixDrive:
        """Lock a formatted directory and open it as a drive. This call blocks briefly.

        Raises `DriveUnavailable` if it is not formatted, belongs to another cluster or is locked by another process.
        """
        directory = directory.absolute()
        identity = _identity_within(directory, cluster_id)
        if is_overlaid(directory):  # This process only reads.
            shards = _shards_of(directory, identity, settings, system)
            return cls(identity, shards, clock=clock, lock_fd=-1, threads=settings.threads)
        lock_fd = _lock(directory, fcntl.LOCK_EX)
        try:
            complete_drive(directory, system)
            shards = _shards_of(directory, identity, settings, system)
            shards.empty_work_directory()
            probe_volume(directory)
        except BaseException:
            os.close(lock_fd)
            raise
        return cls(identity, shards, clock=clock, lock_fd=lock_fd, threads=settings.threads)

    @classmethod
    def join(
        cls,
        directory: Path,
        *,
        cluster_id: str,
        clock: Clock,
        settings: DriveSettings,
        system: System = SYSTEM,
    ) -> PosixDrive:
        """Open a drive that another process of this node has locked. This call blocks briefly.

        Raises `DriveUnavailable` if it is not formatted, belongs to another cluster or is not locked.
        """
        directory = directory.absolute()
        identity = _identity_within(directory, cluster_id)
        if not is_served(directory):
            raise DriveUnavailable("no server has the drive open", drive=str(directory))
        shards = _shards_of(directory, identity, settings, system)
        return cls(identity, shards, clock=clock, lock_fd=-1, threads=settings.threads)

    def close(self, *, cancels: bool = True) -> None:
        """Close the drive and release its lock, without waiting for hung threads.

        With `cancels=False`, queued operations still run, so their callers get a result or an error instead of a cancellation.
        """
        self._is_closed = True
        if self._maintenance_timer is not None and not self._reads.pending:
            self._maintenance_timer.cancel()
        self._shards.close_files()
        self._threads.close(cancels=cancels)
        lock_fd, self._lock_fd = self._lock_fd, -1
        if lock_fd >= 0:
            os.close(lock_fd)

    @property
    def failure(self) -> str:
        return self._shards.failure

    @property
    def is_disabled(self) -> bool:
        return self._shards.is_disabled

    def retire(self, cause: str) -> None:
        """Make all further operations on this drive fail. Called when another process of the node reports a drive failure."""
        self._shards.disable(cause)

    @property
    def stalled_s(self) -> float:
        """Seconds for which the drive has had reads in flight and completed none, or likewise writes, whichever is longer."""
        now = monotonic()
        return max(self._reads.stalled_s(now), self._writes.stalled_s(now))

    @property
    def is_suspended(self) -> bool:
        return bool(self._suspension)

    @property
    def is_hung(self) -> bool:
        """Whether the drive has been suspended for so long that it counts as offline."""
        return self.is_suspended and self.stalled_s > _HUNG_S

    def suspend(self, cause: str) -> None:
        """Suspend a hung drive: fail its pending reads and writes, and all new calls, with `DriveUnavailable`.

        Hung system calls keep running. If a hung write completes during the suspension, its shards are deleted.
        """
        self._suspension = cause
        self._suspensions_count += 1
        for call in self._waiting:
            if not call.future.done():
                call.future.set_exception(DriveUnavailable(cause, drive=self.drive_id))

    def resume(self, *, waits: bool = False) -> bool:
        """End the suspension of a hung drive if its pending reads and writes have finished. Return whether it now accepts calls.

        With `waits`, end the suspension regardless, so that new calls wait for the drive instead of failing immediately.
        """
        if waits or (not self._reads.pending and not self._writes.pending):
            self._suspension = ""
        return not self._suspension

    @property
    def drive_id(self) -> DriveId:
        return self._identity.drive_id

    async def ping(self) -> None:
        await self._run(self._shards.check_in_service)

    async def usage(self) -> DriveUsage:
        return await self._run(self._shards.usage)

    async def write(self, shards: Sequence[NewShard]) -> None:
        work = partial(self._write, shards, self._suspensions_count)
        with tracing.span("disk write", drive=self.drive_id):
            await self._run_tracked(self._writes, work)

    async def link(self, links: Sequence[ShardLink]) -> None:
        with tracing.span("disk write", drive=self.drive_id):
            await self._run_tracked(self._writes, partial(self._shards.link, links))

    async def read(self, shard_id: ShardId, *, start: int, length: int) -> Buffer:
        self._schedule_maintenance()
        work = partial(self._shards.read, shard_id, start=start, length=length)
        with tracing.span("disk read", drive=self.drive_id):
            return await self._run_tracked(self._reads, work)

    def read_cached(self, shard_id: ShardId, *, start: int, length: int) -> Buffer | None:
        if self._is_closed or self._suspension:
            return None
        return self._shards.read_cached(shard_id, start=start, length=length)

    async def stat(self, shard_id: ShardId) -> ShardHeader:
        return await self._run_tracked(self._reads, partial(self._shards.stat, shard_id))

    async def verify(self, shard_id: ShardId) -> ShardHeader:
        return await self._run(partial(self._shards.verify, shard_id))

    async def delete(self, shard_ids: Sequence[ShardId], *, at_once: bool = False) -> int:
        now = self._clock.now()
        return await self._run(partial(self._shards.delete, shard_ids, at_once=at_once, now=now))

    async def purge_trash(self, deleted_before: Instant) -> TrashReport:
        purge = self._shards.trash.purge(deleted_before, self._clock.now())
        count = size_bytes = 0
        while True:
            results = await self._run(partial(self._purge_step, purge))
            freed = [size for size in results if size is not None]
            count, size_bytes = count + len(freed), size_bytes + sum(freed)
            if len(results) < _TRASH_STEP_FILES:
                return TrashReport(count, size_bytes)

    def _purge_step(self, purge: Iterator[int | None]) -> list[int | None]:
        """The lock is taken for each step, so that a backup need not wait for the end of a long purge."""
        with lock_for_purge(self._shards.trash.path) as is_allowed:
            return self._shards.advance(purge, _TRASH_STEP_FILES) if is_allowed else []

    async def trash_bytes(self) -> int:
        step = partial(self._shards.advance, self._shards.trash.sizes(), _TRASH_STEP_FILES)
        total = 0
        while sizes := await self._run(step):
            total += sum(filter(None, sizes))
        return total

    async def list_page(self, directory: int, cursor: bytes = b"") -> NamePage:
        page = await self._run(partial(self._shards.list_page, directory, cursor))
        if page.cursor:
            self._schedule_maintenance()
        return page

    def _write(self, shards: Sequence[NewShard], suspensions_count: int) -> None:
        """Write shards on a drive thread. If the drive was suspended as hung during the write, delete them again.

        The suspension already failed the caller's request, so nothing refers to the shards. They are kept if that suspension has
        ended, because a retry may have written the same shards. `suspensions_count` counts the suspensions before this request.
        """
        self._shards.write(shards)
        if self._suspension and self._suspensions_count == suspensions_count + 1:
            ids = [shard.header.shard_id for shard in shards]
            self._shards.delete(ids, at_once=True, now=self._clock.now())

    def _run(self, work: Callable[[], T]) -> asyncio.Future[T]:
        self._check_open()
        call = ThreadCall(work)
        self._threads.submit(call)
        return call.future

    def _run_tracked(self, flow: Flow, work: Callable[[], T]) -> asyncio.Future[T]:
        """Run `work` on a drive thread, and track it in `flow`, the stall detector for the drive's reads or for its writes."""
        self._check_open()
        call = ThreadCall(work, self._on_end)
        self._threads.submit(call)
        flow.begin(monotonic())
        self._waiting[call] = flow
        return call.future

    def _on_end(self, call: ThreadCall[Any]) -> None:
        flow, now_s = self._waiting[call], monotonic()
        other = self._writes if flow is self._reads else self._reads
        # Reads and writes share one queue, so only the oldest calls can have started.
        if other.pending and other not in islice(self._waiting.values(), self._threads_count):
            other.postpone(now_s)
        self._waiting.pop(call).end(now_s)
        self._read_intervals.pop(call, None)

    def _schedule_maintenance(self) -> None:
        if self._maintenance_timer is None:
            self._maintenance_timer = asyncio.get_running_loop().call_later(_IDLE_S, self._maintain)

    def _maintain(self) -> None:
        """Close idle shard files, and fail timed-out reads. Reschedules itself while reads are pending or files are open."""
        self._maintenance_timer = None
        self._fail_overdue_reads()
        if not self._is_closed:
            self._threads.submit(ThreadCall(self._shards.close_idle))
        if self._read_intervals or (self._shards.open_files_count and not self._is_closed):
            self._schedule_maintenance()

    def _fail_overdue_reads(self) -> None:
        self._read_intervals = {
            call: self._read_intervals.get(call, 0) + 1
            for call, flow in self._waiting.items()
            if flow is self._reads and not call.future.done()
        }
        for call, intervals in self._read_intervals.items():
            if intervals > _READ_INTERVALS_MAX:
                late = DriveUnavailable("drive did not respond in time", drive=self.drive_id)
                call.future.set_exception(late)

    def _check_open(self) -> None:
        if self._is_closed:
            raise DriveUnavailable("drive was taken out of service", drive=self.drive_id)
        if self._suspension:
            raise DriveUnavailable(self._suspension, drive=self.drive_id)


def _shards_of(
    directory: Path, identity: DriveIdentity, settings: DriveSettings, system: System
) -> ShardDirectory:
    return ShardDirectory(
        directory,
        identity.drive_id,
        reserve_bytes=settings.reserve_bytes,
        system=system,
        cache_size=settings.cache_size,
    )


def _identity_within(directory: Path, cluster_id: str) -> DriveIdentity:
    identity = read_identity(directory)
    if identity is None:
        raise DriveUnavailable("directory is not an objstore data directory", drive=str(directory))
    if identity.cluster_id != cluster_id:
        raise DriveUnavailable(
            "drive belongs to another cluster",
            drive=str(directory),
            cluster=identity.cluster_id,
        )
    return identity


def is_served(directory: Path) -> bool:
    """Return whether a server holds the lock on a data directory."""
    try:
        os.close(_lock(directory, fcntl.LOCK_SH))
    except DriveUnavailable:
        return True
    return False


def _lock(directory: Path, kind: int) -> int:
    """Lock a directory's identity file and return the descriptor. Raises `DriveUnavailable`."""
    # Network filesystems need write access for an exclusive lock.
    for access in (os.O_RDONLY, os.O_RDWR):
        fd = os.open(directory / IDENTITY_NAME, access | os.O_CLOEXEC)
        try:
            _flock(fd, kind)
        except BlockingIOError as error:
            os.close(fd)
            raise DriveUnavailable(
                "drive is in use by another process", drive=str(directory)
            ) from error
        except OSError as error:
            os.close(fd)
            reason = error.strerror or str(error)
        else:
            return fd
    raise DriveUnavailable(
        NO_LOCKS,
        drive=str(directory),
        reason=reason,
    )


def _flock(fd: int, kind: int) -> None:
    """Raise `BlockingIOError` if a server has the lock. Wait for a shared lock, which `is_served` holds only for a moment."""
    deadline_s = monotonic() + _PROBE_WAIT_S
    while monotonic() < deadline_s:
        with suppress(BlockingIOError):
            return fcntl.flock(fd, kind | fcntl.LOCK_NB)
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
        fcntl.flock(fd, fcntl.LOCK_UN)
        sleep(0.01)
    raise BlockingIOError
