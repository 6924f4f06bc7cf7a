"""The drive implementation for a directory on a local filesystem.

Each drive has its own small, bounded thread pool, so a hung drive does not block others. Each operation is one handoff to a
thread, where `ShardDirectory` does the work. A hung drive can be suspended: waiting and new calls fail with
`DriveUnavailable` until the hung call returns.

A lock on the identity file prevents two nodes from serving one directory. Other processes of the node that holds the lock
`join` the drive. They need no coordination, because shards are immutable and have unique names. Where locks cannot be trusted,
a `heartbeat` does the same job.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from time import monotonic, sleep
from typing import Any, Final, TypeVar

import msgspec

from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Clock, Instant
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.operating_system import machine
from objstore.operating_system.free_space import NO_ROOM
from objstore.runtime import timeouts, tracing
from objstore.runtime.threads import ThreadCall, Threads
from objstore.sqlite.overlay import is_overlaid
from objstore.storage.drive import (
    Depth,
    DriveIdentity,
    DriveUsage,
    NamePage,
    Reading,
    ShardLink,
    ShardRequest,
    TrashReport,
)
from objstore.storage.filesystem_features import NO_LOCKS, probe_volume
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId
from objstore.storage.heartbeat_file import Heartbeat, clear_heartbeat, is_beating
from objstore.storage.latency import Flow
from objstore.storage.layout import IDENTITY_NAME, complete_drive, read_identity
from objstore.storage.open_shards import GENERATION_MAX
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.slow_drive_rules import DriveReport
from objstore.storage.system_calls import SYSTEM, System
from objstore.storage.trash_lock import lock_for_purge

__all__ = ["DriveSettings", "PosixDrive", "is_served"]

T = TypeVar("T")

_IN_USE: Final = "drive is in use by another process"
_THREADS_DEFAULT: Final = 8
_CHECK_GRACE_S: Final = 5.0
"""A shorter health check is no stall, because no request waits for it."""
_PROBE_WAIT_S: Final = 30.0
_TRASH_STEP_FILES: Final = 1_000
"""The files of the trash that one call on a drive thread handles."""
_IDLE_S: Final = 5.0
"""The interval, in seconds, of a drive's maintenance timer. The timer closes idle shard files and fails timed-out calls."""
_READ_INTERVALS_MAX: Final = 6
"""The timeout for shard reads, counted in 5-second ticks of the drive's maintenance timer.

All reads share that timer, because a separate timer for each read would add 5% to the CPU time of a 300 KiB GET.
"""
_OTHER_INTERVALS_MAX: Final = 60
"""The same for all other calls, which may handle thousands of files."""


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
        claim: ExitStack | None = None,
        threads: int,
    ) -> None:
        self._identity = identity
        self._shards = shards
        self._clock = clock
        self._claim = claim or ExitStack()
        """Holds the lock and the heartbeat, if this process has them."""
        self.on_failure: Callable[[], None] | None = None
        """Called after each operation on a drive that has failed, so that a worker can tell the main process.

        It is None in the main process, whose drive monitor finds the failure itself.
        """
        self._threads = Threads(threads, f"drive-{identity.drive_id}")
        self._threads_count = threads
        self._status_thread = Threads(1, f"status-{identity.drive_id}")
        self.is_slow = False
        self.report = DriveReport()
        self._is_closed = False
        self._suspension = ""
        self._suspensions_count = 0
        self.reads, self.writes, self._others = Flow(), Flow(), Flow()
        self.checks = Flow()
        """The health checks of the drive monitor, which run on its own thread."""
        self._waiting: dict[ThreadCall[Any], tuple[Flow, int]] = {}
        """The flow and the size of each pending call."""
        self._intervals: dict[ThreadCall[Any], int] = {}
        """For each pending call, how many ticks of the drive's maintenance timer it has waited."""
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
            return cls(identity, shards, clock=clock, threads=settings.threads)
        with ExitStack() as stack:
            stack.callback(os.close, _lock(directory, is_shared=False))
            if not clear_heartbeat(directory):
                raise DriveUnavailable(_IN_USE, drive=str(directory))
            complete_drive(directory, system)
            shards = _shards_of(directory, identity, settings, system)
            shards.empty_work_directory()
            if not probe_volume(directory):
                _start_heartbeat(stack, directory, shards)
            claim = stack.pop_all()
        return cls(identity, shards, clock=clock, claim=claim, threads=settings.threads)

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
        return cls(identity, shards, clock=clock, threads=settings.threads)

    def close(self, *, cancels: bool = True) -> None:
        """Close the drive and release its lock, without waiting for hung threads.

        With `cancels=False`, queued operations still run, so their callers get a result or an error instead of a cancellation.
        """
        self._is_closed = True
        if self._maintenance_timer is not None and not self._waiting:
            self._maintenance_timer.cancel()
        self._shards.close_files()
        self._threads.close(cancels=cancels)
        self._status_thread.close(cancels=cancels)
        self._claim.close()

    @property
    def failure(self) -> str:
        return self._shards.failure

    @property
    def is_disabled(self) -> bool:
        return self._shards.is_disabled

    def forget_write_error(self) -> None:
        """Clear `failure` after a test write has succeeded. A failed fsync is never forgotten."""
        self._shards.forget_write_error()

    def retire(self, cause: str) -> None:
        """Make all further operations on this drive fail. Called when another process of the node reports a drive failure."""
        self._shards.disable(cause)

    @property
    def stalled_s(self) -> float:
        """The longest time for which the drive's reads, its writes or its health check have made no progress."""
        now = monotonic()
        check_s = self.checks.stalled_s(now)
        check_s *= check_s > _CHECK_GRACE_S
        return max(self.reads.stalled_s(now), self.writes.stalled_s(now), check_s)

    @property
    def directory(self) -> Path:
        return self._shards.trash.path.parent

    @property
    def is_suspended(self) -> bool:
        return bool(self._suspension)

    @property
    def is_hung(self) -> bool:
        """Whether the drive has been suspended for so long that it counts as offline."""
        return self.is_suspended and self.stalled_s > timeouts.current.hung_s

    def take_report(self, report: DriveReport) -> None:
        """Apply a verdict. Only other nodes avoid a drive because of its network link."""
        self.report, self.is_slow = report, report.slow not in {"", "link"}

    def suspend(self, cause: str) -> None:
        """Suspend a hung drive: fail its pending calls, and all new ones, with `DriveUnavailable`.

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
        if waits or not self.stalled_s:
            self.reads.pause_s = self.writes.pause_s = 0.0  # A hang must not excuse other drives.
            self._suspension = ""
        return not self._suspension

    @property
    def drive_id(self) -> DriveId:
        return self._identity.drive_id

    async def ping(self) -> None:
        await self._run_status(self._shards.check_in_service)

    async def usage(self) -> DriveUsage:
        return await self._run_status(self._shards.usage)

    async def write(self, shards: Sequence[NewShard]) -> None:
        work = partial(self._write, shards, self._suspensions_count)
        with tracing.span("disk write", drive=self.drive_id):
            await self._run_tracked(self.writes, work, sum(len(shard.payload) for shard in shards))

    async def write_batch(self, shards: Sequence[NewShard]) -> None:
        work = partial(self._shards.write_batch, shards)
        await self._run_batch(self.writes, work, sum(len(shard.payload) for shard in shards))

    async def read_batch(self, requests: Sequence[ShardRequest], depth: Depth) -> list[Reading]:
        work = partial(self._shards.read_batch, requests, depth)
        if depth is Depth.PAYLOAD:
            return await self._run_batch(self.reads, work, sum(r.payload_bytes for r in requests))
        return await self._run_batch(self._others, work, 0)

    def _run_batch(
        self, flow: Flow, work: Callable[[Callable[[], None]], T], size_bytes: int
    ) -> asyncio.Future[T]:
        """A batch reports each file as progress, so that only a single step can count as a stall."""
        return self._run_tracked(
            flow, partial(work, lambda: flow.postpone(monotonic())), size_bytes
        )

    async def link(self, links: Sequence[ShardLink]) -> None:
        with tracing.span("disk write", drive=self.drive_id):
            await self._run_tracked(
                self.writes, partial(self._shards.link, links), len(links) * MIB
            )

    async def read(self, shard_id: ShardId, *, start: int, length: int) -> Buffer:
        work = partial(self._shards.read, shard_id, start=start, length=length)
        with tracing.span("disk read", drive=self.drive_id):
            return await self._run_tracked(self.reads, work, length)

    def read_cached(self, shard_id: ShardId, *, start: int, length: int) -> Buffer | None:
        if self._is_closed or self._suspension:
            return None
        return self._shards.read_cached(shard_id, start=start, length=length)

    async def stat(self, shard_id: ShardId) -> ShardHeader:
        return await self._run_tracked(self.reads, partial(self._shards.stat, shard_id))

    async def verify(self, shard_id: ShardId) -> ShardHeader:
        return await self.run(partial(self._shards.verify, shard_id))

    async def delete(self, shard_ids: Sequence[ShardId], *, at_once: bool = False) -> int:
        now = self._clock.now()
        return await self.run(partial(self._shards.delete, shard_ids, at_once=at_once, now=now))

    async def purge_trash(self, deleted_before: Instant) -> TrashReport:
        purge = self._shards.trash.purge(deleted_before, self._clock.now())
        count = size_bytes = 0
        while True:
            results = await self.run(partial(self._purge_step, purge))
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
        while sizes := await self.run(step):
            total += sum(filter(None, sizes))
        return total

    def trash_blocks(self) -> Iterator[int]:
        """Yield the space that each file of the trash takes. This blocks, and raises `OSError`."""
        return self._shards.trash.sizes(in_blocks=True)

    @property
    def purged_bytes(self) -> int:
        """The space that this process has freed in the trash since it opened the drive."""
        return self._shards.trash.freed_bytes

    async def list_page(self, directory: int, cursor: bytes = b"") -> NamePage:
        return await self.run(partial(self._shards.list_page, directory, cursor))

    def _write(self, shards: Sequence[NewShard], suspensions_count: int) -> None:
        """Write shards on a drive thread. If the drive was suspended as hung during the write, delete them again.

        The suspension already failed the caller's request, so nothing refers to the shards. They are kept if that suspension has
        ended, because a retry may have written the same shards. `suspensions_count` counts the suspensions before this request.
        """
        self._shards.write(shards)
        if self._suspension and self._suspensions_count == suspensions_count + 1:
            ids = [shard.header.shard_id for shard in shards]
            self._shards.delete(ids, at_once=True, now=self._clock.now())

    def run(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Run other I/O on a thread of this drive. It has a deadline, and fails if the drive is suspended."""
        return self._run_tracked(self._others, work)

    def _run_status(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Pass the queue, so that a busy drive does not look offline."""
        if len(self._waiting) >= self._threads_count:
            with suppress(RuntimeError):  # no thread can be started
                return self._run_tracked(self._others, work, threads=self._status_thread)
        return self.run(work)

    def _run_tracked(
        self, flow: Flow, work: Callable[[], T], size_bytes: int = 0, threads: Threads | None = None
    ) -> asyncio.Future[T]:
        self._check_open()
        self._schedule_maintenance()
        call = ThreadCall(work, self._on_end if threads is None else self._forget)
        (threads or self._threads).submit(call)
        flow.begin(monotonic())
        self._waiting[call] = flow, size_bytes
        return call.future

    def _on_end(self, call: ThreadCall[Any]) -> None:
        # All flows share one queue, so only the oldest calls can have started.
        if len(self._waiting) > self._threads_count:
            started = {flow for flow, _ in islice(self._waiting.values(), self._threads_count)}
            for flow in {self.reads, self.writes} - started:
                flow.postpone(monotonic())
        self._forget(call)

    def _forget(self, call: ThreadCall[Any]) -> None:
        flow, size_bytes = self._waiting.pop(call)
        flow.end(monotonic(), size_bytes)
        self._intervals.pop(call, None)
        if self._shards.failure and self.on_failure is not None:
            self.on_failure()

    def _schedule_maintenance(self) -> None:
        if self._maintenance_timer is None:
            self._maintenance_timer = asyncio.get_running_loop().call_later(_IDLE_S, self._maintain)

    def _maintain(self) -> None:
        """Close idle shard files, and fail timed-out calls. Reschedules itself while calls are pending or files are open."""
        self._maintenance_timer = None
        self._fail_overdue()
        if self._shards.open_files_count and not (self._is_closed or self._suspension):
            self._threads.submit(ThreadCall(self._shards.close_idle))
        if self._intervals or (self._shards.open_files_count and not self._is_closed):
            self._schedule_maintenance()

    def _fail_overdue(self) -> None:
        waiting = (call for call in self._waiting if not call.future.done())
        self._intervals = {call: self._intervals.get(call, 0) + 1 for call in waiting}
        for call, intervals in self._intervals.items():
            is_read = self._waiting[call][0] is self.reads
            if intervals > (_READ_INTERVALS_MAX if is_read else _OTHER_INTERVALS_MAX):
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
    """Return whether a server holds the lock on a data directory, or keeps its heartbeat."""
    try:
        os.close(_lock(directory, is_shared=True))
    except DriveUnavailable:
        return True
    return is_beating(directory)


def _start_heartbeat(stack: ExitStack, directory: Path, shards: ShardDirectory) -> None:
    try:
        stack.callback(Heartbeat(directory, shards.disable).stop)
    except FileExistsError as error:
        raise DriveUnavailable(_IN_USE, drive=str(directory)) from error
    except OSError as error:
        if error.errno not in NO_ROOM:  # A full drive must open, so that objects can be deleted.
            raise


def _lock(directory: Path, *, is_shared: bool) -> int:
    """Lock a directory's identity file and return the descriptor. Raises `DriveUnavailable`."""
    # Network filesystems need write access for an exclusive lock.
    for access in (os.O_RDONLY, os.O_RDWR):
        fd = machine.open_file(directory / IDENTITY_NAME, access)
        try:
            _flock(fd, is_shared=is_shared)
        except BlockingIOError as error:
            os.close(fd)
            raise DriveUnavailable(_IN_USE, drive=str(directory)) from error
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


def _flock(fd: int, *, is_shared: bool) -> None:
    """Raise `BlockingIOError` if a server has the lock. Wait for a shared lock, which `is_served` holds only for a moment."""
    deadline_s = monotonic() + _PROBE_WAIT_S
    while monotonic() < deadline_s:
        with suppress(BlockingIOError):
            return machine.lock_file(fd, is_shared=is_shared)
        machine.lock_file(fd, is_shared=True)
        machine.unlock_file(fd)
        sleep(0.01)
    raise BlockingIOError
