"""The writer of an unreplicated catalog: the event loop applies batches of commands, and a thread commits them.

    submit -> commands that arrive in the same loop iteration, or during a commit, are queued
    event loop: apply the queue -> thread: COMMIT, with fsync -> event loop: respond to all, apply the next batch

Commands are applied on the event loop because that takes microseconds, while a thread would have to reacquire the GIL many times.
The thread does the work that waits for the drive or may be slow: commits, batches whose pages are not cached (`LoopGuard`),
completing or aborting large uploads, recovery from a full drive, and the checkpoints for which commits pause. Either the event
loop or the thread owns the connection at any time.

Guarantees
    * A single command is committed at once. Commands that arrive during a commit, or under load shortly after it
      (`CommitBatching`), share the next commit and its one fsync. The results of a batch return to the event loop in one call.
    * A commit is neither acknowledged nor visible before it is durable, because SQLite syncs it before readers see it.
    * The queue is bounded in commands and bytes; beyond that it raises `SlowDown`.
    * When SQLite reports a drive error, the outcome is unknown. All waiting and later callers get `DriveUnavailable`, `on_fatal`
      is called once, and the file is not touched again. Only WAL recovery at restart decides the outcome. A full drive is
      different: commands that need space get `StorageFull`, deletes are retried alone, and the store keeps running.
    * The WAL is bounded: it is checkpointed, on a fast drive in the background, and truncated when the writer is idle.
      On network and FUSE filesystems, the writer runs every checkpoint itself (`objstore.sqlite.full_errors`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Final

import apsw
from msgspec import Struct

from objstore.metadata.commit_batching import CommitBatching
from objstore.metadata.commit_signals import signal_commits
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.free_space_check import Reserve
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.metadata.unreplicated.loop_guard import LoopGuard
from objstore.metadata.unreplicated.transaction import Answer, SplitBatchError, Transactor
from objstore.model.errors import DriveUnavailable, ObjstoreError, SlowDown, StorageFull
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.runtime.tasks import supervised_thread
from objstore.sqlite.ballast import BallastFile, open_with_ballast
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.opening import close_writer

__all__ = ["CatalogWriter"]

BATCH_COMMANDS_MAX: Final = 128
"""Maximum number of commands in one transaction. Applying this many blocks the event loop for a few milliseconds."""
BATCH_BYTES_MAX: Final = 8 * MIB
QUEUE_COMMANDS_MAX: Final = 8_192
QUEUE_BYTES_MAX: Final = 64 * MIB
LOOP_PARTS_MAX: Final = 500
"""A command that visits more multipart parts than this is applied on the writer thread, so it does not block the event loop."""
IDLE_S: Final = 0.5


class _Queued(Struct, frozen=True):
    partition: PartitionId
    command: Command
    future: asyncio.Future[CommandResult]
    weight_bytes: int


class CatalogWriter:
    """Owns the only write connection of a catalog file. Use it from one event loop."""

    def __init__(
        self,
        path: Path,
        *,
        on_fatal: Callable[[Exception], None],
        vfs: str | None = None,
        kept_bytes: int = 0,
        reserve_bytes: int | None = 0,
        allows_large_pages: bool = False,
    ) -> None:
        """Open the catalog file.

        `kept_bytes` is the size of the ballast file: disk space that is released if another program fills the drive. Commands
        that add data are rejected when the free space falls below `reserve_bytes`, so that deletes still work.
        """
        self.stats = CatalogStats()
        self._path = path
        self._on_fatal: Callable[[Exception], None] | None = on_fatal
        """None after its first call."""
        self._ballast = BallastFile(path, kept_bytes)
        self._connection = open_with_ballast(
            self._ballast,
            partial(open_catalog_writer, path, vfs=vfs, allows_large_pages=allows_large_pages),
        )
        self._transactor = Transactor(self._connection, self.stats)
        self._queue: deque[_Queued] = deque()
        self._repairs: deque[Callable[[], None]] = deque()
        self._queued_bytes = 0
        self._batching = CommitBatching(self._on_batch_due)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._failure: Exception | None = None
        self._is_closing = False
        self._is_dedicated = False
        self._is_idle = True
        """Whether no transaction or checkpoint is running or scheduled on the write connection."""
        self._idle_since_s = 0.0
        self._is_maintenance_scheduled = False
        free_pages = FreePages(self._connection, path)
        self._wal = WalLimiter(
            self._connection, self.stats, self._ballast, free_pages, overlaps=True
        )
        self._reserve = Reserve(path.parent, reserve_bytes, self._wal)
        self._guard = LoopGuard(self._connection, path.parent)
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._thread = supervised_thread(self._run, f"catalog-writer {path.parent.name}")

    def start(self, *, is_dedicated: bool = False) -> None:
        """Start the writer thread. Results are delivered to the running event loop.

        Pass `is_dedicated=True` if the event loop serves no S3 requests and thus rarely holds the GIL. The writer thread then
        also runs the SQL statements that write the rows, and not only COMMIT.
        """
        self._is_dedicated = is_dedicated
        self._loop = asyncio.get_running_loop()
        self._thread.start()
        self._become_idle()  # schedules maintenance that an earlier process left undone

    async def close(self) -> None:
        """Commit the queued commands, truncate the WAL and close the file."""
        if not self._is_closing:
            self._is_closing = True
            if self._is_idle:
                self._is_idle = False
                self._start_next()
        await asyncio.to_thread(self._thread.join)

    def submit(self, partition: PartitionId, command: Command) -> asyncio.Future[CommandResult]:
        """Queue a catalog command. The returned future gets the command's result or error after its batch is committed."""
        if self._failure is not None or self._is_closing or self._loop is None:
            raise DriveUnavailable("the catalog is out of service", drive=str(self._path.parent))
        weight = command.weight_bytes()
        stats = self.stats
        if stats.queue_depth >= QUEUE_COMMANDS_MAX or self._queued_bytes + weight > QUEUE_BYTES_MAX:
            stats.slow_downs += 1
            raise SlowDown
        if command.needs_space and self._reserve.is_reached(weight):
            raise StorageFull("the catalog's drive has reached its free-space reserve")
        future: asyncio.Future[CommandResult] = self._loop.create_future()
        stats.queue_depth += 1
        self._queued_bytes += weight
        self._queue.append(_Queued(partition, command, future, weight))
        if self._is_idle:
            self._batching.schedule(len(self._queue))
        return future

    async def between_batches(self, change: Callable[[apsw.Connection], None]) -> None:
        """Call the function `change` with the write connection, on the writer thread and outside any transaction.

        This waits without a time limit until `change` has run, so the caller must apply a timeout.
        """
        done = asyncio.Event()

        def work() -> None:
            try:
                change(self._connection)
            finally:
                self._call_loop(done.set)

        self._repairs.append(work)
        self._on_batch_due()
        await done.wait()

    def _on_batch_due(self) -> None:
        if self._is_idle:
            self._is_idle = False
            self._start_next()

    # --- on the event loop

    def _start_next(self) -> None:
        """Start the next function that `between_batches` has queued, or else the next batch of commands, or else become idle."""
        if self._failure is not None:
            self._shut_down(self._failure)
            return
        if self._repairs:
            self._jobs.put(partial(self._checkpoint, self._repairs.popleft()))
            return
        batch = self._take_batch()
        if not batch:
            self._become_idle()
            return
        self._batching.note_started()
        if self._guard.thread_batches or any(
            item.command.parts_visited() > LOOP_PARTS_MAX for item in batch
        ):
            self._jobs.put(partial(self._apply_and_commit, batch))
            return
        try:
            commands = [(item.partition, item.command) for item in batch]
            with self._guard:
                results = self._transactor.apply(commands)
                if not self._is_dedicated:
                    self._transactor.write_rows()
        except Exception as error:  # noqa: BLE001 - handled in the thread, because recovery may wait for the drive
            self._jobs.put(partial(self._recover, batch, error))
        else:
            self._jobs.put(partial(self._commit, batch, results))

    def _take_batch(self) -> list[_Queued]:
        queue = self._queue
        batch: list[_Queued] = []
        weight = 0
        while queue and len(batch) < BATCH_COMMANDS_MAX and weight < BATCH_BYTES_MAX:
            item = queue.popleft()
            batch.append(item)
            weight += item.weight_bytes
        return batch

    def _become_idle(self) -> None:
        if self._is_closing:
            self._jobs.put(None)
            return
        self._is_idle = True
        wait_s = self._wal.wait_s
        if self._loop is None or wait_s is None:
            return
        self._idle_since_s = self._loop.time()
        if not self._is_maintenance_scheduled:
            self._is_maintenance_scheduled = True
            self._loop.call_later(max(wait_s, IDLE_S), self._maintain_if_idle)

    def _maintain_if_idle(self) -> None:
        """Start maintenance if the writer has been idle for `IDLE_S`, and otherwise check again later."""
        self._is_maintenance_scheduled = False
        if not self._is_idle or self._loop is None:
            return
        left_s = self._idle_since_s + IDLE_S - self._loop.time()
        if left_s > 0:
            self._is_maintenance_scheduled = True
            self._loop.call_later(left_s, self._maintain_if_idle)
            return
        self._is_idle = False
        self._jobs.put(partial(self._checkpoint, self._reclaim_space))

    def _deliver(self, batch: Sequence[_Queued], results: Sequence[Answer]) -> None:
        self.stats.queue_depth -= len(batch)
        for item, result in zip(batch, results, strict=True):
            self._queued_bytes -= item.weight_bytes
            future = item.future
            if future.done():
                continue
            if isinstance(result, ObjstoreError):
                future.set_exception(result)
            else:
                future.set_result(result)

    def _finish_batch(self, batch: Sequence[_Queued], results: Sequence[Answer]) -> None:
        """Deliver the results of a batch, then start a checkpoint or the next batch."""
        self._deliver(batch, results)
        signal_commits(batch)
        queued = len(self._queue)
        self._batching.note_committed(len(batch), queued)
        if self._must_checkpoint():
            self._jobs.put(partial(self._checkpoint, partial(self._wal.checkpoint, self._has_work)))
        elif self._failure or self._is_closing or not queued or self._batching.is_due(queued):
            self._start_next()
        else:
            self._become_idle()
            self._batching.schedule(queued)

    def _must_checkpoint(self) -> bool:
        """Return whether commits must pause for a checkpoint. They resume after it, even if a reader has blocked it."""
        try:
            return self._failure is None and self._wal.advance()
        except apsw.Error as error:
            self._failure = error
            return False

    def _shut_down(self, failure: Exception) -> None:
        """Fail all queued commands, stop the thread and call `on_fatal` once."""
        on_fatal = self._on_fatal
        self._on_fatal = None
        unknown = DriveUnavailable("the outcome is unknown", drive=str(self._path.parent))
        queued = list(self._queue)
        self._queue.clear()
        self._deliver(queued, [unknown] * len(queued))
        self._jobs.put(None)
        if on_fatal is not None:
            on_fatal(failure)

    # --- on the writer thread, which owns the connection until it calls back to the event loop

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()
        if self._failure is None:
            self._maintain_wal(self._wal.truncate)
        self._wal.close()
        if self._failure is None:
            close_writer(self._connection)
        self._ballast.close()

    def _commit(self, batch: Sequence[_Queued], results: Sequence[Answer]) -> None:
        try:
            self._transactor.commit()
        except Exception as error:  # noqa: BLE001 - the outcome may be unknown, so no error may be reported as a rejection
            results = self._retry_or_fail(batch, error)
        else:
            self._maintain_wal(self._wal.look_for_free_pages)
        self._call_loop(self._finish_batch, batch, results)

    def _apply_and_commit(self, batch: Sequence[_Queued]) -> None:
        """Apply and commit a batch on the writer thread, because applying it would block the event loop for too long."""
        try:
            self._guard.begin()
            results = self._transactor.apply([(item.partition, item.command) for item in batch])
            self._transactor.write_rows()
            self._guard.end()
        except Exception as error:  # noqa: BLE001 - as above
            self._recover(batch, error)
        else:
            self._commit(batch, results)

    def _recover(self, batch: Sequence[_Queued], error: Exception) -> None:
        self._call_loop(self._finish_batch, batch, self._retry_or_fail(batch, error))

    def _retry_or_fail(self, batch: Sequence[_Queued], error: Exception) -> Sequence[Answer]:
        """Return each command's result after a failed transaction. An error of the drive leads to no retry."""
        try:
            if isinstance(error, SplitBatchError | apsw.InterruptError):
                return self._repeat(batch)
            if isinstance(error, apsw.FullError):
                return self._retry_deletes(batch)
        except Exception as retry_error:  # noqa: BLE001 - as above
            error = retry_error
        return self._fail(batch, error)

    def _repeat(self, batch: Sequence[_Queued]) -> Sequence[Answer]:
        self._transactor.abandon()
        try:
            return self._transactor.run([(item.partition, item.command) for item in batch])
        except apsw.FullError:
            return self._retry_deletes(batch)

    def _retry_deletes(self, batch: Sequence[_Queued]) -> Sequence[Answer]:
        """Roll back a batch that failed on a full drive. Retry its deletes, and fail its other commands with `StorageFull`."""
        self._transactor.abandon()
        freed = self._commit_deletes([item for item in batch if item.command.frees_space])
        full = StorageFull("the catalog's drive is full")
        return [freed.get(item.command.op_id, full) for item in batch]

    def _commit_deletes(self, batch: Sequence[_Queued]) -> dict[bytes, Answer]:
        """Commit deletes on a full drive. Retry as long as a WAL checkpoint or shrinking the ballast file frees space.

        Return the results by operation ID, or an empty dictionary if the drive stays too full.
        """
        if not batch:
            return {}
        self._wal.truncate()
        while True:
            try:
                results = self._transactor.run([(item.partition, item.command) for item in batch])
            except apsw.FullError:
                self._transactor.abandon()
                if not self._wal.free_space():
                    return {}
            else:
                op_ids = (item.command.op_id for item in batch)
                return dict(zip(op_ids, results, strict=True))

    def _fail(self, batch: Sequence[_Queued], error: Exception) -> Sequence[Answer]:
        self._failure = error
        drive = str(self._path.parent)
        return [DriveUnavailable("the outcome is unknown", drive=drive) for _ in batch]

    def _checkpoint(self, work: Callable[[], None]) -> None:
        self._maintain_wal(work)
        self._call_loop(self._start_next)

    def _reclaim_space(self) -> None:
        self._wal.maintain(self._has_work, truncates=True)

    def _has_work(self) -> bool:
        return bool(self._queue) or self._is_closing

    def _call_loop(self, callback: Callable[..., None], *arguments: object) -> None:
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(callback, *arguments)

    def _maintain_wal(self, work: Callable[[], None]) -> None:
        """Run WAL maintenance. A drive error takes the writer out of service, as after a failed commit."""
        try:
            work()
        except apsw.Error as error:
            self._failure = error
