"""The writer of an unreplicated catalog: the event loop applies batches of commands, and a thread commits them.

    submit -> commands that arrive in the same loop iteration, or during a commit, are queued
    event loop: apply the queue -> thread: COMMIT, with fsync -> event loop: respond to all, apply the next batch

Applying takes microseconds, and a thread would have to reacquire the GIL from a busy event loop many times to do it. The thread
does the work that waits for the drive or may be slow: commits, the end of large uploads, a full drive and the end of a
checkpoint. Either the event loop or the thread owns the connection at any time.

Guarantees
    * A single command is committed at once. Commands that arrive during a commit, or under load shortly after it
      (`CommitBatching`), share the next commit and its one fsync. The results of a batch return to the event loop in one call.
    * A commit is neither acknowledged nor visible before it is durable, because SQLite syncs it before readers see it.
    * The queue is bounded in commands and bytes; beyond that it raises `SlowDown` (trap T17).
    * When SQLite reports a drive error, the outcome is unknown. All waiting and later callers get `DriveUnavailable`, `on_fatal`
      is called once, and the file is not touched again. Only WAL recovery at restart decides the outcome. A full drive is
      different: commands that need space get `StorageFull`, deletes are retried alone, and the store keeps running.
    * The WAL is bounded: it is checkpointed in the background (`Checkpointer`) and truncated when the writer is idle.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Final, cast

import apsw
from msgspec import Struct

from objstore.metadata.batching import CommitBatching
from objstore.metadata.commit_signals import signal_commits
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.reserve import Reserve
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.metadata.state_machine.commands import (
    FREEING,
    GROWING,
    AbortUpload,
    Command,
    CommandResult,
    CompleteUpload,
    weight_of,
)
from objstore.metadata.unreplicated.checkpointer import Checkpointer
from objstore.metadata.unreplicated.transaction import Answer, MixedError, Transactor
from objstore.model.errors import DriveUnavailable, ObjstoreError, SlowDown, StorageFull
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BallastFile, open_with
from objstore.sqlite.free_pages import FreePages

__all__ = ["CatalogWriter"]

BATCH_COMMANDS_MAX: Final = 128
"""Applied in one go: some milliseconds in which the event loop answers nobody else."""
BATCH_BYTES_MAX: Final = 8 * MIB
QUEUE_COMMANDS_MAX: Final = 8_192
QUEUE_BYTES_MAX: Final = 64 * MIB
LOOP_PARTS_MAX: Final = 500
"""Parts that an upload may have whose end the event loop applies itself: some milliseconds."""
IDLE_S: Final = 0.5


def _takes_long(command: Command) -> bool:
    """Tell whether applying a command may take many milliseconds: one look at each part of an upload."""
    kind = type(command)
    return kind is AbortUpload or (
        kind is CompleteUpload and len(cast("CompleteUpload", command).parts) > LOOP_PARTS_MAX
    )


class _Waiting(Struct, frozen=True):
    partition: PartitionId
    command: Command
    future: asyncio.Future[CommandResult]
    weight_bytes: int


class CatalogWriter:
    """Owns the only writing connection of a catalogue file. Use from one event loop."""

    def __init__(
        self,
        path: Path,
        *,
        on_fatal: Callable[[Exception], None],
        vfs: str | None = None,
        kept_bytes: int = 0,
        reserve_bytes: int | None = 0,
    ) -> None:
        """Open the file. Of its drive `kept_bytes` are for when somebody else fills it, `reserve_bytes` for deletes."""
        self.stats = CatalogStats()
        self._path = path
        self._on_fatal = on_fatal
        self._ballast = BallastFile(path, kept_bytes)
        self._connection = open_with(self._ballast, lambda: open_catalog_writer(path, vfs=vfs))
        self._transactor = Transactor(self._connection, self.stats)
        self._waiting: deque[_Waiting] = deque()
        self._repairs: deque[Callable[[], None]] = deque()
        self._queued_bytes = 0
        self._batching = CommitBatching(self._on_batch_due)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._failure: Exception | None = None
        self._is_closing = False
        self._is_dedicated = False
        self._is_free = True
        """Whether neither the event loop nor the thread works on the file, or is about to."""
        self._rested_s = 0.0
        self._is_tidying_planned = False
        free_pages = FreePages(self._connection, path)
        self._wal = WalLimiter(self._connection, self.stats, self._ballast, free_pages)
        self._reserve = Reserve(path.parent, reserve_bytes, self._wal)
        self._checkpointer = Checkpointer(path, self._wal, self.stats, on_failure=self._on_failure)
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._thread = threading.Thread(
            target=self._run, name=f"catalog-writer {path.parent.name}", daemon=True
        )

    def start(self, *, is_dedicated: bool = False) -> None:
        """Begin to write; answers go to the running event loop.

        A dedicated event loop serves no S3 requests. It rarely holds the GIL, so the thread also writes the rows of a batch.
        """
        self._is_dedicated = is_dedicated
        self._loop = asyncio.get_running_loop()
        self._thread.start()
        self._rest()  # what an earlier process left to be done

    async def close(self) -> None:
        """Commit what waits, truncate the WAL and close the file."""
        if not self._is_closing:
            self._is_closing = True
            if self._is_free:
                self._is_free = False
                self._go_on()
        await asyncio.to_thread(self._thread.join)

    def submit(self, partition: PartitionId, command: Command) -> asyncio.Future[CommandResult]:
        """Queue a command; the future has its result, or the error that refuses it, once that is durable."""
        if self._failure is not None or self._is_closing or self._loop is None:
            raise DriveUnavailable("the catalog is out of service", drive=str(self._path.parent))
        weight = weight_of(command)
        stats = self.stats
        if stats.queue_depth >= QUEUE_COMMANDS_MAX or self._queued_bytes + weight > QUEUE_BYTES_MAX:
            stats.slow_downs += 1
            raise SlowDown
        if isinstance(command, GROWING) and self._reserve.is_reached(weight):
            raise StorageFull("the catalog's drive has reached its free-space reserve")
        future: asyncio.Future[CommandResult] = self._loop.create_future()
        stats.queue_depth += 1
        self._queued_bytes += weight
        self._waiting.append(_Waiting(partition, command, future, weight))
        if self._is_free:
            self._batching.schedule(len(self._waiting))
        return future

    async def between_batches(self, change: Callable[[apsw.Connection], None]) -> None:
        """Call `change` with the connection, on the writer's thread and outside any transaction. The caller sets a timeout."""
        done = asyncio.Event()

        def work() -> None:
            try:
                change(self._connection)
            finally:
                self._call(done.set)

        self._repairs.append(work)
        self._on_batch_due()
        await done.wait()

    def _on_batch_due(self) -> None:
        if self._is_free:
            self._is_free = False
            self._go_on()

    # --- event loop: the file is ours

    def _go_on(self) -> None:
        """Apply and commit what waits, or hand it over to be committed, or let the file rest."""
        if self._failure is not None:
            self._give_up(self._failure)
            return
        if self._repairs:
            self._jobs.put(partial(self._checkpoint, self._repairs.popleft()))
            return
        batch = self._take()
        if not batch:
            self._rest()
            return
        self._batching.note_started()
        if any(_takes_long(item.command) for item in batch):
            self._jobs.put(partial(self._carry_out, batch))
            return
        try:
            commands = [(item.partition, item.command) for item in batch]
            answers = self._transactor.apply(commands)
            if not self._is_dedicated:
                self._transactor.write_rows()
        except Exception as error:  # noqa: BLE001 - judged in the thread, which may wait for the drive
            self._jobs.put(partial(self._settle, batch, error))
        else:
            self._jobs.put(partial(self._commit, batch, answers))

    def _take(self) -> list[_Waiting]:
        """Return what waits, within the bounds of a batch."""
        waiting = self._waiting
        batch: list[_Waiting] = []
        weight = 0
        while waiting and len(batch) < BATCH_COMMANDS_MAX and weight < BATCH_BYTES_MAX:
            item = waiting.popleft()
            batch.append(item)
            weight += item.weight_bytes
        return batch

    def _rest(self) -> None:
        if self._is_closing:
            self._jobs.put(None)
            return
        self._is_free = True
        wait_s = self._wal.wait_s
        if self._loop is None or wait_s is None:
            return
        self._rested_s = self._loop.time()
        if not self._is_tidying_planned:
            self._is_tidying_planned = True
            self._loop.call_later(max(wait_s, IDLE_S), self._tidy)

    def _tidy(self) -> None:
        """Use the moment if nothing was written for a while; else look again later."""
        self._is_tidying_planned = False
        if not self._is_free or self._loop is None:
            return
        left_s = self._rested_s + IDLE_S - self._loop.time()
        if left_s > 0:
            self._is_tidying_planned = True
            self._loop.call_later(left_s, self._tidy)
            return
        self._is_free = False
        self._jobs.put(partial(self._checkpoint, self._give_back_room))

    def _deliver(self, batch: Sequence[_Waiting], answers: Sequence[Answer]) -> None:
        self.stats.queue_depth -= len(batch)
        for waiting, answer in zip(batch, answers, strict=True):
            self._queued_bytes -= waiting.weight_bytes
            future = waiting.future
            if future.done():
                continue
            if isinstance(answer, ObjstoreError):
                self.stats.refused += 1
                future.set_exception(answer)
            else:
                future.set_result(answer)

    def _hand_back(self, batch: Sequence[_Waiting], answers: Sequence[Answer]) -> None:
        """Answer a batch and go on with the next one."""
        self._deliver(batch, answers)
        signal_commits(batch)
        queued = len(self._waiting)
        self._batching.note_committed(len(batch), queued)
        if self._failure is None and self._checkpointer.tend():
            self._jobs.put(partial(self._checkpoint, self._checkpoint_if_due))
        elif self._failure or self._is_closing or not queued or self._batching.is_due(queued):
            self._go_on()
        else:
            self._rest()
            self._batching.schedule(queued)

    def _begin_anew(self) -> None:
        """Go on after a checkpoint that everybody waited for, whatever came of it: a reader may be in the way for long."""
        self._checkpointer.start_over()
        self._go_on()

    def _on_failure(self, error: Exception) -> None:
        """Hear of a drive that failed beside the writer: who has the file now, or is next, gives up."""
        self._failure = error
        if self._is_free:
            self._is_free = False
            self._give_up(error)

    def _give_up(self, failure: Exception) -> None:
        """Answer everybody who still waits, once, and tell the owner."""
        on_fatal, self._on_fatal = self._on_fatal, _ignore
        unknown = DriveUnavailable("the outcome is unknown", drive=str(self._path.parent))
        waiting = list(self._waiting)
        self._waiting.clear()
        self._deliver(waiting, [unknown] * len(waiting))
        self._jobs.put(None)
        on_fatal(failure)

    # --- writer thread: the file is ours until it is handed back

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()
        self._checkpointer.close()
        if self._failure is None:
            self._tend_wal(self._wal.truncate)
            self._connection.close()
        self._ballast.close()

    def _commit(self, batch: Sequence[_Waiting], answers: Sequence[Answer]) -> None:
        try:
            self._transactor.commit()
        except Exception as error:  # noqa: BLE001 - whatever it is, nobody may be answered "no"
            answers = self._settled(batch, error)
        self._call(self._hand_back, batch, answers)

    def _carry_out(self, batch: Sequence[_Waiting]) -> None:
        """Apply and commit a batch here, because the event loop would answer nobody meanwhile."""
        try:
            answers: Sequence[Answer] = self._transactor.run(
                [(item.partition, item.command) for item in batch]
            )
        except Exception as error:  # noqa: BLE001 - as above
            answers = self._settled(batch, error)
        self._call(self._hand_back, batch, answers)

    def _settle(self, batch: Sequence[_Waiting], error: Exception) -> None:
        self._call(self._hand_back, batch, self._settled(batch, error))

    def _settled(self, batch: Sequence[_Waiting], error: Exception) -> Sequence[Answer]:
        """Return the answers to a batch that could not be applied or committed as a whole."""
        try:
            if isinstance(error, MixedError):
                return self._transactor.run([(item.partition, item.command) for item in batch])
            if isinstance(error, apsw.FullError):
                return self._after_full(batch)
        except Exception as another:  # noqa: BLE001 - as above
            error = another
        return self._fail(batch, error)

    def _after_full(self, batch: Sequence[_Waiting]) -> Sequence[Answer]:
        """Nothing of the batch is in the file. Try again with what makes room; the rest has to come back."""
        self._transactor.abandon()
        freed = self._free([item for item in batch if isinstance(item.command, FREEING)])
        full = StorageFull("the catalog's drive is full")
        return [freed.get(item.command.op_id, full) for item in batch]

    def _free(self, batch: Sequence[_Waiting]) -> dict[bytes, Answer]:
        """Carry out deletes with the room that is found for them; none of them if even that is too little."""
        if not batch:
            return {}
        self._checkpointer.wait()
        self._wal.truncate()
        while True:
            try:
                answers = self._transactor.run([(item.partition, item.command) for item in batch])
            except apsw.FullError:
                self._transactor.abandon()
                if not self._wal.make_room():
                    return {}
            else:
                op_ids = (item.command.op_id for item in batch)
                return dict(zip(op_ids, answers, strict=True))

    def _fail(self, batch: Sequence[_Waiting], error: Exception) -> Sequence[Answer]:
        self._failure = error
        drive = str(self._path.parent)
        return [DriveUnavailable("the outcome is unknown", drive=drive) for _ in batch]

    def _checkpoint(self, work: Callable[[], None]) -> None:
        self._checkpointer.wait()
        self._tend_wal(work)
        self._call(self._begin_anew)

    def _checkpoint_if_due(self) -> None:
        self._wal.checkpoint_if_due(self._is_wanted)

    def _give_back_room(self) -> None:
        self._wal.truncate()
        self._wal.tidy(self._is_wanted)

    def _is_wanted(self) -> bool:
        """Tell whether somebody waits for the file."""
        return bool(self._waiting) or self._is_closing

    def _call(self, callback: Callable[..., None], *arguments: object) -> None:
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(callback, *arguments)

    def _tend_wal(self, work: Callable[[], None]) -> None:
        """Checkpoint; a drive that fails meanwhile is out of service as after a failed commit."""
        try:
            work()
        except apsw.Error as error:
            self._failure = error


def _ignore(_failure: Exception) -> None:
    """Stand in for `on_fatal` after its one call."""
