"""The replica store: one drive's catalog file, with its event queue, writer thread, `ReplicaMachine` and reader.

Any thread can queue events. The writer thread processes them in rounds of one COMMIT each. It sends the resulting messages to the
queues of other stores, and the command results to the event loop.

Guarantees
    * A command is acknowledged only after it is durable on a majority and applied here.
    * The queue is bounded in commands and bytes. Beyond that, `submit` raises `SlowDown`.
    * After a drive error the file is not touched again, all waiting callers get `DriveUnavailable` (outcome unknown), and
      `on_failure` is called once. A full drive is not such an error: the round waits and is retried, and meanwhile the store
      serves no requests (`is_full`).
    * `abandon` takes the store out of service immediately, even while its thread hangs in drive I/O.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Mapping, Sequence
from itertools import count
from math import inf
from pathlib import Path
from queue import Empty
from time import monotonic, perf_counter, sleep
from typing import Final, TypeVar

import apsw

from objstore.consensus import Epoch, Membership, Message, PartitionLog, ReplicaId, ReplicaImage
from objstore.consensus.log_positions import LogPosition
from objstore.metadata.replicas.events import (
    Bootstrap,
    Event,
    Force,
    ImageRead,
    ImageRoundSent,
    InspectLogs,
    Proposal,
    Report,
    SentOnce,
)
from objstore.metadata.replicas.log import LogEnd, log_ends
from objstore.metadata.replicas.transfer.image_sender import ImageSender
from objstore.metadata.replicas.transfer.transport import LocalTransport
from objstore.metadata.replicas.writer.machine import ReplicaMachine
from objstore.metadata.replicas.writer.prefetch import Prefetcher
from objstore.metadata.replicas.writer.queues import EventQueue, PendingCommands
from objstore.metadata.sqlite.applier import Answer
from objstore.metadata.sqlite.file import identity_of, open_catalog_writer
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.row_changes import RowChanges
from objstore.metadata.sqlite.shared_reader import SharedReader
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.instant import Clock, Instant
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.operating_system.hung_directories import await_server, hangs
from objstore.runtime.tasks import wait_for_event
from objstore.sqlite.ballast import BallastFile, open_with_ballast
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.io_progress import ThreadProgress
from objstore.sqlite.opening import close_writer

__all__ = ["ReplicaStore"]

T = TypeVar("T")

IDLE_S: Final = 0.02
"""How long the writer thread must be idle before it does deferred work, if reads are waiting for that (`has_readers`).

Leaders then send their commit index, and followers apply the committed log entries that they have collected.
"""
UNREAD_IDLE_S: Final = 0.2
"""The same without reads. Deferred work after every write would double the messages and transactions of a moderate load."""
FULL_RETRY_S: Final = 0.5
FULL_WAIT_S: Final = 5.0
"""After a drive has been full for this long, no caller waits for the writer thread."""
CLEANUP_S: Final = 0.1
"""How often a writer thread that is never idle does one step of cleanup."""
COPY_WAL_BYTES: Final = 64 * MIB
"""The size of the WAL from which image transfers wait for each other between their rounds, so that it can be reset."""
_NUMBERS: Final = count(1)


class ReplicaStore:
    """Owns the only write connection to a catalog file that holds partition replicas. Submit commands from one event loop."""

    def __init__(  # noqa: PLR0913 - the file, its identity and its callbacks
        self,
        path: Path,
        replica: ReplicaId,
        transport: LocalTransport,
        *,
        on_report: Callable[[ReplicaStore, Sequence[Report]], None],
        on_failure: Callable[[ReplicaStore, Exception], None],
        vfs: str | None = None,
        kept_bytes: int = 0,
        permit: PackingPermit | None = None,
        allows_large_pages: bool = False,
    ) -> None:
        """Open the catalog file, and reserve `kept_bytes` of drive space for it in a ballast file. Raises `apsw.Error`."""
        self.path = path
        self.replica = replica
        self.number = next(_NUMBERS)
        """Identifies the open file to worker processes. It is never reused."""
        self.stats = CatalogStats()
        self.full_since: float | None = None
        """The monotonic time at which writes began to fail because the drive is full. None while they succeed."""
        self.at_reserve: frozenset[PartitionId] = frozenset()
        """The partitions that accept no new data, because a quorum would need a drive that has only its reserve space left."""
        self.stuck: frozenset[PartitionId] = frozenset()
        """The partitions that reject all commands, even deletes, because full drives prevent a quorum or a leader assignment."""
        self.busy_since: float | None = None
        """The monotonic start time of the drive operation in flight. None while the writer is idle."""
        self._transport = transport
        self._on_report = on_report
        self._on_failure = on_failure
        self._ballast = BallastFile(path, kept_bytes)
        self._connection = open_with_ballast(
            self._ballast,
            lambda: open_catalog_writer(path, vfs=vfs, allows_large_pages=allows_large_pages),
        )
        self.identity = identity_of(path)
        """The device and inode numbers of the catalog's files when they were opened, to detect their deletion or replacement."""
        self._wal = WalLimiter(
            self._connection, self.stats, self._ballast, FreePages(self._connection, path)
        )
        self._machine = ReplicaMachine(self._connection, replica, self, permit)
        self._prefetcher = Prefetcher(self._connection, self._machine.backlog)
        self.promises = self._machine.promises
        """For each partition, the latest vote (epoch, leader) that this store's replica has cast. Any thread may read this."""
        self.settled = self._machine.settled
        self.log_ends = log_ends(self._connection)
        """The last log position and the membership of each partition at the time when the catalog file was opened."""
        self.reader = SharedReader(path)
        self.copies = ImageSender(
            self, transport, RowChanges(self._connection), self._machine.history.image_indexes
        )
        self._queue = EventQueue()
        self._deferred: list[Event] = []
        """The events that were set aside while the drive was full. The writer thread processes them before the queued events."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._failure: Exception | None = None
        self._is_closing = False
        self._cleanup_at = 0.0
        """The earliest time to retry a cleanup (deleting old log entries and replica image rows) that failed on a full drive."""
        self._cleaned_at = 0.0
        self._outgoing: dict[ReplicaId, list[tuple[PartitionId, Message]]] = {}
        self._results: list[tuple[object, Answer]] = []
        self._reports: list[Report] = []
        self._thread = threading.Thread(
            target=self._run, name=f"replicas {path.parent.name}", daemon=True
        )
        self._progress = ThreadProgress(self._thread)
        self._commands = PendingCommands(replica, self.stats, self._queue, self._progress)

    @property
    def writer(self) -> ReplicaStore:
        """The object that accepts commands for this catalog file, as the `Store` interface requires. Here it is `self`."""
        return self

    def stamp_by(self, clock: Clock | None) -> None:
        """Set the clock with which leaders timestamp log entries. A cluster needs one, because its nodes' clocks differ."""
        self._machine.clock = clock

    def retain_for(self, replicas: frozenset[ReplicaId], *, is_drive_low: bool) -> None:
        """Set the offline replicas for which this store retains log entries, so that they can catch up when they return.

        If fewer entries may be retained now, wake the writer thread so that it deletes the others.
        """
        history = self._machine.history
        is_over = not history.retained_for <= replicas or is_drive_low > history.is_drive_low
        history.retained_for, history.is_drive_low = replicas, is_drive_low
        if is_over:
            self.post(InspectLogs(lambda _logs: None))

    def note_read(self) -> None:
        """Record that a leader in this store has served a read, which a settled replica could have served more cheaply."""
        self._machine.read_at = _now()

    def stalled_s(self, now: float) -> float:
        """Return how long the writer's I/O has made no progress. Poll this on the event loop."""
        return self._progress.stalled_s(self.busy_since, now)

    def staged_digest(self, partition: PartitionId) -> bytes:
        return self._machine.installer.digest(partition)

    @property
    def is_drive_low(self) -> bool:
        return self._machine.history.is_drive_low

    @property
    def growth_bytes(self) -> int:
        return self._wal.growth_bytes

    @property
    def queued(self) -> int:
        return self._queue.qsize()

    @property
    def failure(self) -> Exception | None:
        """The error that took this replica store out of service, or None."""
        return self._failure

    @property
    def is_full(self) -> bool:
        """Whether writes are failing because the drive is full."""
        return self.full_since is not None

    @property
    def is_usable(self) -> bool:
        """Whether this replica store can lead partitions: it has not failed, its drive is not full, and it is not closing."""
        return self._failure is None and not self.is_full and not self._is_closing

    @property
    def is_over(self) -> bool:
        """Whether the writer thread has exited, so that the catalog file can be opened again."""
        return not self._thread.is_alive()

    # --- event loop

    def start(self) -> None:
        """Start the writer thread. It delivers command results to the event loop that calls this method."""
        self._loop = asyncio.get_running_loop()
        self._transport.join(self.replica, self)
        self._thread.start()

    async def close(self) -> None:
        """Process queued events, truncate the WAL and close the catalog file. Waits up to 5 seconds for the writer thread."""
        self._is_closing = True
        self._transport.leave(self.replica)
        self._queue.release()
        self._commands.queue_batch()
        self._queue.put(None)
        if hangs(self.path):
            return
        if self._thread.is_alive():
            await asyncio.to_thread(self._thread.join, 5.0)
        self.copies.close()
        self.reader.close()

    def discard(self) -> None:
        """Close a store that was never started."""
        self.reader.close()
        self._close_file()

    def abandon(self, cause: Exception) -> None:
        """Take this replica store out of service immediately, because its drive is missing or cannot be trusted."""
        if self._failure is None:
            self._failure = cause
        self._transport.leave(self.replica)
        self._queue.put(None)
        self.copies.close()
        self.reader.close()
        self.fail_waiting()

    def submit(self, partition: PartitionId, command: Command) -> asyncio.Future[CommandResult]:
        """Queue a command. The future gets its result or error when the command is committed and applied on this replica."""
        if partition in self.stuck:
            raise StorageFull("the catalog's drives are full")
        if not self.is_usable or self._loop is None:
            raise DriveUnavailable("the catalog is out of service", drive=self.replica)
        if partition in self.at_reserve and command.needs_space:
            raise StorageFull("the catalog's drives have reached their free-space reserve")
        return self._commands.add(partition, command, self._loop)

    async def bootstrap(self, memberships: dict[PartitionId, Membership]) -> None:
        """Create the initial replicas of partitions with these memberships, and wait until they are durable."""
        done = asyncio.Event()
        loop = asyncio.get_running_loop()
        await self._await_writer(done, Bootstrap(memberships, lambda: _wake(loop, done)))
        created = {partition: LogEnd(0, 0, members) for partition, members in memberships.items()}
        self.log_ends = created | self.log_ends

    async def force(self, epochs: Mapping[PartitionId, Epoch]) -> None:
        """For disaster recovery, durably make this replica the only voter of each partition in `epochs`, at the given new epoch.

        Raises `DriveUnavailable` or `StorageFull` if that fails for any partition.
        """

        def ends(logs: Mapping[PartitionId, PartitionLog]) -> dict[PartitionId, LogEnd]:
            return {
                partition: LogEnd(log.last_epoch, log.last_index, log.membership)
                for partition, log in logs.items()
                if partition in epochs and log.last_epoch >= epochs[partition]
            }

        self._require_writer()
        for partition, epoch in epochs.items():
            self.post(Force(partition, epoch))
        await self.bootstrap({})  # Returns after a synced commit that covers all earlier events.
        forced = await self.inspect_logs(ends)
        self.log_ends |= forced
        if len(forced) < len(epochs):
            raise DriveUnavailable("a replica could not be made the only voter", drive=self.replica)

    async def inspect_logs(self, inspect: Callable[[Mapping[PartitionId, PartitionLog]], T]) -> T:
        """On the writer thread, call `inspect` with the partition logs, and return its result."""
        done = asyncio.Event()
        loop = asyncio.get_running_loop()
        found: list[T] = []

        def run_inspection(logs: Mapping[PartitionId, PartitionLog]) -> None:
            found.append(inspect(logs))
            _wake(loop, done)

        await self._await_writer(done, InspectLogs(run_inspection))
        return found[0]

    async def position(self, partition: PartitionId) -> LogPosition | None:
        """Return where a replica's log ends. That is still known after the store has failed and its writer has exited."""
        if self.is_over:
            return self._machine.position(partition, is_running=False)
        return await self.inspect_logs(lambda _: self._machine.position(partition, is_running=True))

    async def between_rounds(self, change: Callable[[apsw.Connection], T]) -> T:
        """Call `change` with the write connection, on the writer thread between transactions."""
        return await self.inspect_logs(lambda _logs: change(self._connection))

    async def _await_writer(self, done: asyncio.Event, event: Event) -> None:
        """Post an event and wait until it sets `done`. After `StorageFull`, the event may still be processed later."""
        self._require_writer()
        self.post(event)
        while not done.is_set():
            self._require_writer()
            await wait_for_event(done, FULL_RETRY_S)

    def _require_writer(self) -> None:
        if self._failure is not None or self._is_closing:
            raise DriveUnavailable("the catalog is out of service", drive=self.replica)
        if monotonic() - (self.full_since or inf) > FULL_WAIT_S:
            raise StorageFull("the drive of a catalog replica is full", drive=self.replica)

    def post(self, event: Event) -> None:
        self._queue.release()
        self._queue.put(event)

    def hold(self, event: Event) -> None:
        self._queue.held.append(event)

    def release(self) -> None:
        self._queue.release()

    def fail_waiting(self, *, since: float = inf) -> None:
        self._commands.fail_waiting(since=since)

    def _deliver(self, results: Sequence[tuple[object, Answer]], reports: Sequence[Report]) -> None:
        self._commands.deliver(results)
        if reports:
            self._on_report(self, reports)
        if self._failure is not None or self.is_full:
            self.fail_waiting()

    def _report_failure(self, failure: Exception) -> None:
        self.fail_waiting()
        self._on_failure(self, failure)

    # --- Outlet, called on the writer thread

    def send(self, partition: PartitionId, message: Message) -> None:
        """Buffer a consensus message. The messages of one transaction are sent to each target replica as one batch."""
        self._outgoing.setdefault(message.target, []).append((partition, message))

    def first_followers(
        self, partition: PartitionId, voters: Sequence[ReplicaId]
    ) -> Sequence[ReplicaId]:
        return self._transport.first_followers(self.replica, partition, voters)

    def answer(self, ticket: object, answer: Answer) -> None:
        self._results.append((ticket, answer))

    def report(self, report: Report) -> None:
        self._reports.append(report)

    def copy(self, partition: PartitionId, target: ReplicaId) -> None:
        self.copies.request(partition, target)

    # --- ImageSource, called on the writer thread

    def log_of(self, partition: PartitionId) -> PartitionLog | None:
        return self._machine.log_of(partition)

    def image_point(self, partition: PartitionId) -> ReplicaImage | None:
        self._machine.backlog.catch_up(partition)
        self._work(_now())
        return self._machine.image_point(partition)

    def cancel_image(self, partition: PartitionId, target: ReplicaId) -> None:
        self._machine.take(ImageRead(partition, target, None), _now())

    def shrink_wal(self, *, can_reset: bool) -> bool:
        is_large = self.stats.wal_bytes > COPY_WAL_BYTES
        if is_large and can_reset:
            self._wal.restart()
        return is_large

    # --- writer thread

    def _run(self) -> None:
        try:
            self._run_rounds()
        except Exception as error:  # noqa: BLE001 - after any error, callers must learn that the outcome is unknown
            self._transport.leave(self.replica)
            if self._failure is None:
                self._failure = error
            self._call_loop(self._report_failure, error)
        finally:
            self._close_file()

    def _close_file(self) -> None:
        """Close the catalog file without SQLite's final checkpoint. After a failure, the next open then recovers from the WAL."""
        self.busy_since = None
        await_server(self.path.parent)
        with contextlib.suppress(apsw.Error):
            self._wal.close()
            self.copies.close_readers()
            close_writer(self._connection)
        self._ballast.close()

    def _run_rounds(self) -> None:
        machine = self._machine
        while self._failure is None:
            events = self._next_batch()
            if events is None:
                self._apply_backlog()
                self._wal.truncate()
                return
            now = _now()
            self.busy_since = monotonic()
            for event in events:
                if isinstance(event, ImageRead | ImageRoundSent):
                    self.copies.round_ended(event)
                if not isinstance(event, ImageRoundSent):
                    machine.take(event, now)
            machine.handle_timers(now)
            self._work(now)
            if self._prefetcher.is_due:
                self._prefetcher.advance(self._has_events)
                self._work(_now())
            if self.busy_since > self._cleaned_at + CLEANUP_S:
                self._clean_up()
            self.copies.advance()
            self._wal.checkpoint_if_due(self._has_events)
            machine.backlog.pace.write_s = self._wal.page_s
            self.busy_since = None
            if (pause_s := self.copies.pause_s) and any(type(e) is Proposal for e in events):
                sleep(pause_s)

    def _apply_backlog(self) -> None:
        """Apply all committed log entries before closing, to speed up the next start. Give up if the drive is full."""
        with contextlib.suppress(apsw.FullError):
            while self._machine.is_behind:
                self._machine.backlog.catch_up()
                self._machine.work(_now())

    def _work(self, now: Instant) -> None:
        more = True
        while more and self._failure is None:
            started = perf_counter()
            try:
                self._machine.prepare(now)
                self._flush_messages()
                more = self._machine.work(now)
            except apsw.FullError:
                self._wait_for_space()
                continue
            self.full_since = None
            if more:
                seconds = perf_counter() - started
                self.stats.count_batch(len(self._results), commit_s=seconds)
            self._flush()

    def _wait_for_space(self) -> None:
        """Try to free space on a full drive. If that fails, wait `FULL_RETRY_S`, and reject commands meanwhile.

        Events that are never resent (`SentOnce`) are kept until there is space. Other events are dropped, because their senders
        retry or time out.
        """
        if self._wal.free_space():
            return
        self.full_since = self.full_since or monotonic()
        self._flush()
        self._call_loop(self._deliver, [], [])
        self.busy_since = None
        until = monotonic() + FULL_RETRY_S
        while (left := until - monotonic()) > 0 and self._failure is None:
            try:
                event = self._queue.get(timeout=left)
            except Empty:
                break
            if event is None:
                self._queue.put(None)
                self._failure = DriveUnavailable("closed while the drive was full")
            elif isinstance(event, Proposal):
                self.answer(event.ticket, DriveUnavailable("the drive is full", drive=self.replica))
            elif isinstance(event, SentOnce):
                self._deferred.append(event)
        self._flush()
        self.busy_since = monotonic()

    def _flush(self) -> None:
        self._flush_messages()
        if self._results or self._reports:
            results, self._results = self._results, []
            reports, self._reports = self._reports, []
            self._call_loop(self._deliver, results, reports)

    def _flush_messages(self) -> None:
        outgoing, self._outgoing = self._outgoing, {}
        for target, messages in outgoing.items():
            self._transport.send(target, messages)

    def _call_loop(self, function: Callable[..., None], *arguments: object) -> None:
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(function, *arguments)

    def _next_batch(self) -> list[Event] | None:
        """Wait for an event, and return it with the other queued events, up to the batch size limits. Return None on shutdown."""
        events = self._deferred or self._wait()
        self._deferred = []
        if events is not None:
            self._queue.fill_batch(events)
        return events

    def _wait(self) -> list[Event] | None:
        """Wait for the next event, and run maintenance while idle.

        Return an empty list if a timer or prefetching is due, or None on shutdown.
        """
        machine, idle_since = self._machine, monotonic()
        while True:
            deadline = machine.next_deadline()
            timeout = None if deadline is None else max(0.0, (deadline - _now()) / 1000)
            if self._is_cleanup_due or self._prefetcher.is_due:
                timeout = 0.0
            elif machine.has_idle_work:
                pause_s = IDLE_S if machine.has_readers(_now()) else UNREAD_IDLE_S
                left_s = max(0.0, idle_since + pause_s - monotonic())
                timeout = left_s if timeout is None else min(timeout, left_s)
            elif (idle_s := self._wal.wait_s) is not None:
                timeout = idle_s if timeout is None else min(timeout, idle_s)
            try:
                event = (
                    self._queue.get(timeout=timeout) if timeout != 0.0 else self._queue.get_nowait()
                )
            except Empty:
                if self._prefetcher.is_due or (deadline is not None and _now() >= deadline):
                    return []
                self._run_maintenance(monotonic() - idle_since)
                continue
            return None if event is None else [event]

    def _has_events(self) -> bool:
        """Return whether events are queued for the writer thread. WAL maintenance stops early if there are any."""
        return not self._queue.empty()

    @property
    def _is_cleanup_due(self) -> bool:
        return monotonic() >= self._cleanup_at and self._machine.has_cleanup(_now())

    def _clean_up(self) -> None:
        try:
            if self._is_cleanup_due:
                self._machine.clean_up(_now())
                self._work(_now())
        except apsw.FullError:
            self._cleanup_at = monotonic() + (0.0 if self._wal.free_space() else FULL_RETRY_S)
        self._cleaned_at = monotonic()

    def _run_maintenance(self, idle_s: float) -> None:
        self.busy_since = monotonic()
        if self._is_cleanup_due:
            self._clean_up()
            self._wal.checkpoint_if_due(self._has_events)
        elif self._machine.has_idle_work:
            self._machine.use_idle_time(_now(), is_long=idle_s >= UNREAD_IDLE_S)
            self._work(_now())
            self.copies.advance()
        else:
            self._wal.maintain(self._has_events)
        self.busy_since = None


def _now() -> Instant:
    return Instant(int(monotonic() * 1000))


def _wake(loop: asyncio.AbstractEventLoop, event: asyncio.Event) -> None:
    if not loop.is_closed():
        loop.call_soon_threadsafe(event.set)
